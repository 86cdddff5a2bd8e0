package gateway

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/federation"
)

// TestConnectTimeout: a request soon leaves an endpoint that cannot be connected to for
// another one. To endpoints in other regions it has twice the time, and where there is no
// other, it waits.
func TestConnectTimeout(t *testing.T) {
	for name, test := range map[string]struct {
		slow, other place
		tag         string
		connect     time.Duration // of the route
		status      int
		want        string
		took        time.Duration
	}{
		"another one":  {slow: place{"a", "az1", "v1", answering("a")}, other: place{"b", "az1", "v1", answering("b")}, status: 200, want: "b", took: 250 * time.Millisecond},
		"the only one": {slow: place{"a", "az1", "v1", answering("a")}, status: 200, want: "a", took: time.Second},
		"the only canary of a strict release": {
			slow: place{"a", "az1", "v2", answering("a")}, other: place{"b", "az1", "v1", answering("b")}, tag: "v2-beta",
			status: 200, want: "a", took: time.Second,
		},
		"far away": {slow: place{"a", "az3", "v1", answering("a")}, other: place{"b", "az3", "v1", answering("b")}, status: 200, want: "b", took: 500 * time.Millisecond},
		"as the route says": {
			slow: place{"a", "az1", "v1", answering("a")}, connect: 100 * time.Millisecond,
			status: 504, want: "timeouts.connect of 100ms", took: 100 * time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := new(wires)
				var r *rig
				r = newRigOn(t, network, func(o *Options) {
					patient(t)(o)
					o.ConnectTimeout = 250 * time.Millisecond
					o.NewTransport = func(i *federation.Instance) (Upstream, error) {
						return http1.NewTransport(codec.TransportOptions{Address: i.Address, Engine: r.engine, Dial: func(ctx context.Context, protocol, address string) (net.Conn, error) {
							if i.ID == test.slow.id {
								select {
								case <-time.After(time.Second):
								case <-ctx.Done():
									return nil, ctx.Err()
								}
							}
							return network.dial(ctx, protocol, address)
						}})
					}
				})
				config := usersConfig(federation.Strict)
				config.Routes[0].Timeouts.Connect = test.connect
				r.configure(config)
				places := []place{test.slow}
				if test.other.id != "" {
					places = append(places, test.other)
				}
				r.stage(places...)
				began := time.Now()
				r.send(request{method: "GET", tag: test.tag}).expect(t, test.status, test.want)
				if took := time.Since(began); took != test.took {
					t.Errorf("it took %s, want %s", took, test.took)
				}
			})
		})
	}
}

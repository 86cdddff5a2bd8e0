package forward_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/forward"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/federation"
)

// TestConnectTimeout: a request soon leaves an endpoint that cannot be connected to for
// another one. To endpoints in other regions it has twice the time, and where there is no
// other, it waits.
func TestConnectTimeout(t *testing.T) {
	for name, test := range map[string]struct {
		slow, other Backend
		tag         string
		connect     time.Duration // of the route
		status      int
		want        string
		took        time.Duration
	}{
		"another one":  {slow: Backend{"a", "az1", "v1", Answering("a")}, other: Backend{"b", "az1", "v1", Answering("b")}, status: 200, want: "b", took: 250 * time.Millisecond},
		"the only one": {slow: Backend{"a", "az1", "v1", Answering("a")}, status: 200, want: "a", took: time.Second},
		"the only canary of a strict release": {
			slow: Backend{"a", "az1", "v2", Answering("a")}, other: Backend{"b", "az1", "v1", Answering("b")}, tag: "v2-beta",
			status: 200, want: "a", took: time.Second,
		},
		"far away": {slow: Backend{"a", "az3", "v1", Answering("a")}, other: Backend{"b", "az3", "v1", Answering("b")}, status: 200, want: "b", took: 500 * time.Millisecond},
		"as the route says": {
			slow: Backend{"a", "az1", "v1", Answering("a")}, connect: 100 * time.Millisecond,
			status: 504, want: "timeouts.connect of 100ms", took: 100 * time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := new(Network)
				var r *Rig
				r = NewRigOn(t, network, func(o *Options) {
					Patient(t)(o)
					o.ConnectTimeout = 250 * time.Millisecond
					o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
						return http1.NewTransport(codec.TransportOptions{Address: i.Address, Engine: r.Engine, Dial: func(ctx context.Context, protocol, address string) (net.Conn, error) {
							if i.ID == test.slow.ID {
								select {
								case <-time.After(time.Second):
								case <-ctx.Done():
									return nil, ctx.Err()
								}
							}
							return network.Dial(ctx, protocol, address)
						}})
					}
				})
				config := UsersConfig(federation.Strict)
				config.Routes[0].Timeouts.Connect = test.connect
				r.Configure(config)
				slots := []Backend{test.slow}
				if test.other.ID != "" {
					slots = append(slots, test.other)
				}
				r.Stage(slots...)
				began := time.Now()
				r.Send(Request{Method: "GET", Tag: test.tag}).Expect(t, test.status, test.want)
				if took := time.Since(began); took != test.took {
					t.Errorf("it took %s, want %s", took, test.took)
				}
			})
		})
	}
}

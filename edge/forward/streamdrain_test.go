package forward_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// chat switches protocols and echoes.
func chat(name string) func(*Origin, net.Conn, string) bool {
	return func(_ *Origin, nc net.Conn, head string) bool {
		if !strings.Contains(head, "Upgrade: websocket") {
			return Answering(name)(nil, nc, head)
		}
		_, _ = io.WriteString(nc, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nX-Who: "+name+"\r\n\r\n")
		_, _ = io.Copy(nc, nc)
		return false
	}
}

// upgrade asks for a WebSocket. It returns who answered, and with what status.
func upgrade(r *Rig, fields string) (c *Client, status int, who string) {
	r.T.Helper()
	c = r.Dial()
	c.Send("GET /chat HTTP/1.1\r\nHost: users.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" + fields + "\r\n")
	response, err := http.ReadResponse(c.Reader, nil)
	if err != nil {
		r.T.Fatal(err)
	}
	_ = response.Body.Close()
	return c, response.StatusCode, response.Header.Get("X-Who")
}

func echoes(c *Client) {
	c.T.Helper()
	c.Send("ping")
	got := make([]byte, 4)
	if _, err := io.ReadFull(c.Reader, got); err != nil || string(got) != "ping" {
		c.T.Fatalf("%q, %v", got, err)
	}
}

// Upgrades take the lane of their tag like any request.
func TestUpgradesAreReleased(t *testing.T) {
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"a", "az1", "v1", chat("stable")}, Backend{"b", "az2", "v2", chat("canary")})
	c, status, who := upgrade(r, Tagged+"\r\n")
	if status != http.StatusSwitchingProtocols || who != "canary" {
		t.Fatalf("%d from %q", status, who)
	}
	echoes(c)
	// The twins: without a tag, and with one whose release has nothing usable.
	if _, status, who = upgrade(r, ""); status != http.StatusSwitchingProtocols || who != "stable" {
		t.Errorf("%d from %q", status, who)
	}
	r.Register(Instance("a", "az1", "v1", "10.0.0.1:80"))
	if _, status, _ = upgrade(r, Tagged+"\r\n"); status != http.StatusServiceUnavailable {
		t.Errorf("status %d", status)
	}
	echoes(c) // it goes on, as its endpoint was only let go
}

// Tunnels and streams go on at an endpoint that drains or is gone for as long as
// the drain timeout, and are ended then.
func TestStreamsAreDrained(t *testing.T) {
	for name, leave := range map[string]func(r *Rig, leaves, stays *federation.Instance){
		"draining": func(r *Rig, leaves, _ *federation.Instance) { leaves.Draining = true; r.Put(leaves); r.Follow() },
		"gone":     func(r *Rig, _, stays *federation.Instance) { r.Register(stays) },
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Now()
			r := NewRig(t, func(o *Options) {
				Patient(t)(o)
				o.DrainTimeout = 10 * time.Second
				o.Now = func() time.Time { return now }
			})
			r.Configure(UsersConfig(federation.Strict))
			events, open := stream("text/event-stream")
			defer close(open)
			origin := NewOrigin(t, func(o *Origin, nc net.Conn, head string) bool {
				if strings.Contains(head, "Upgrade: websocket") {
					return chat("a")(o, nc, head)
				}
				return events(o, nc, head)
			})
			leaves := Instance("a", "az1", "v1", origin.Address)
			stays := Instance("b", "az2", "v2", NewOrigin(t, chat("b")).Address)
			r.Register(leaves, stays)
			keeps, _, _ := upgrade(r, Tagged+"\r\n")
			tunnel, _, _ := upgrade(r, "")
			sse := r.Dial()
			sse.Send("GET /events HTTP/1.1\r\nHost: users.test\r\n\r\n")
			response, err := http.ReadResponse(sse.Reader, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()

			left, stayed := *leaves, *stays
			leave(r, &left, &stayed)
			r.Forwarder.Refresh(now.Add(9 * time.Second))
			echoes(tunnel)
			r.Forwarder.Refresh(now.Add(10 * time.Second))
			if _, err := tunnel.Reader.ReadByte(); err == nil {
				t.Error("the tunnel goes on")
			}
			if _, err := io.ReadAll(response.Body); err == nil {
				t.Error("the stream ended as if it were whole")
			}
			echoes(keeps) // the twin: an endpoint that does not leave
		})
	}
}

// The same on a route that is gone, or leads elsewhere.
func TestRetiredRoutesAreDrained(t *testing.T) {
	for name, change := range map[string]func(*gateway.Route){
		"gone":            func(r *gateway.Route) { r.ID = "renamed" },
		"leads elsewhere": func(r *gateway.Route) { r.Service = "other" },
		"stays":           func(r *gateway.Route) { r.RequestTimeout = time.Hour },
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Now()
			r := NewRig(t, func(o *Options) {
				Patient(t)(o)
				o.DrainTimeout = 10 * time.Second
				o.Now = func() time.Time { return now }
			})
			r.Configure(UsersConfig(federation.Strict))
			r.Stage(Backend{"a", "az1", "v1", chat("a")})
			c, _, _ := upgrade(r, "")
			config := UsersConfig(federation.Strict)
			change(&config.Routes[0])
			r.Configure(config)
			r.Forwarder.Refresh(now.Add(9 * time.Second))
			echoes(c)
			r.Forwarder.Refresh(now.Add(10 * time.Second))
			if name == "stays" {
				echoes(c)
			} else if _, err := c.Reader.ReadByte(); err == nil {
				t.Error("the tunnel goes on")
			}
			// What is gone for long is forgotten.
			r.Forwarder.Refresh(now.Add(time.Hour))
			if n := r.Forwarder.DrainingRoutes(); n != 0 {
				t.Errorf("%d routes remembered", n)
			}
		})
	}
}

// What drained and went without ever being asked leaves nothing behind.
func TestDrainingIsForgotten(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Strict))
	i := Instance("a", "az1", "v1", "10.0.0.1:80")
	i.Draining = true
	r.Register(i)
	r.Forwarder.Refresh(time.Now())
	if n := r.Forwarder.DrainingEndpoints(); n != 1 {
		t.Errorf("%d endpoints leave, want 1", n)
	}
	r.Register()
	r.Forwarder.Refresh(time.Now())
	if n := r.Forwarder.DrainingEndpoints(); n != 0 {
		t.Errorf("%d endpoints remembered", n)
	}
}

// An endpoint that takes requests again keeps what lasts.
func TestDrainingTakenBack(t *testing.T) {
	now := time.Now()
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.DrainTimeout = 10 * time.Second
		o.Now = func() time.Time { return now }
	})
	r.Configure(UsersConfig(federation.Strict))
	address := NewOrigin(t, chat("a")).Address
	r.Register(Instance("a", "az1", "v1", address))
	c, _, _ := upgrade(r, "")
	for _, draining := range []bool{true, false} {
		i := Instance("a", "az1", "v1", address)
		i.Draining = draining
		r.Put(i)
		r.Follow()
	}
	r.Forwarder.Refresh(now.Add(time.Hour))
	echoes(c)
}

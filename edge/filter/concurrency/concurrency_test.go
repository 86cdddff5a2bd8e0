package concurrency_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/filter/concurrency"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func TestSlotIsHeldUntilTheRequestEnds(t *testing.T) {
	for name, c := range map[string]struct{ fields, response string }{
		"no answer": {},
		"stream":    {"", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n"},
		"tunnel":    {"Connection: Upgrade\r\nUpgrade: websocket\r\n", "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			arrived := make(chan struct{}, 1)
			origin := gatewaytest.NewOrigin(t, func(o *gatewaytest.Origin, nc net.Conn, head string) bool {
				if !strings.HasPrefix(head, "GET /long ") {
					return gatewaytest.Answering("short")(o, nc, head)
				}
				_, _ = io.WriteString(nc, c.response)
				arrived <- struct{}{}
				return gatewaytest.Hang(o, nc, head)
			})
			rig := gatewaytest.NewRig(t, nil)
			configure := func() {
				config := gatewaytest.UsersConfig(federation.Strict)
				config.Routes[0].Filters = []filter.Config{concurrency.Limits{{Max: 1, Key: []string{"header x-key"}}}}
				rig.Configure(config)
			}
			configure()
			rig.Register(gatewaytest.Instance("a", "az1", "v1", origin.Address))
			long := rig.Dial()
			long.Send("GET /long HTTP/1.1\r\nHost: users.test\r\nx-key: a\r\n" + c.fields + "\r\n")
			<-arrived
			if c.response != "" {
				gatewaytest.ReadHead(long.Reader)
			}
			configure()
			for range 2 { // a refused request releases nothing
				rig.Ask("GET", "/", "x-key: a").Expect(t, 429, "concurrency-limited")
			}
			rig.Ask("GET", "/", "x-key: b").Expect(t, 200, "short")
			_ = long.Close()
			gatewaytest.Eventually(t, "the slot is free", func() bool { return rig.Ask("GET", "/", "x-key: a").StatusCode == http.StatusOK })
		})
	}
}

func TestSlotsAreReleasedOnce(t *testing.T) {
	limits := concurrency.Limits{{Name: "all", Max: 2}, {Max: 1, Key: []string{"client_ip"}}}
	chain, err := filter.Compile([]filter.Config{limits}, filter.Route{Host: filter.NewHost(filter.HostOptions{})}, nil)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(client string, allowed bool) *filter.Request {
		t.Helper()
		r := methodtest.Request(client)
		if reply := chain.Request(r); (reply == nil) != allowed {
			t.Fatalf("%s got %v", client, reply)
		}
		return r
	}
	first, refused := ask("192.0.2.1", true), ask("192.0.2.1", false)
	ask("192.0.2.2", true)
	chain.Done(refused)
	ask("192.0.2.3", false)
	chain.Done(first)
	ask("192.0.2.3", true)
	ask("192.0.2.4", false)
}

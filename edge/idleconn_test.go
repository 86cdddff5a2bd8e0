//go:build !race

package edge

// Not under the race detector, whose frames are larger.

import (
	"crypto/tls"
	"io"
	"net"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// TestIdleConnectionsHaveSmallStacks: an idle connection keeps the stack that its
// last request needed, and stacks grow in powers of two. 4 KiB are enough for a
// request. One more call around all requests can make that 8 KiB.
func TestIdleConnectionsHaveSmallStacks(t *testing.T) {
	ca := newAuthority(t)
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	p.Log.Access = true // as by default
	p.Listeners = []config.Listener{{
		Name: "secure", Address: "127.0.0.1:0", MaxConnections: 1000,
		TLS: &config.ListenTLS{Certificates: []config.CertificateFiles{{CertFile: ca.certFile, KeyFile: ca.keyFile}}},
	}}
	r := start(t, p)
	r.ready()
	r.instance("a", "v1")
	eventually(t, "the instance", r.wants("/users/1", "", "a"))
	for n, name := range []string{"cleartext", "TLS"} {
		address := r.edge.data.listeners[n].Address().String()
		t.Run(name, func(t *testing.T) {
			ask := func() {
				conn, err := net.Dial("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = conn.Close() })
				if n == 1 {
					conn = tls.Client(conn, &tls.Config{RootCAs: ca.pool, ServerName: "localhost"})
				}
				_, _ = io.WriteString(conn, "GET /users/1 HTTP/1.1\r\nHost: a\r\n\r\n")
				response := make([]byte, 4<<10)
				if k, err := conn.Read(response); !strings.HasPrefix(string(response[:k]), "HTTP/1.1 200") {
					t.Fatalf("got %q, %v", response[:k], err)
				}
			}
			stacks := func() int64 {
				var stats runtime.MemStats
				runtime.ReadMemStats(&stats)
				return int64(stats.StackInuse)
			}
			ask() // opens what all requests share
			// A collection frees the stacks of ended connections, and makes those of
			// idle ones smaller: one before the measurement, none within.
			defer debug.SetGCPercent(debug.SetGCPercent(-1))
			runtime.GC()
			const many = 300
			before := stacks()
			for range many {
				ask()
			}
			if each := (stacks() - before) / many; each > 6<<10 {
				t.Errorf("an idle connection has a stack of %d bytes", each)
			}
		})
	}
}

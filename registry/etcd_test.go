package registry

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/grayfed/grayfed/registry/etcdtest"
)

func startEtcd(t testing.TB, dir string, edit func(*embed.Config)) *embed.Etcd {
	t.Helper()
	server, err := etcdtest.Run(dir, edit)
	if err != nil {
		t.Fatal(err)
	}
	return server
}

// etcdMember is one of three members of an etcd, with a gate before each of its ports.
type etcdMember struct {
	*embed.Etcd
	clients, peers *gate
}

// startCluster starts an etcd of three members, which advertise the addresses of their gates.
func startCluster(t *testing.T, edit func(*embed.Config)) []etcdMember {
	t.Helper()
	members := make([]etcdMember, 3)
	var cluster []string
	for n := range members {
		members[n].clients, members[n].peers = newGate(t, ""), newGate(t, "")
		cluster = append(cluster, fmt.Sprintf("m%d=http://%s", n, members[n].peers.addr()))
	}
	for n := range members {
		m := &members[n]
		server, err := etcdtest.Begin(t.TempDir(), func(c *embed.Config) {
			c.Name, c.InitialCluster = fmt.Sprint("m", n), strings.Join(cluster, ",")
			c.AdvertiseClientUrls = []url.URL{{Scheme: "http", Host: m.clients.addr()}}
			c.AdvertisePeerUrls = []url.URL{{Scheme: "http", Host: m.peers.addr()}}
			c.TickMs, c.ElectionMs = 100, 1000
			edit(c)
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(server.Close)
		m.Etcd = server
		m.clients.reopen(etcdtest.Address(server))
		m.peers.reopen(server.Peers[0].Addr().String())
	}
	for _, m := range members {
		if err := etcdtest.WaitReady(m.Etcd); err != nil {
			t.Fatal(err)
		}
	}
	return members
}

// gate is a TCP relay before an etcd that can be shut and can be turned to
// another one: what a partition or a restart looks like from an edge.
type gate struct {
	listener net.Listener
	relays   sync.WaitGroup

	mu     sync.Mutex
	target string
	open   bool
	lose   string // the answer to a request with this text is lost, and all that follow
	mute   bool   // answers are lost
	conns  map[net.Conn]struct{}
}

func newGate(t testing.TB, target string) *gate {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{listener: l, target: target, open: true, conns: make(map[net.Conn]struct{})}
	g.relays.Go(g.accept)
	t.Cleanup(func() {
		_ = l.Close()
		g.shut()
		g.relays.Wait()
	})
	return g
}

func (g *gate) addr() string { return g.listener.Addr().String() }

func (g *gate) accept() {
	for {
		from, err := g.listener.Accept()
		if err != nil {
			return
		}
		g.mu.Lock()
		target, open := g.target, g.open
		g.mu.Unlock()
		if !open {
			_ = from.Close()
			continue
		}
		to, err := net.Dial("tcp", target)
		if err != nil {
			_ = from.Close()
			continue
		}
		if !g.keep(from, to) {
			continue
		}
		g.relays.Go(func() { g.relay(from, requests{to, g}) })
		g.relays.Go(func() { g.relay(to, answers{from, g}) })
	}
}

// keep adds the connections, or closes them if the gate was shut meanwhile.
func (g *gate) keep(conns ...net.Conn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range conns {
		if g.open {
			g.conns[c] = struct{}{}
		} else {
			_ = c.Close()
		}
	}
	return g.open
}

func (g *gate) relay(from, to net.Conn) {
	_, _ = io.Copy(to, from)
	_ = from.Close()
	_ = to.Close()
	g.mu.Lock()
	delete(g.conns, from)
	delete(g.conns, to)
	g.mu.Unlock()
}

// requests is the way to etcd.
type requests struct {
	net.Conn
	gate *gate
}

func (r requests) Write(data []byte) (int, error) {
	r.gate.mu.Lock()
	if r.gate.lose != "" && bytes.Contains(data, []byte(r.gate.lose)) {
		r.gate.mute = true
	}
	r.gate.mu.Unlock()
	return r.Conn.Write(data)
}

// answers is the way back.
type answers struct {
	net.Conn
	gate *gate
}

func (a answers) Write(data []byte) (int, error) {
	a.gate.mu.Lock()
	mute := a.gate.mute
	a.gate.mu.Unlock()
	if mute {
		return len(data), nil
	}
	return a.Conn.Write(data)
}

// loseNextWrite lets the next write through to etcd and drops the answer to it, and all
// that follow, until the gate is reopened.
func (g *gate) loseNextWrite() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lose = `"write":` // of the receipt
}

// silence drops all answers from now on and leaves the connections open.
func (g *gate) silence() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mute = true
}

// shut breaks what is open and refuses what comes.
func (g *gate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open = false
	for c := range g.conns {
		_ = c.Close()
	}
}

// reopen lets connections through again, to target.
func (g *gate) reopen(target string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open, g.target, g.lose, g.mute = true, target, "", false
}

package edge

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/listen"
	"github.com/grayfed/grayfed/federation"
)

// hopFrom is what an edge would say.
const hopFrom = "from=az2-edge;hops=1;service=users;release=v2-beta;selects=%x;client=10.9.8.7"

// TestForgedHopFields: what edges tell each other counts from nobody else.
func TestForgedHopFields(t *testing.T) {
	f := newPeered(t)
	az1 := f.start("az1-edge", "az1", releaseDocuments("permissive"))
	address := f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(received{r.Proto, r.RequestURI, r.Host, r.Header})
	})
	f.register("stable", "az1", "v1", address)
	f.serve("canary", "az1", "v2-beta")
	az1.leads("", "stable")
	az1.leads("v2-beta", "canary")
	client := clientFrom(t, "127.0.0.9")
	for _, name := range []string{"X-Gray-Hop", "x-gray-hop", "x_gray_hop", "X.Gray_Hop"} {
		response, text := do(t, client, http.MethodGet, az1.url("/users/1"), http.NoBody, name, fmt.Sprintf(hopFrom, 1), name, "from=b")
		var got received
		if err := json.Unmarshal([]byte(text), &got); err != nil || response.status != http.StatusOK {
			t.Fatalf("%s: %d %s, %v", name, response.status, text, err)
		}
		if seen := toJSON(got); strings.Contains(strings.ToLower(seen), "hop") || got.Header.Get("X-Forwarded-For") != "127.0.0.9" || strings.Contains(seen, "10.9.8.7") {
			t.Errorf("%s: the origin sees %s", name, seen)
		}
		if decision := response.header.Get("x-gray-decision"); !strings.Contains(decision, "rung=baseline-local; reason=untagged") {
			t.Errorf("%s: decision %q", name, decision)
		}
	}
	if got := az1.counted("grayfed_peer_requests_total"); len(got) != 0 {
		t.Errorf("counted as from an edge: %v", got)
	}
}

// TestEdgesSpeakForThemselves: whoever has another edge's certificate is let in, but cannot
// pass for the edge that it is not.
func TestEdgesSpeakForThemselves(t *testing.T) {
	f := newPeered(t)
	documents := releaseDocuments("strict")
	az1 := f.start("az1-edge", "az1", documents, func(p *config.Bootstrap) {
		p.Peer.TLS = f.peers.issueAt("az3-edge", net.IPv4(127, 0, 0, 3))
	})
	az2 := f.start("az2-edge", "az2", documents)
	az3 := f.start("az3-edge", "az3", documents)
	f.meet()
	f.serve("canary", "az2", "v2-beta")
	for _, edge := range f.edges {
		edge.leads("v2-beta", "canary")
	}
	client := clientFrom(t, "127.0.0.1")
	response, text := do(t, client, http.MethodGet, az1.url("/users/1"), http.NoBody, "X-Release-Tag", "v2-beta")
	if response.status != http.StatusServiceUnavailable {
		t.Errorf("with the certificate of another edge: %d %s", response.status, text)
	}
	eventually(t, "line in the access log", func() error {
		if log := az1.log.String(); !strings.Contains(log, "edge az2-edge: not processed: certificate-mismatch") {
			return errors.New(log)
		}
		return nil
	})
	if response, text := do(t, client, http.MethodGet, az3.url("/users/1"), http.NoBody, "X-Release-Tag", "v2-beta"); response.status != http.StatusOK {
		t.Errorf("with its own: %d %s", response.status, text)
	}
	if got := az2.counted("grayfed_peer_requests_total"); got[`edge="az3-edge",outcome="served"`] != "1" || got[`edge="az1-edge",outcome="served"`] != "" {
		t.Errorf("az2 counts %v", got)
	}
}

// TestZonesMayUseTheSameAddresses: an edge of another network listens on the port of an instance.
// The two loopback addresses stand for those of two machines.
func TestZonesMayUseTheSameAddresses(t *testing.T) {
	f := newPeered(t)
	documents := releaseDocuments("strict")
	az2 := f.start("az2-edge", "az2", documents)
	address := f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "canary") })
	f.register("canary", "az2", "v2-beta", address)
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		t.Fatal(err)
	}
	az1 := f.start("az1-edge", "az1", documents, func(p *config.Bootstrap) { p.Listen.Address = "127.0.0.2:" + port })
	f.meet()
	client := clientFrom(t, "127.0.0.1")
	for _, edge := range []*running{az1, az2} {
		edge.leads("v2-beta", "canary")
		if response, text := do(t, client, http.MethodGet, edge.url("/users/1"), http.NoBody, "X-Release-Tag", "v2-beta"); response.status != http.StatusOK {
			t.Errorf("%d %s", response.status, text)
		}
	}
}

// TestListenersOfOtherNetworks: of an edge behind NAT, only the addresses count at which others reach it.
func TestListenersOfOtherNetworks(t *testing.T) {
	f := newPeered(t)
	az1 := f.start("az1-edge", "az1", releaseDocuments("strict"))
	az1.edge.addresses.PutEdge(federation.Edge{
		ID: "az2-edge", Locality: federation.Locality{Zone: "az2"}, Incarnation: 1, Listeners: "10.0.0.5:8080 10.0.0.5:9443 10.0.0.5:7946 10.0.0.5:8444",
		Data: "10.0.0.5:8080", Admin: "https://10.0.0.5:9443", Gossip: "203.0.113.5:7946", Peer: "203.0.113.6:8444",
	})
	for address, denied := range map[string]bool{
		"10.0.0.5:8080": false, "10.0.0.5:9443": false, "10.0.0.5:7946": false, "203.0.113.5:7946": true, "203.0.113.6:8444": true,
	} {
		if reason := az1.edge.catalog.DenyAddress("az1", address); (reason != "") != denied {
			t.Errorf("%s: %q", address, reason)
		}
	}
}

// TestNoProbeReachesDeniedAddresses: an instance says that it is in another network and lets its
// heartbeats end, so that the edge looks whether it lives. The probe goes to this network.
func TestNoProbeReachesDeniedAddresses(t *testing.T) {
	f := newPeered(t)
	trap, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	reached := make(chan bool, 1)
	go func() {
		conn, err := trap.Accept()
		if err == nil {
			_ = conn.Close()
		}
		reached <- err == nil
	}()
	az1 := f.start("az1-edge", "az1", releaseDocuments("strict"), func(p *config.Bootstrap) {
		p.Registration.DeniedAddresses = []string{":" + portOf(trap.Addr())}
	})
	write(t, "register an instance", func() error {
		_, err := az1.api.Register(t.Context(), federation.Key{Service: "users", ID: "a"}, api.Registration{
			Zone: "az2", Address: trap.Addr().String(), TTL: new(federation.Duration(time.Second)),
		}, api.WriteOptions{})
		return err
	})
	eventually(t, "the instance is removed", func() error {
		if log := az1.log.String(); !strings.Contains(log, "instance removed, its heartbeats have ended") {
			return errors.New(log)
		}
		return nil
	})
	_ = trap.Close()
	if <-reached {
		t.Error("a probe reached a denied address")
	}
}

// shakeHands connects to a listener for other edges, with a certificate if files are given.
func shakeHands(t *testing.T, address string, files *config.TLSFiles) error {
	t.Helper()
	c := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	if files != nil {
		pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	conn, err := tls.Dial("tcp", address, c)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	// In TLS 1.3 a client learns of its refusal by reading: its server
	// greets first.
	_, err = conn.Read(make([]byte, 1))
	return err
}

// TestStrangersLeaveRoomForEdges: a host without a certificate cannot hold all connections.
func TestStrangersLeaveRoomForEdges(t *testing.T) {
	f := newPeered(t)
	az1 := f.start("az1-edge", "az1", releaseDocuments("strict"), func(p *config.Bootstrap) {
		p.Listen.Timeouts.ReadHeader = time.Hour // a handshake ends for no other reason
	})
	address := az1.edge.peer.listener.Address().String()
	var first net.Conn
	for range listen.MaxUnauthenticated + 1 {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		first = cmp.Or(first, conn)
	}
	if err := first.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := first.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("one host may hold any number of connections")
	}
	own := f.peers.issue("az9-edge")
	if err := shakeHands(t, address, &own); err != nil {
		t.Errorf("an edge at the same address is refused: %v", err)
	}
}

// TestOnlyEdgesAreLetIn: the listener for other edges takes those whose
// certificate their authority has signed, and only while it has.
func TestOnlyEdgesAreLetIn(t *testing.T) {
	f := newPeered(t)
	az1 := f.start("az1-edge", "az1", releaseDocuments("strict"))
	stranger := newPeerAuthority(t)
	f.peers, stranger = stranger, f.peers
	az2 := f.start("az2-edge", "az2", releaseDocuments("strict"))
	f.peers, stranger = stranger, f.peers
	f.meet()
	f.serve("canary", "az2", "v2-beta")
	az1.leads("v2-beta", "canary")
	az2.leads("v2-beta", "canary")
	client := clientFrom(t, "127.0.0.1")
	response, text := do(t, client, http.MethodGet, az1.url("/users/1"), http.NoBody, "X-Release-Tag", "v2-beta")
	if response.status != http.StatusBadGateway || !strings.Contains(text, "connect-failed") {
		t.Errorf("through an edge of another authority: %d %s", response.status, text)
	}
	if got := az2.counted("grayfed_peer_requests_total"); len(got) != 0 {
		t.Errorf("az2 let in %v", got)
	}

	address := az1.edge.peer.listener.Address().String()
	shake := func(files *config.TLSFiles) error { return shakeHands(t, address, files) }
	own, foreign := f.peers.issue("az9-edge"), stranger.issue("az9-edge")
	if err := shake(&own); err != nil {
		t.Errorf("an edge is refused: %v", err)
	}
	if err := shake(&foreign); err == nil {
		t.Error("a certificate of another authority is taken")
	}
	if err := shake(nil); err == nil {
		t.Error("a client without a certificate is let in")
	}
	// What edges say of a request is taken from nobody without one, either.
	plain := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+address+"/users/1", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	if response, err := plain.Do(request); err == nil {
		_ = response.Body.Close()
		t.Errorf("a client without a certificate is answered %d", response.StatusCode)
	}
	// The authority of both is replaced while they run.
	ca, err := os.ReadFile(stranger.caFile)
	if err != nil {
		t.Fatal(err)
	}
	mine, err := os.ReadFile(f.peers.caFile)
	if err != nil {
		t.Fatal(err)
	}
	both := string(bytes.Join([][]byte{ca, mine}, nil))
	writeFile(t, f.peers.caFile, both)
	writeFile(t, stranger.caFile, both)
	eventually(t, "served once both are trusted", func() error {
		response, text := do(t, client, http.MethodGet, az1.url("/users/1"), http.NoBody, "X-Release-Tag", "v2-beta")
		if response.status != http.StatusOK || text != "canary 0" {
			return fmt.Errorf("%d %s", response.status, text)
		}
		return nil
	})
}

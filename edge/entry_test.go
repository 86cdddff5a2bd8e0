package edge

import (
	"net/netip"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul"
	"github.com/grayfed/grayfed/federation"
)

// TestOlderViewProvesNothing: what a leader said before an edge went out, perhaps before
// the edge was in, does not tell that it is out.
func TestOlderViewProvesNothing(t *testing.T) {
	f := &dnsFailover{edge: &Edge{self: federation.Edge{ID: "az1-edge"}}, publisher: new(consul.Publisher), outSince: time.Now()}
	if f.isOut() {
		t.Error("it is out before a leader was asked")
	}
	for later, want := range map[time.Duration]bool{-time.Millisecond: false, time.Millisecond: true} {
		f.view.Store(&consul.View{Confirmed: f.outSince.Add(later)})
		if got := f.isOut(); got != want {
			t.Errorf("out %v by a view of %v later", got, later)
		}
	}
}

// TestServesUntilAnswersHaveRunOut: an edge that leaves serves for the time that resolvers keep
// answers, however short requests are to take.
func TestServesUntilAnswersHaveRunOut(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{0: time.Second, time.Minute: time.Minute} {
		p := &config.Bootstrap{DNS: &config.DNS{TTL: ttl}, Shutdown: config.Shutdown{DrainTimeout: time.Millisecond}}
		f := &dnsFailover{edge: &Edge{bootstrap: p}}
		if got := f.kept(); got < want {
			t.Errorf("with a ttl of %s it serves for %s", ttl, got)
		}
	}
}

// sightedEdge is another edge with an entry, alive by gossip.
func sightedEdge(id string, share int) federation.Edge {
	e := federation.Edge{
		ID: id, Locality: federation.Locality{Zone: "az2"}, Status: federation.EdgeAlive, Data: "10.0.0.2:8081", DNSWeight: share,
		EntryState: federation.EntryWaiting,
		DNSEntry:   federation.DNSEntry{Role: "primary", Port: 443, Weight: 50, Addresses: federation.AddressesOf([]netip.Addr{netip.MustParseAddr("203.0.113.2")})},
	}
	if share > 0 {
		e.EntryState = federation.EntryInService
	}
	return e
}

// TestHeardOf is what the registry and gossip say of an edge, for failover.
func TestHeardOf(t *testing.T) {
	for status, want := range map[federation.EdgeStatus]failover.Verdict{
		federation.EdgeUnknown: failover.VerdictUnknown, federation.EdgeAlive: failover.Alive, federation.EdgeSuspect: failover.Alive,
		federation.EdgeDead: failover.Dead, federation.EdgeLeft: failover.Dead,
	} {
		e := sightedEdge("e2", 35)
		e.Status = status
		heard, ok := heardOf(&e, false)
		if !ok || heard.Gossip != want || heard.Weight != 35 || heard.Full != 50 || (heard.State == federation.EntryLeaving) != (status == federation.EdgeLeft) {
			t.Errorf("%s: %+v, %t", status, heard, ok)
		}
	}
	out := sightedEdge("e2", 0)
	if heard, _ := heardOf(&out, true); heard.Weight != 50 || heard.State != federation.EntryWaiting || !heard.OneWay {
		t.Errorf("out: %+v", heard)
	}
	for what, spoil := range map[string]func(*federation.Edge){
		"role":      func(e *federation.Edge) { e.DNSEntry.Role = "spare" },
		"port":      func(e *federation.Edge) { e.DNSEntry.Port = 0 },
		"addresses": func(e *federation.Edge) { e.DNSEntry.Addresses = federation.Addresses{} },
	} {
		e := sightedEdge("e2", 35)
		spoil(&e)
		if heard, ok := heardOf(&e, false); ok {
			t.Errorf("without %s, yet %+v", what, heard)
		}
	}
}

package members_test

import (
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/members"
)

func TestServing(t *testing.T) {
	standby := federation.DNSEntry{Role: "standby"}
	for name, c := range map[string]struct {
		edge federation.Edge
		want int
	}{
		"without failover": {federation.Edge{Status: federation.EdgeAlive, EntryState: federation.EntryWaiting}, 2},
		"suspect":          {federation.Edge{Status: federation.EdgeSuspect}, 2},
		"dead":             {federation.Edge{Status: federation.EdgeDead}, 1},
		"waiting standby":  {federation.Edge{Status: federation.EdgeAlive, DNSEntry: standby, EntryState: federation.EntryWaiting}, 1},
		"serving standby":  {federation.Edge{Status: federation.EdgeAlive, DNSEntry: standby, EntryState: federation.EntryInService}, 2},
	} {
		s := members.New("self", time.Now, func(federation.Edge, bool) {})
		s.Observe(federation.Edge{ID: "self", Status: federation.EdgeAlive})
		c.edge.ID = "other"
		if s.Observe(c.edge); s.Serving() != c.want {
			t.Errorf("%s: got %d, want %d", name, s.Serving(), c.want)
		}
	}
}

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
)

// standbyFailover is what a standby answers that is out of service.
func standbyFailover(notArmed string) *api.Failover {
	f := theFailover
	f.Edge, f.Zone, f.Role = "az3-edge", "az3", "standby"
	d := *f.Decision
	d.InService, d.Reason, d.NotArmed = false, "standing by", notArmed
	f.Decision = &d
	return &f
}

func table(t *testing.T, f *api.Failover) string {
	t.Helper()
	out := failoverTable(f)
	return out
}

// TestFailoverShowsWhetherAStandbyIsArmed: nobody needs to know which line is missing.
func TestFailoverShowsWhetherAStandbyIsArmed(t *testing.T) {
	const armed, notArmed = "\nstandby: armed, ", "\nstandby: NOT ARMED, "
	if got := table(t, standbyFailover("")); !strings.Contains(got, armed) || strings.Contains(got, notArmed) {
		t.Errorf("an armed standby is shown as\n%s", got)
	}
	if got := table(t, standbyFailover("no Consul leader answers")); strings.Contains(got, armed) ||
		!strings.Contains(got, notArmed) || !strings.Contains(got, "because no Consul leader answers\n") {
		t.Errorf("a standby that is not armed is shown as\n%s", got)
	}
	if got := table(t, &theFailover); strings.Contains(got, "\nstandby:") {
		t.Errorf("a primary is shown as\n%s", got)
	}
}

// TestFailoverShowsDisagreements of those who watch an edge, unless it says that it leaves or
// is dead to all of them.
func TestFailoverShowsDisagreements(t *testing.T) {
	for _, test := range []struct {
		state, consul, gossip, probe string
		want                         []string
	}{
		{"in_service", "alive", "alive", "alive", nil},
		{"in_service", "unknown", "alive", "unknown", nil},
		{"in_service", "dead", "alive", "alive", []string{"consul: finds az1-edge dead"}},
		{"in_service", "alive", "dead", "dead", []string{"consul: alone finds az1-edge alive"}},
		{"in_service", "unknown", "dead", "alive", []string{"gossip: finds az1-edge dead"}},
		{"in_service", "dead", "alive", "dead", []string{"consul: finds az1-edge dead", "probe: finds az1-edge dead"}},
		{"not_ready", "dead", "alive", "alive", nil},
		{"in_service", "dead", "dead", "dead", nil},
		{"leaving", "alive", "dead", "alive", nil},
	} {
		got := disagreements(&api.FailoverEntry{
			Edge: "az1-edge", State: test.state, Consul: test.consul, Gossip: test.gossip, Probe: test.probe,
		})
		if !slices.EqualFunc(got, test.want, strings.HasPrefix) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

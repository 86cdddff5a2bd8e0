package failover_test

import (
	"cmp"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover"
)

// withDefaults fills zero fields with the defaults of edge.yaml.
func withDefaults(o failover.Options) failover.Options {
	d := config.DefaultFailover()
	o.Weight, o.Hold, o.StepInterval = cmp.Or(o.Weight, d.Weight), cmp.Or(o.Hold, d.Hold), cmp.Or(o.StepInterval, d.StepInterval)
	o.CheckInterval, o.ConsecutiveChecks = cmp.Or(o.CheckInterval, d.CheckInterval), cmp.Or(o.ConsecutiveChecks, d.ConsecutiveChecks)
	if o.Steps == nil {
		o.Steps = d.Steps
	}
	return o
}

func TestRoles(t *testing.T) {
	for _, role := range []failover.Role{failover.Primary, failover.Standby} {
		if got, err := failover.ParseRole(role.String()); got != role || err != nil {
			t.Errorf("%s reads as %s, %v", role, got, err)
		}
	}
	for _, text := range []string{"", "unknown", "Primary", "primary "} {
		if got, err := failover.ParseRole(text); got != failover.RoleUnknown || err == nil {
			t.Errorf("%q reads as %s", text, got)
		}
	}
	if failover.Role(200).String() != "unknown" || failover.Verdict(200).String() != "unknown" {
		t.Error("a value of a later version has no name")
	}
	if failover.Alive.String() != "alive" || failover.Dead.String() != "dead" || failover.VerdictUnknown.String() != "unknown" {
		t.Error("verdicts are misnamed")
	}
}

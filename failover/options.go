package failover

import "time"

// Options are the failover settings of one edge. Package config has their defaults and ranges.
type Options struct {
	Role          Role
	Weight        int           // the entry's full weight, 1 to MaxWeight
	CheckInterval time.Duration // time between two observations
	// ConsecutiveChecks is how many observations, or failed probes, must agree before anything changes.
	ConsecutiveChecks int
	// Hold is the least time that a primary stays out of service, and a standby in service.
	Hold time.Duration
	// Steps are the rising percentages of its weight that a returning primary gets, each for StepInterval.
	Steps        []int
	StepInterval time.Duration
}

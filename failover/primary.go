package failover

import "math"

func (s State) primary(o *Options, obs *Observation) (State, Decision) {
	empty := obs.Capacity > 0 && obs.Healthy <= 0
	count(&s.row, empty)
	reason := reasonServing
	switch {
	case !obs.Ready:
		s.goOut()
		reason = reasonNotReady
	case s.in && s.row >= max(o.ConsecutiveChecks, int(o.Hold/o.CheckInterval)):
		s.goOut()
		reason = reasonEmpty
	case !s.in && empty:
		reason = reasonEmpty
	case !s.in && s.age < o.Hold:
		reason = reasonHeld
	case !s.in:
		s.in, s.age = true, 0
	}
	step := o.step(0)
	if s.in {
		step = o.step(int(s.age / o.StepInterval))
	}
	s.weigh(o, usable(obs), step)
	switch {
	case !s.in:
	case s.load.part(o) < step && s.load.isNow(o):
		reason = reasonOverload
	case s.load.part(o) < step:
		reason = reasonRelieved
	case step < 1:
		reason = reasonClimbing
	case s.weight < o.Weight:
		reason = reasonReduced
	}
	return s, Decision{InService: s.in, Weight: s.weight, Reason: reason}
}

func (s *State) goOut() {
	if s.in {
		s.in, s.age = false, 0
	}
}

// weigh moves the weight towards the part of the full one that capacity, step and
// the edge's load allow. While the entry is in, that is once every StepInterval at most,
// and down to half at most: DNS clients need time to move, and overloaded instances
// recover when they get less load. Small changes are left out, but for those to what
// a step sets, the full weight being the last.
func (s *State) weigh(o *Options, capacity, step float64) {
	step = min(step, s.load.part(o))
	weight := max(1, int(math.Round(float64(o.Weight)*min(capacity, step))))
	change := weight - s.weight
	small := capacity < step && 10*max(change, -change) < o.Weight
	if s.weight > 0 && (change == 0 || small || s.in && s.steady < o.StepInterval) {
		return
	}
	if s.in {
		weight = max(weight, s.weight/2)
	}
	s.weight, s.steady = weight, 0
}

// percent is the part of the full weight that the entry has, 0 while it is out.
func (s *State) percent(o *Options) int {
	if !s.in {
		return 0
	}
	return max(1, 100*s.weight/o.Weight)
}

// usable is the part of the full weight that the zone's capacity allows; all of
// it from 1.
func usable(obs *Observation) float64 {
	if obs.Capacity <= 0 {
		return 1
	}
	return overprovisioning * float64(max(0, obs.Healthy)) / float64(obs.Capacity)
}

// step is the part of the full weight that the nth step allows, from 0.
func (o *Options) step(n int) float64 {
	if n >= len(o.Steps) {
		return 1
	}
	return float64(o.Steps[n]) / 100
}

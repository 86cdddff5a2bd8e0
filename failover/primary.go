package failover

import "math"

func (s State) primary(o *Options, obs *Observation) (State, Decision) {
	empty := obs.Capacity > 0 && obs.Healthy <= 0
	countStreak(&s.streak, empty)
	reason := reasonServing
	switch {
	case !obs.Ready:
		s.goOut()
		reason = reasonNotReady
	case s.inService && s.streak >= max(o.ConsecutiveChecks, int(o.Hold/o.CheckInterval)):
		s.goOut()
		reason = reasonEmpty
	case !s.inService && empty:
		reason = reasonEmpty
	case !s.inService && s.age < o.Hold:
		reason = reasonHeld
	case !s.inService:
		s.inService, s.age = true, 0
	}
	step := o.step(0)
	if s.inService {
		step = o.step(int(s.age / o.StepInterval))
	}
	s.weigh(o, usable(obs), step)
	switch {
	case !s.inService:
	case s.load.fraction(o) < step && s.load.isSustained(o):
		reason = reasonOverload
	case s.load.fraction(o) < step:
		reason = reasonRelieved
	case step < 1:
		reason = reasonRampingUp
	case s.weight < o.Weight:
		reason = reasonReduced
	}
	return s, Decision{InService: s.inService, Weight: s.weight, Reason: reason}
}

func (s *State) goOut() {
	if s.inService {
		s.inService, s.age = false, 0
	}
}

// weigh moves the weight towards what capacity, step and load allow, at the rate that [Next]
// describes: DNS clients need time to move, and overloaded instances recover under less load.
func (s *State) weigh(o *Options, capacity, step float64) {
	step = min(step, s.load.fraction(o))
	weight := max(1, int(math.Round(float64(o.Weight)*min(capacity, step))))
	change := weight - s.weight
	small := capacity < step && 10*max(change, -change) < o.Weight
	if s.weight > 0 && (change == 0 || small || s.inService && s.steady < o.StepInterval) {
		return
	}
	if s.inService {
		weight = max(weight, s.weight/2)
	}
	s.weight, s.steady = weight, 0
}

// percent returns the current percentage of the full weight, 0 while out of service.
func (s *State) percent(o *Options) int {
	if !s.inService {
		return 0
	}
	return max(1, 100*s.weight/o.Weight)
}

// usable returns the fraction of the full weight that the zone's capacity allows. It may exceed 1.
func usable(obs *Observation) float64 {
	if obs.Capacity <= 0 {
		return 1
	}
	return overprovisioning * float64(max(0, obs.Healthy)) / float64(obs.Capacity)
}

// step returns the fraction of the full weight at step n, counted from 0.
func (o *Options) step(n int) float64 {
	if n >= len(o.Steps) {
		return 1
	}
	return float64(o.Steps[n]) / 100
}

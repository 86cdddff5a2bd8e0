package forward

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Explanation is where a request would go, and why.
type Explanation struct {
	// Chosen is the endpoint of the first attempt, or nil.
	Chosen *Choice
	// Waits means that the request would be queued until an endpoint has a free slot.
	Waits bool
	// Steps is the whole ladder, in the order for this request.
	Steps []Step
	// Next are the endpoints of further attempts, if none of them can be connected to.
	Next      []Choice
	Panicking bool // see Options.PanicThreshold
}

// Choice is an endpoint on a rung.
type Choice struct {
	Instance *federation.Instance
	Rung     string
	// Through, if set, is the edge that would get the request and pick an instance itself.
	Through string
}

// Step is one zone of one subset.
type Step struct {
	Rung, Subset string
	Zone         string // empty if no other zone has an instance
	// SharePercent is the share of the lane's unhashed requests that begin here.
	SharePercent float64
	// Weight is the usable weight, and Full the weight at full capacity.
	Weight, Full int
	Counts
	Example *federation.Endpoint // an unhealthy endpoint, or nil
	Through string               // see [Choice]
	Demoted bool
	Chosen  bool
	Why     string // why the step is selected or skipped, for people
}

// Counts are the instances of a step by state. Registered is the sum of the others.
type Counts struct {
	Registered, Usable, Draining, Weightless, Unhealthy, BreakerOpen int

	Ejected      int // by this edge, since the last snapshot
	NotAdmitting int // at a limit, or without a transport
	Unreachable  int // reached only through their zone's edges, and none is available
}

// Explain replaces Send for a request that must not be sent. It walks the same ladder, but
// acquires nothing. The reason is OK if the request would be sent or queued.
func (r *Request) Explain() (Explanation, Reason) {
	s := &r.search
	e := Explanation{Panicking: s.plan.panicking}
	skipped := make(map[*route.Group]bool)
	w := s.newWalk(r.f.opts.Rand())
	w.onSkip = func(group *route.Group) { skipped[group] = true }
	chosen, ok := w.next()
	reason, busy := OK, r.busyLane()
	switch limit := int64(s.plan.policy.MaxRequestsPerService); {
	case !ok && busy == nil:
		reason = NoEndpoint
	case !ok:
		reason = EndpointLimit
	case limit > 0 && r.Route.service.inFlight.Load() >= limit:
		reason = ServiceLimit
	default:
		r.at, e.Chosen = chosen, new(choiceOf(chosen))
	}
	if e.Waits = reason.IsOverflow() && r.queue() != nil; e.Waits {
		reason = OK
	}
	ladder := w.ladder()
	for group, rung, more := ladder.Next(); more; group, rung, more = ladder.Next() {
		step, verdict := s.stepOf(group, rung), "not reached"
		switch {
		case group == r.at.group && rung == r.at.rung:
			step.Chosen, verdict = true, "selected"
		case e.Waits && busy != nil && slices.Contains(busy.Groups, group) && len(group.Endpoints) > 0:
			r.at.rung, verdict = cmp.Or(r.at.rung, rung), "queued"
		case skipped[group], step.Usable == 0:
			verdict = "skipped"
		}
		step.Why = verdict + ": " + step.describe()
		e.Steps = append(e.Steps, step)
	}
	e.Steps = slices.Concat(r.laneSteps(e.Steps, s.decision.Lane, s.decision.Canary), r.laneSteps(e.Steps, s.decision.Fallback, false))
	if r.at.rung == route.RungPanic {
		step := s.stepOf(r.at.group, r.at.rung)
		step.Chosen, step.Why = true, "selected: every rung is empty, and the share of healthy instances is below the panic threshold"
		e.Steps = append(e.Steps, step)
	}
	if e.Chosen != nil {
		e.Next = r.explainRetries()
	}
	return e, reason
}

// explainRetries returns the endpoints that would follow the chosen one.
func (r *Request) explainRetries() (next []Choice) {
	s, chosen := &r.search, r.at
	defer func() { r.at = chosen }()
	s.avoidZone = chosen.group.Zone
	for {
		s.tried = append(s.tried, r.at.endpoint)
		w := s.newWalk(r.f.opts.Rand())
		if len(s.tried) >= maxUnsent {
			if !r.canFallBack() {
				return next
			}
			w.lanes = route.Decision{Lane: s.decision.Fallback}
		}
		var ok bool
		if r.at, ok = w.next(); !ok {
			return next
		}
		next = append(next, choiceOf(r.at))
	}
}

func choiceOf(c candidate) Choice {
	choice := Choice{Instance: c.endpoint.Instance, Rung: c.rung.String()}
	if pool := runtimeOf(c.endpoint).peerPool(); pool != nil {
		choice.Through = pool.next(nil, false).id()
	}
	return choice
}

// stepOf counts a group's endpoints by state.
func (s *search) stepOf(group *route.Group, rung route.Rung) Step {
	step := Step{
		Rung: rung.String(), Subset: s.laneOf(rung).Subset, Zone: group.Zone, Demoted: group.Demoted,
		SharePercent: float64(group.Share) * 100 / 65536, Weight: group.Weight, Full: group.Full,
		Counts: Counts{Draining: group.Draining, Weightless: group.Weightless, Unhealthy: len(group.Unhealthy)},
	}
	step.Registered = step.Draining + step.Weightless + step.Unhealthy + len(group.Endpoints)
	if step.Unhealthy > 0 {
		step.Example = group.Unhealthy[0]
	}
	for _, e := range group.Endpoints {
		switch rt := runtimeOf(e); {
		case e.Usable():
			step.Usable++
			step.Through = cmp.Or(step.Through, choiceOf(candidate{endpoint: e}).Through)
		case rt.tracker.Ejected():
			step.Ejected++
		case rt.peerPool() != nil && !rt.peerPool().available():
			step.Unreachable++
		case !rt.admitsIgnoringLimits() && !rt.noTransport.Load():
			step.BreakerOpen++
		default:
			step.NotAdmitting++
		}
	}
	return step
}

// describe returns the step's counts in words.
func (s *Step) describe() string {
	text := fmt.Sprintf("%d registered", s.Registered)
	add := func(n int, state string) {
		if n > 0 {
			text += fmt.Sprintf(", %d %s", n, state)
		}
	}
	add(s.Usable, "usable")
	add(s.Draining, "draining")
	add(s.Weightless, "with weight 0")
	add(s.Unhealthy, "unhealthy")
	add(s.Ejected, "ejected just now")
	add(s.BreakerOpen, "breaker open")
	add(s.NotAdmitting, "at a limit")
	add(s.Unreachable, "unreachable: no edge of their zone is available")
	if s.Through != "" {
		text += ", through edge " + s.Through
	}
	if s.Demoted {
		text += ", zone demoted"
	}
	return text
}

// laneSteps returns the walked steps of one lane, which may be nil. It adds the rungs without
// any instance, which the walk does not visit.
func (r *Request) laneSteps(walked []Step, lane *route.Lane, canary bool) (steps []Step) {
	if lane == nil {
		return nil
	}
	localRung, crossZoneRung := rungsOf(canary)
	local, crossZone := localRung.String(), crossZoneRung.String()
	for _, s := range walked {
		switch {
		case s.Rung == local && s.Usable == 0 && !s.Chosen:
			// The walk begins elsewhere, because this zone has no share. Readers expect it first.
			steps = slices.Insert(steps, 0, s)
		case s.Rung == local, s.Rung == crossZone:
			steps = append(steps, s)
		}
	}
	if !slices.ContainsFunc(steps, func(s Step) bool { return s.Rung == local }) {
		steps = slices.Insert(steps, 0, Step{Rung: local, Subset: lane.Subset, Zone: r.f.opts.Topology.Zone, Why: "skipped: no instance in this zone"})
	}
	if !slices.ContainsFunc(steps, func(s Step) bool { return s.Rung == crossZone }) {
		steps = append(steps, Step{Rung: crossZone, Subset: lane.Subset, Why: "skipped: no instance in any other zone"})
	}
	return steps
}

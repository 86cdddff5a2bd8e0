// Package controller runs DNS failover for one edge. It probes the other edges, lets package
// failover decide on this edge's entry, publishes the decision and keeps DNS answers current.
package controller

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul"
	"github.com/grayfed/grayfed/failover/dnsserver"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/federation/members"
	"github.com/grayfed/grayfed/federation/wait"
)

// leaveTimeout is how long a stopping edge waits for confirmation that it is out of service.
const leaveTimeout = 2 * time.Second

// Options configure a [Controller]. All are required, except Consul, DNS and Registerer.
type Options struct {
	Self   federation.Edge
	Policy failover.Options  // New sets Role and Weight from the entry of Self
	Consul *consul.Options   // New sets Entry and OnView
	DNS    *dnsserver.Server // run by the caller

	Members    *members.Set
	LastSeen   func(edge string) time.Time // when a gossip packet of an edge last arrived
	JoinWithin time.Duration               // see [failover.TrackerOptions]

	Snapshot            func() *federation.Snapshot
	Services            func() []*federation.Service // of the active documents
	RejectedConnections func() uint64                // by the data listeners, since the start
	Ready               <-chan struct{}              // closed once the edge has a view of the federation
	Draining            func() bool
	ReadyWithin         time.Duration // how long the edge waits for that view

	Publish    func(api.Event)
	Announce   chan<- struct{}  // 1-buffered; signals that the result of Announcement has changed
	Now        func() time.Time // the wall clock, for dates only
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Controller keeps one edge's DNS entry. Its methods are safe for concurrent use.
type Controller struct {
	opts      Options
	entry     failover.Entry    // this edge's, with its full weight
	publisher *consul.Publisher // nil without Consul

	view     atomic.Pointer[consul.View] // the last that a Consul leader confirmed
	snapshot atomic.Pointer[Snapshot]
	changed  chan struct{} // 1-buffered; see Notify
	leaving  chan struct{} // closed by Leave
	left     chan struct{}

	// Only the goroutine of Run uses the rest.
	started     time.Time
	state       failover.State
	outSince    time.Time // when the edge last went out of service
	maintenance bool      // as Consul last reported
	armed       armedLog
	prober      prober
	tracker     *failover.Tracker
	capacity    *zoneCapacity
	overload    *overloadSensor
}

// Snapshot is the failover state after the last check. It is immutable.
type Snapshot struct {
	Decision    failover.Decision
	Since       time.Time              // wall time of the last transition; zero before the first check
	Transitions uint64                 // into and out of service
	Entries     []failover.EntryStatus // of all edges, sorted by edge
	Shares      []failover.Share       // what DNS answers
	// Capacity is the number of services in this zone. Usable counts each by its usable fraction.
	Capacity, Usable float64
	Overloaded       bool
}

// New returns a controller whose edge is not ready yet.
func New(opts Options) (c *Controller, err error) {
	self, ok := memberOf(&opts.Self, false)
	if !ok {
		return nil, errors.New("failover: the edge's DNS entry needs a role, an address and a port")
	}
	opts.Policy.Role, opts.Policy.Weight = self.Role, self.Weight
	c = &Controller{
		opts: opts, entry: self.Entry,
		changed: make(chan struct{}, 1), leaving: make(chan struct{}), left: make(chan struct{}),
		prober:   prober{timeout: opts.Policy.CheckInterval * 9 / 10}, // ends before the next check
		capacity: newZoneCapacity(self.Zone),
		overload: newOverloadSensor(opts.RejectedConnections),
		tracker: failover.NewTracker(failover.TrackerOptions{
			Self: self.Edge, Options: &opts.Policy, JoinWithin: opts.JoinWithin, IsRejected: opts.Members.IsRejected,
		}),
	}
	c.snapshot.Store(&Snapshot{Decision: failover.Decision{State: federation.EntryNotReady}})
	if opts.Consul != nil {
		opts.Consul.Entry = c.entry
		opts.Consul.OnView = func(v consul.View) {
			c.view.Store(&v)
			c.Notify()
		}
		if c.publisher, err = consul.New(*opts.Consul); err != nil {
			return nil, err
		}
	}
	c.registerMetrics()
	return c, nil
}

// Snapshot returns the current state.
func (c *Controller) Snapshot() *Snapshot { return c.snapshot.Load() }

// Notify signals that there is news about other edges. It does not block.
func (c *Controller) Notify() { wait.Wake(c.changed) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Announcement returns what to gossip about the entry. The weight is 0 while it is out of service.
func (c *Controller) Announcement() (weight int, state federation.EntryState, consulStale bool) {
	d := c.Snapshot().Decision
	if d.InService {
		weight = d.Weight
	}
	return weight, d.State, c.publisher != nil && !c.publisher.Status().Registered
}

// Run checks and decides until ctx ends. Then it removes the entry from Consul.
func (c *Controller) Run(ctx context.Context) error {
	c.started = time.Now()
	var workers sync.WaitGroup
	defer workers.Wait()
	if c.publisher != nil {
		workers.Go(func() { _ = c.publisher.Run(ctx) }) // fails only if it is run twice
	}
	results := make(chan []probeResult, 1)
	probing := false
	probe := func() {
		if probing {
			return
		}
		probing = true
		c.observe()
		targets := c.tracker.Targets()
		workers.Go(func() { results <- c.prober.probe(ctx, targets) })
	}
	probe()
	check, recheck := time.Tick(c.opts.Policy.CheckInterval), time.Tick(c.opts.Policy.CheckInterval/8)
	ready, leaving, standby := c.opts.Ready, c.leaving, c.entry.Role == failover.Standby
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ready: // answer DNS now instead of after the next check
			ready = nil
			c.decide()
		case <-check:
			probe()
		case found := <-results:
			probing = false
			for _, p := range found {
				c.tracker.Probed(p.target, p.sent, p.result)
			}
			c.decide()
		case <-c.changed:
			if standby && !c.Snapshot().Decision.InService {
				c.decide() // the last primary may have died
			} else {
				c.observe()
				c.answer(*c.Snapshot())
			}
		case <-recheck: // a standby that is about to take over does not wait for the next check
			if standby && c.state.PrimariesLost() {
				c.decide()
			}
		case <-leaving:
			leaving = nil
			c.decide()
		}
		if leaving == nil && !isClosed(c.left) && c.isOut() {
			close(c.left)
		}
	}
}

// leaderView returns the view that a Consul leader confirmed recently, or nil.
func (c *Controller) leaderView() *consul.View {
	if v := c.view.Load(); v != nil && time.Since(v.Confirmed) <= consul.MaxViewAge {
		return v
	}
	return nil
}

// observe gives the tracker what the registry, gossip and Consul know now.
func (c *Controller) observe() {
	silence := time.Duration(c.opts.Policy.ConsecutiveChecks) * max(c.opts.Policy.CheckInterval, gossip.KeepaliveInterval)
	var all []failover.Member
	for _, edge := range c.opts.Members.All() {
		if m, ok := memberOf(&edge, time.Since(c.opts.LastSeen(edge.ID)) <= silence); ok {
			all = append(all, m)
		}
	}
	var reported []failover.ConsulEntry
	view := c.leaderView()
	if view != nil {
		reported, c.maintenance = view.Entries, view.Of(c.entry.Edge).Maintenance
	}
	c.tracker.Update(time.Now(), all, view != nil, reported)
}

// memberOf converts an edge for the tracker, and reports whether it has a usable entry. The
// weight is the last one that the edge announced, or else its full weight.
func memberOf(e *federation.Edge, oneWay bool) (failover.Member, bool) {
	role, err := failover.ParseRole(e.DNSEntry.Role)
	m := failover.Member{
		Entry: failover.Entry{
			Edge: e.ID, Zone: e.Zone, Role: role, Addresses: e.DNSEntry.Addresses.List(), Port: e.DNSEntry.Port,
			Weight: failover.ClampWeight(cmp.Or(max(e.DNSWeight, 0), e.DNSEntry.Weight)), Full: failover.ClampWeight(e.DNSEntry.Weight),
		},
		Target:      failover.Target{Edge: e.ID, Address: e.Data, TLS: e.DNSEntry.TLS},
		Incarnation: e.Incarnation, OneWay: oneWay, State: e.EntryState, ConsulStale: e.ConsulStale,
	}
	switch e.Status {
	case federation.EdgeAlive, federation.EdgeSuspect:
		m.Gossip = failover.Alive
	case federation.EdgeDead:
		m.Gossip = failover.Dead
	case federation.EdgeLeft:
		m.Gossip, m.State = failover.Dead, federation.EntryLeaving
	case federation.EdgeUnknown: // registered, but never seen by gossip
	}
	return m, err == nil && len(m.Addresses) > 0 && m.Port != 0
}

// decide makes the next decision and publishes it.
func (c *Controller) decide() {
	c.observe()
	now := time.Now() // holds and steps must not follow the wall clock, which may jump
	capacity, healthy := c.capacity.measure(c.opts.Snapshot(), c.opts.Services(), now)
	next := *c.Snapshot()
	next.Capacity, next.Usable, next.Overloaded = float64(capacity)/oneService, float64(healthy)/oneService, c.overload.measure(now)
	before, d := next.Decision, &next.Decision
	c.state, *d = failover.Next(&c.opts.Policy, c.state, &failover.Observation{
		At: now, Ready: isClosed(c.opts.Ready), Draining: c.opts.Draining(), Maintenance: c.maintenance,
		Capacity: capacity, Healthy: healthy, Overloaded: next.Overloaded,
		Leader: c.leaderView() != nil, Others: c.tracker.Entries(),
	})
	transition := d.InService != before.InService
	if transition {
		next.Transitions++
	}
	if transition && !d.InService {
		c.outSince = now
	}
	if transition || next.Since.IsZero() {
		next.Since = c.opts.Now()
	}
	if c.publisher != nil {
		c.publisher.Set(*d)
		// A standby without Consul is allowed only for trying edges on one machine.
		c.armed.update(c.opts.Log, d.NotArmed, now)
	}
	c.answer(next)
	reweighted := d.InService && d.Weight != before.Weight
	if reweighted || d.State != before.State {
		wait.Wake(c.opts.Announce)
	}
	if transition || reweighted {
		c.report(*d)
	}
}

// answer adds the entries of all edges to s, stores it, and updates what DNS answers.
func (c *Controller) answer(s Snapshot) {
	own := failover.Own(c.entry, s.Decision.State)
	if s.Decision.InService { // otherwise all edges assume the full weight, so that their answers agree
		own.Weight = s.Decision.Weight
	}
	s.Entries = append(c.tracker.Entries(), own)
	s.Shares = failover.Answer(s.Entries)
	lastResort := failover.IsLastResort(s.Entries)
	alone := len(s.Shares) == 1 && s.Shares[0].Edge == own.Edge
	if alone && own.State == federation.EntryNotReady && time.Since(c.started) < c.opts.ReadyWithin {
		s.Shares = nil // this edge may not know the others yet; resolvers will ask one of them
	}

	// Operators see what Consul says about this edge, and no probe result.
	shown := &s.Entries[len(s.Entries)-1]
	shown.Probe = failover.VerdictUnknown
	if view := c.leaderView(); view != nil {
		shown.Consul = failover.Dead
		if view.Of(own.Edge).Alive {
			shown.Consul = failover.Alive
		}
	}
	slices.SortFunc(s.Entries, func(a, b failover.EntryStatus) int { return cmp.Compare(a.Edge, b.Edge) })
	c.snapshot.Store(&s)
	switch {
	case c.opts.DNS == nil:
	case lastResort:
		c.opts.DNS.SetLastResort(s.Shares)
	default:
		c.opts.DNS.Set(s.Shares)
	}
}

// isOut reports whether this edge is out of service and a Consul leader has confirmed that
// since. Without Consul or a leader, no confirmation is needed.
func (c *Controller) isOut() bool {
	switch view := c.leaderView(); {
	case c.Snapshot().Decision.InService:
		return false
	case c.publisher == nil:
		return true
	case view != nil:
		return view.Confirmed.After(c.outSince) && !view.Of(c.entry.Edge).InService()
	}
	return c.publisher.Status().Error != "" // otherwise the first query is still in flight
}

// Leave takes a draining edge out of service. It returns when that is confirmed and earlier DNS
// answers have expired. It can be called once.
func (c *Controller) Leave() {
	// While no edge is in service, DNS also answers with edges that are not.
	answered := slices.ContainsFunc(c.Snapshot().Shares, func(s failover.Share) bool { return s.Edge == c.entry.Edge })
	close(c.leaving)
	select {
	case <-c.Left():
	case <-time.After(leaveTimeout):
		c.opts.Log.Warn("removal from DNS was not confirmed in time, draining anyway", "edge", c.entry.Edge)
	}
	if answered {
		time.Sleep(c.propagationDelay())
	}
}

// Left returns a channel that is closed when a leaving edge is known to be out of service.
func (c *Controller) Left() <-chan struct{} { return c.left }

// LeavesWithin returns the longest time that Leave takes.
func (c *Controller) LeavesWithin() time.Duration { return leaveTimeout + c.propagationDelay() }

// propagationDelay returns how long clients may still arrive after this edge went out of service.
// If the gossip message is lost, other edges learn it from the next one or from their next probe.
// Their earlier answers then stay cached for the TTL.
func (c *Controller) propagationDelay() time.Duration {
	ttl := time.Second // the default of other edges
	if c.opts.DNS != nil {
		ttl = max(ttl, c.opts.DNS.TTL())
	}
	return max(gossip.RefreshInterval, 2*c.opts.Policy.CheckInterval) + ttl
}

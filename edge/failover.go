package edge

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul"
	"github.com/grayfed/grayfed/failover/dnsserver"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
)

// dnsFailover decides at each heartbeat about this edge's entry in DNS, has it
// published by gossip and, where it is configured, in Consul, and keeps what
// DNS answers up to date.
type dnsFailover struct {
	edge      *Edge
	options   failover.Options
	entry     failover.Entry    // this edge's, with its full weight
	publisher *consul.Publisher // nil: no Consul
	server    *dnsserver.Server // nil: no DNS

	view    atomic.Pointer[consul.View] // the last that a leader confirmed
	news    chan struct{}               // 1-buffered: gossip or Consul know something new
	leaving chan struct{}               // closed by leave
	left    chan struct{}               // closed when nobody is sent here any more
	shown   atomic.Pointer[picture]     // nil before the first heartbeat

	// What only the goroutine of run uses.
	started     time.Time
	state       failover.State
	outSince    time.Time // when the decision became to be out
	maintenance bool      // as Consul said last
	armed       armedLog
	probes      dataProbes
	tracker     *failover.Tracker
	capacity    *zoneCapacity
	overload    *overloadSensor
}

// picture is what the last heartbeat, or news since, came to.
type picture struct {
	decision failover.Decision
	since    time.Time              // when it went in or out, wall clock
	turns    uint64                 // how often it did
	entries  []failover.EntryStatus // of all edges, by edge
	shares   []failover.Share
	// capacity is that of this edge's zone and healthy what of it is usable:
	// oneService for each service.
	capacity, healthy int64
	overloaded        bool // this edge has more load than it can carry
}

// newFailover prepares what the settings ask for; without a failover section
// that is nothing.
func (e *Edge) newFailover(ctx context.Context, reg prometheus.Registerer) error {
	c := e.bootstrap.Failover
	if c == nil {
		return nil
	}
	role, err := failover.ParseRole(c.Role)
	if err != nil {
		return err
	}
	f := &dnsFailover{
		edge: e,
		options: failover.Options{
			Zone: e.self.Zone, Role: role, Weight: c.Weight, CheckInterval: c.CheckInterval,
			ConsecutiveChecks: c.ConsecutiveChecks, Hold: c.Hold, Steps: c.Steps, StepInterval: c.StepInterval,
		}.WithDefaults(),
		news:     make(chan struct{}, 1),
		leaving:  make(chan struct{}),
		left:     make(chan struct{}),
		capacity: newZoneCapacity(e.self.Zone),
		overload: newOverloadSensor(e.data.refused),
	}
	if err := f.options.Validate(); err != nil {
		return err
	}
	var usable bool
	if f.entry, usable = entryOf(&e.self); !usable {
		return errors.New("failover: the edge knows no address for its entry")
	}
	// A probe has ended when the next heartbeat comes.
	f.probes.timeout = f.options.CheckInterval * 9 / 10
	f.tracker = failover.NewTracker(failover.TrackerOptions{
		Self: e.self.ID, Options: &f.options, JoinWithin: gossipTiming(e.bootstrap.Gossip).JoinWithin(), IsRejected: e.members.refuses,
	})
	if err := f.newPublisher(reg); err != nil {
		return err
	}
	if err := f.newServer(ctx, reg); err != nil {
		return err
	}
	e.failover = f
	return nil
}

func (f *dnsFailover) newPublisher(reg prometheus.Registerer) error {
	c := f.edge.bootstrap.Consul
	if c == nil {
		return nil
	}
	var err error
	f.publisher, err = consul.New(consul.Options{
		Address: c.Address, TokenFile: c.TokenFile,
		CAFile: c.TLS.CAFile, CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile,
		Service: c.Service, Edge: f.edge.self.ID, Entry: f.entry,
		CheckURL: f.checkURL(),
		// The admin certificate is for those who manage the edge; the agent
		// beside it asks for a sign of life.
		CheckSkipVerify: true,
		OnView: func(v consul.View) {
			f.view.Store(&v)
			wake(f.news)
		},
		Log: f.edge.log, Registerer: reg,
	})
	return err
}

// checkURL is what the Consul agent asks whether this edge lives.
func (f *dnsFailover) checkURL() string {
	const path = "/v1/failover/check"
	e := f.edge
	if url := e.bootstrap.Consul.CheckURL; url != "" {
		return url
	}
	if health := e.admin.HealthAddress(); health != nil {
		host, _, _ := net.SplitHostPort(e.bootstrap.Gossip.Advertise) // validated
		return "http://" + advertised(health, host) + path
	}
	return e.self.Admin + path
}

func (f *dnsFailover) newServer(ctx context.Context, reg prometheus.Registerer) error {
	c := f.edge.bootstrap.DNS
	if c == nil {
		return nil
	}
	var err error
	f.server, err = dnsserver.New(ctx, dnsserver.Options{
		Address: c.Address, Domain: c.Domain, TTL: c.TTL, Nameservers: c.Nameservers,
		HTTPS: f.edge.bootstrap.Listen.TLS != nil, Log: f.edge.log, Registerer: reg,
		OnPanic: f.edge.panics.of("dns_server"),
	})
	if err != nil {
		return err
	}
	f.edge.opened.push("dns sockets", func() error {
		if err := f.server.Close(); !errors.Is(err, net.ErrClosed) {
			return err
		}
		return nil // it has been run
	})
	return nil
}

// startFailover runs what newFailover made.
func (e *Edge) startFailover(g *group, running *stops) {
	f := e.failover
	if f == nil {
		return
	}
	if f.publisher != nil {
		g.start(running, "consul", f.publisher.Run)
	}
	if f.server != nil {
		g.start(running, "dns", f.server.Run)
	}
	g.start(running, "failover", f.run)
}

// wake wakes who waits on a 1-buffered channel.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // it is woken already
	}
}

// run observes, decides and answers until ctx ends.
func (f *dnsFailover) run(ctx context.Context) error {
	f.started = time.Now()
	ticker := time.NewTicker(f.options.CheckInterval)
	defer ticker.Stop()
	var probing sync.WaitGroup
	defer probing.Wait()
	results := make(chan []probed, 1)
	underWay := false
	look := func() {
		if underWay {
			return
		}
		underWay = true
		f.observe()
		targets := f.tracker.Targets()
		probing.Go(func() { results <- f.probes.look(ctx, targets) })
	}
	look()
	// Between two heartbeats, a standby looks again whether all primaries are lost.
	again := time.NewTicker(f.options.CheckInterval / 8)
	defer again.Stop()
	viewed, leaving, left := f.edge.hasView, f.leaving, f.left
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-viewed: // the edge is ready: DNS answers from now on, not from the next heartbeat
			viewed = nil
			f.decide()
		case <-ticker.C:
			look()
		case found := <-results:
			underWay = false
			for _, p := range found {
				f.tracker.Probed(p.target, p.sent, p.result)
			}
			f.decide()
		case <-f.news:
			if f.options.Role == failover.Standby && !f.picture().decision.InService {
				f.decide() // the last primary may have died
			} else {
				f.observe()
				f.answer(f.picture())
			}
		case <-again.C:
			if f.options.Role == failover.Standby && f.state.PrimariesLost() {
				f.decide()
			}
		case <-leaving:
			leaving = nil
			f.decide()
		}
		if leaving == nil && left != nil && f.isOut() {
			close(left)
			left = nil
		}
	}
}

// hears reports whether packets of an edge got here recently, even if gossip
// considers it dead.
func (f *dnsFailover) hears(edge string) bool {
	return time.Since(f.edge.gossip.LastSeen(edge)) <= time.Duration(f.options.ConsecutiveChecks)*max(f.options.CheckInterval, gossip.KeepaliveInterval)
}

// picture is the last one. Before the first, the edge is not ready.
func (f *dnsFailover) picture() picture {
	if p := f.shown.Load(); p != nil {
		return *p
	}
	return picture{decision: failover.Decision{State: federation.EntryNotReady}}
}

// leaderView is what a Consul leader says, nil when none said it recently.
func (f *dnsFailover) leaderView() *consul.View {
	if v := f.view.Load(); v != nil && time.Since(v.Confirmed) <= consul.MaxViewAge {
		return v
	}
	return nil
}

// observe takes what the registry, gossip and Consul know now.
func (f *dnsFailover) observe() {
	edges := f.edge.members.all()
	heard := make([]failover.Member, 0, len(edges))
	for n := range edges {
		if h, ok := heardOf(&edges[n], f.hears(edges[n].ID)); ok {
			heard = append(heard, h)
		}
	}
	var reported []failover.ConsulEntry
	view := f.leaderView()
	if view != nil {
		reported = view.Entries
		own := view.Of(f.edge.self.ID)
		f.maintenance = own != nil && own.Maintenance
	}
	f.tracker.Update(time.Now(), heard, view != nil, reported)
}

// decide folds one heartbeat into the decision and has it published.
func (f *dnsFailover) decide() {
	e := f.edge
	f.observe()
	// Not e.now: holds and steps are no matter of the wall clock, which may
	// leap.
	now := time.Now()
	capacity, healthy := f.capacity.look(e.catalog.Snapshot(), e.config.Load().documents.Services, now)
	observation := failover.Observation{
		At: now, Ready: e.Starting() == nil, Draining: e.draining.Load(), Maintenance: f.maintenance,
		Capacity: capacity, Healthy: healthy, Overloaded: f.overload.look(now),
		Leader: f.leaderView() != nil, Others: f.tracker.Entries(),
	}
	next := f.picture()
	next.capacity, next.healthy, next.overloaded = capacity, healthy, observation.Overloaded
	before := next.decision
	f.state, next.decision = failover.Next(&f.options, f.state, &observation)
	turned := next.decision.InService != before.InService
	if turned {
		next.turns++
	}
	if turned && !next.decision.InService {
		f.outSince = now
	}
	if turned || next.since.IsZero() {
		next.since = e.now()
	}
	if f.publisher != nil {
		f.publisher.Set(next.decision)
		// Without Consul all edges are on one machine, where no standby is needed.
		f.armed.update(e.log, next.decision.NotArmed, now)
	}
	f.answer(next)
	reweighed := next.decision.InService && next.decision.Weight != before.Weight
	if reweighed || next.decision.State != before.State {
		wake(e.announceNow)
	}
	if turned || reweighed {
		e.failoverEvent(next.decision)
	}
}

// answer completes a picture with what is known of the others, and has DNS
// answer by it.
func (f *dnsFailover) answer(p picture) {
	others := f.tracker.Entries()
	p.entries = append(slices.Clone(others), f.reported(p.decision))
	slices.SortFunc(p.entries, func(a, b failover.EntryStatus) int { return cmp.Compare(a.Edge, b.Edge) })
	seen := append(others, failover.Own(f.weighted(p.decision), p.decision.State))
	p.shares = failover.Answer(seen)
	alone := len(p.shares) == 1 && p.shares[0].Edge == f.edge.self.ID
	if alone && p.decision.State == federation.EntryNotReady && time.Since(f.started) < viewTimeout {
		p.shares = nil // it may know nobody yet but itself: resolvers ask another edge
	}
	f.shown.Store(&p)
	switch {
	case f.server == nil:
	case failover.IsLastResort(seen):
		f.server.SetLastResort(p.shares)
	default:
		f.server.Set(p.shares)
	}
}

// isOut reports whether nobody is told any more to come here: neither by this
// edge nor, as a leader has said since this edge went out, by Consul. Without a leader
// there is nobody who could be told.
func (f *dnsFailover) isOut() bool {
	if f.picture().decision.InService {
		return false
	}
	if f.publisher == nil {
		return true
	}
	if view := f.leaderView(); view != nil {
		own := view.Of(f.edge.self.ID)
		return view.Confirmed.After(f.outSince) && (own == nil || !own.InService())
	}
	return f.publisher.Status().Error != "" // else it is still asking for the first time
}

// leaveTimeout bounds how long a draining edge waits for being out.
const leaveTimeout = 2 * time.Second

// leave takes a draining edge out of DNS, and returns when that is known and the
// answers of before have run out, so that whoever was sent here has been let in.
func (f *dnsFailover) leave() {
	// An edge that is out is answered, too, while nobody is in.
	answered := slices.ContainsFunc(f.picture().shares, func(s failover.Share) bool { return s.Edge == f.edge.self.ID })
	close(f.leaving)
	limit := time.NewTimer(leaveTimeout)
	defer limit.Stop()
	select {
	case <-f.left:
	case <-limit.C:
		f.edge.log.Warn("edge drains before it is known to be out of DNS", "edge", f.edge.self.ID)
	}
	if answered {
		time.Sleep(f.kept())
	}
}

// kept returns how long clients may still be sent here once this edge is out of DNS. The other
// edges know it by gossip at once, and when the message is lost by the next one; where gossip
// does not get through, by their next probe. What they answered before is kept for its TTL.
func (f *dnsFailover) kept() time.Duration {
	ttl := time.Second // the default of other edges
	if dns := f.edge.bootstrap.DNS; dns != nil {
		ttl = max(ttl, dns.TTL)
	}
	return max(gossip.RefreshInterval, 2*f.options.CheckInterval) + ttl
}

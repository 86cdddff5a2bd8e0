package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// Run opens the sockets, joins the peers and gossips until ctx ends. It then leaves the
// federation, which takes at most the leave timeout plus the stream timeout. It returns an
// error if the sockets cannot be opened. Unreachable peers are retried forever. Run can be
// called only once.
func (g *Gossip) Run(ctx context.Context) error {
	if g.started.Swap(true) {
		return errors.New("gossip: Run was called twice")
	}
	if err := g.open(); err != nil {
		return err
	}
	if err := g.createList(g.opts.Timing.ProbeTimeout); err != nil {
		return errors.Join(err, g.transport.Shutdown())
	}
	close(g.ready)

	var wg sync.WaitGroup
	wg.Go(func() { g.rejoin(ctx) })
	for range 4 { // one slow edge must not hold up the answers to others
		wg.Go(func() { g.deliver(ctx) })
	}
	g.work(ctx)
	g.leave()
	// memberlist stops last, because the transport needs a reader until it is closed.
	err := errors.Join(g.transport.Shutdown(), g.list.Load().Shutdown())
	wg.Wait()
	if err != nil {
		return fmt.Errorf("stop gossip: %w", err)
	}
	return nil
}

// open opens the sockets.
func (g *Gossip) open() error {
	bind := parsed(g.opts.Bind)
	inner, err := listen(bind, g.keys, g.opts.MaxStreams, g.memberLog(), &g.stats)
	if err != nil {
		return err
	}
	inner.onTLS, g.transport = g.opts.OnTLS, inner
	if g.opts.wrap != nil {
		g.transport = g.opts.wrap(inner)
	}
	advertise := parsed(g.opts.Advertise)
	if advertise.Port() == 0 {
		advertise = netip.AddrPortFrom(advertise.Addr(), uint16(inner.GetAutoBindPort()))
	}
	g.mu.Lock()
	g.self.Gossip = advertise.String()
	g.mu.Unlock()
	return nil
}

func (g *Gossip) memberLog() *log.Logger {
	return log.New(&logWriter{log: g.opts.Log, stats: &g.stats}, "", 0)
}

// createList starts a memberlist on the open sockets.
func (g *Gossip) createList(probeTimeout time.Duration) error {
	t := g.opts.Timing
	advertise := parsed(g.Address())
	c := memberlist.DefaultLANConfig()
	c.Name = g.opts.Self.ID
	c.Transport = sharedTransport{g.transport}
	c.AdvertiseAddr, c.AdvertisePort = advertise.Addr().String(), int(advertise.Port())
	c.TCPTimeout = t.StreamTimeout
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = t.SuspicionMult, t.SuspicionMaxMult
	c.PushPullInterval = t.PushPullInterval
	c.ProbeTimeout = probeTimeout
	c.ProbeInterval = time.Duration(float64(t.ProbeInterval) * float64(probeTimeout) / float64(t.ProbeTimeout))
	c.GossipInterval = t.GossipInterval
	// A node that considers itself slow stretches its probes. A factor above 2 would delay the
	// detection of a death beyond 1.5 s.
	c.AwarenessMaxMultiplier = 2
	// After this time, only rejoin contacts dead edges.
	c.GossipToTheDeadTime = t.PushPullInterval
	// A dead edge's id may come back from another address at once: the
	// replacement of a lost machine must not wait.
	c.DeadNodeReclaimTime = time.Millisecond
	c.ProtocolVersion = memberlist.ProtocolVersionMax
	c.DelegateProtocolMin, c.DelegateProtocolMax, c.DelegateProtocolVersion = schema, schema, schema
	c.Logger = g.memberLog()
	c.LogOutput = nil
	c.Keyring = g.keys
	d := &delegate{gossip: g}
	c.Delegate, c.Events, c.Conflict, c.Alive, c.Merge = d, d, d, d, d
	g.membership.reset(d)
	list, err := memberlist.Create(c)
	if err != nil {
		return fmt.Errorf("start gossip on %s: %w", g.opts.Bind, err)
	}
	g.probeTimeout.Store(int64(probeTimeout))
	g.list.Store(list)
	return nil
}

// work is the only goroutine that applies messages and membership changes to the peers.
func (g *Gossip) work(ctx context.Context) {
	tick := time.NewTicker(g.opts.Timing.GossipInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.wake:
			g.applyMembership(time.Now())
		case message := <-g.inbox:
			g.inboxBytes.Add(-int64(len(message)))
			// Membership comes first, because it decides whose messages are accepted.
			g.applyMembership(time.Now())
			g.opts.OnPanic.Do(func() { g.handleMessage(message, time.Now()) })
		case <-tick.C:
			g.tick(time.Now())
		}
		g.runEffects()
	}
}

// tick does the periodic work: status, loads, expiry, sync requests and keepalives.
func (g *Gossip) tick(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	refresh := g.opts.Timing.RefreshInterval
	if due := now.Sub(g.statusAt) >= refresh; due || g.dirty && now.Sub(g.statusAt) >= g.statusSpacing() {
		status := g.nextStatus()
		g.broadcast(status.topic(), g.message(kindStatus, status))
		g.statusAt, g.dirty = now, false
		if due {
			maps.Copy(g.pending, g.loads)
			g.forget(now)
		}
	}
	g.announceLoads()
	var dead []*peer
	for _, p := range g.peers {
		g.checkPeer(p, now)
		if p.edge.Status == federation.EdgeDead {
			dead = append(dead, p)
		}
	}
	if len(dead) > 0 && now.Sub(g.keepaliveAt) >= KeepaliveInterval {
		g.keepaliveAt = now
		keepalive := g.nextStatus()
		for _, p := range dead {
			g.sendStatus(p, keepalive)
		}
	}
}

// KeepaliveInterval is how often an edge sends a one-way keepalive to every peer it considers
// dead. memberlist needs answers, so if packets pass in one direction only, both edges
// consider each other dead.
const KeepaliveInterval = 500 * time.Millisecond

// statusSpacing returns the minimum time between two status broadcasts. Every edge forwards
// each of them, so the time grows with the number of edges.
func (g *Gossip) statusSpacing() time.Duration {
	return g.opts.Timing.GossipInterval * time.Duration(1+len(g.peers)/8)
}

// forget drops withdrawals whose records have expired everywhere, and peers that have long
// been gone. The caller holds mu.
func (g *Gossip) forget(now time.Time) {
	deadline := now.Add(-g.opts.Timing.RecordTTL())
	maps.DeleteFunc(g.own.held, func(_ federation.Key, r heldRecord) bool { return r.withdrawn() && r.received.Before(deadline) })
	maps.DeleteFunc(g.peers, func(_ string, p *peer) bool { return !p.alive() && now.Sub(p.gone) > forgetDeadAfter })
}

// leave announces that this edge is shutting down. It first notifies peers directly, because
// memberlist's events do not distinguish leaving from dying.
func (g *Gossip) leave() {
	g.listMu.Lock()
	defer g.listMu.Unlock()
	list, deadline := g.list.Load(), time.Now().Add(g.opts.Timing.LeaveTimeout)
	g.mu.Lock()
	g.leaving = true
	message := g.message(kindStatus, g.nextStatus())
	var nodes []*memberlist.Node
	for _, p := range g.peers {
		if p.alive() && len(nodes) < 32 {
			nodes = append(nodes, p.node())
		}
	}
	g.mu.Unlock()
	done := make(chan struct{})
	var wg sync.WaitGroup
	for _, node := range nodes {
		wg.Go(func() {
			if err := list.SendReliable(node, message); err != nil {
				g.log.Debug("leave message not delivered", "edge", node.Name, "error", err)
			}
		})
	}
	go func() { wg.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(time.Until(deadline)):
	}
	if err := list.Leave(max(time.Until(deadline), 10*time.Millisecond)); err != nil {
		g.log.Debug("leave message not broadcast", "error", err)
	}
	<-done // bounded by the stream timeout
}

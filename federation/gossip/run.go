package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

var errStarted = errors.New("gossip was run before")

// Run opens the sockets, joins the peers and takes part until ctx ends; then it
// says goodbye, for at most the leave and the stream timeout, and returns nil. It returns an
// error when the sockets cannot be opened. Peers that cannot be reached are no
// error: they are tried for ever. It can be called once.
func (g *Gossip) Run(ctx context.Context) error {
	g.mu.Lock()
	started := g.started
	g.started = true
	g.mu.Unlock()
	if started {
		return errStarted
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
	// Whoever reads from the sockets goes last.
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
	g.transport = inner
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

// createList creates the memberlist, which takes part from then on.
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
	// A node that thinks itself slow may stretch its probes. Twice is the
	// most that leaves a death known within 1.5 s.
	c.AwarenessMaxMultiplier = 2
	// How long the dead are still gossiped to; after that only rejoin finds
	// them.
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

// work is the one goroutine that changes what is known of others.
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
			// Who is alive decides whose word counts, so it goes first.
			g.applyMembership(time.Now())
			g.opts.OnPanic.Do(func() { g.handleMessage(message, time.Now()) })
		case <-tick.C:
			g.tick(time.Now())
		}
		g.runEffects()
	}
}

// tick does what is due: announcements, expiry, questions about gaps.
func (g *Gossip) tick(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	refresh := g.opts.Timing.RefreshInterval
	if due := now.Sub(g.statusAt) >= refresh; due || g.dirty && now.Sub(g.statusAt) >= g.statusSpacing() {
		g.broadcast("b/"+g.self.ID, g.nextStatus().append(newMessage(kindStatus, g.name)))
		g.statusAt, g.dirty = now, false
		if due {
			g.repeatLoads()
			g.forget(now)
		}
	}
	g.announceLoads()
	signs := now.Sub(g.keepaliveAt) >= KeepaliveInterval
	if signs {
		g.keepaliveAt = now
	}
	for _, p := range g.peers {
		g.checkPeer(p, now)
		if signs && p.edge.Status == federation.EdgeDead {
			g.effects.signs = append(g.effects.signs, p.node())
		}
	}
}

// KeepaliveInterval is how often an edge tells each one that it holds for dead that
// it is alive itself, without an answer: where packets pass one way only,
// memberlist, which waits for answers, has both dead.
const KeepaliveInterval = 500 * time.Millisecond

// statusSpacing is the least time between two beats. Each beat is passed on by every
// edge, so it grows with their number.
func (g *Gossip) statusSpacing() time.Duration {
	return g.opts.Timing.GossipInterval * time.Duration(1+len(g.peers)/8)
}

// nextStatus returns the next beat. Held under mu.
func (g *Gossip) nextStatus() *statusMessage {
	g.statusSeq++
	return g.summary()
}

func (g *Gossip) summary() *statusMessage {
	return &statusMessage{
		origin:   g.own.origin,
		seq:      g.statusSeq,
		revision: g.state.Revision,
		clock:    g.state.Clock,
		digest:   g.state.Digest,
		config:   g.state.Config,
		lag:      g.state.Lag,
		version:  g.own.version,
		count:    g.own.count,
		hash:     g.own.hash,
		leaving:  g.leaving,
		share:    uint64(g.state.DNSWeight),
		entry:    g.state.EntryState,
		stale:    g.state.ConsulStale,
	}
}

// said reports whether a beat says what this edge would say now. How far the
// registry lags changes all the time. Held under mu.
func (g *Gossip) said(b *statusMessage) bool {
	now := *g.summary()
	now.seq, now.lag = b.seq, b.lag
	return now == *b
}

// forget drops withdrawals that nobody can miss any more and edges that are
// long dead. Held under mu.
func (g *Gossip) forget(now time.Time) {
	deadline := now.Add(-g.opts.Timing.RecordTTL())
	for key, held := range g.own.held {
		if held.withdrawn() && held.received.Before(deadline) {
			delete(g.own.held, key)
		}
	}
	for id, p := range g.peers {
		if !p.alive() && now.Sub(p.gone) > forgetDeadAfter {
			delete(g.peers, id)
		}
	}
}

// broadcast queues a message for the others, in place of an older one of the
// same name. When the queue is full, what was sent most often goes first; the
// beats tell the others what they missed. The queue has its own lock; mu is
// held so that two versions of one thing are queued in their order.
func (g *Gossip) broadcast(name string, message []byte) {
	if len(message) > maxPacket {
		g.stats.queueFull.Add(1) // would wait for ever; it goes over TCP
		return
	}
	g.queue.QueueBroadcast(&broadcast{name: name, message: message})
	if n := g.queue.NumQueued(); n > g.opts.QueueLimit {
		g.queue.Prune(g.opts.QueueLimit)
		g.stats.queueFull.Add(uint64(n - g.opts.QueueLimit))
	}
}

// leave tells the others that this edge goes on purpose: each directly, since
// memberlist does not show who left and who died, and then by its own way.
func (g *Gossip) leave() {
	g.listMu.Lock()
	defer g.listMu.Unlock()
	list := g.list.Load()
	deadline := time.NewTimer(g.opts.Timing.LeaveTimeout)
	defer deadline.Stop()
	started := time.Now()
	g.mu.Lock()
	g.leaving = true
	message := g.nextStatus().append(newMessage(kindStatus, g.name))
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
				g.log.Debug("goodbye not delivered", "edge", node.Name, "error", err)
			}
		})
	}
	go func() { wg.Wait(); close(done) }()
	select {
	case <-done:
	case <-deadline.C:
	}
	rest := max(g.opts.Timing.LeaveTimeout-time.Since(started), 10*time.Millisecond)
	if err := list.Leave(rest); err != nil {
		g.log.Debug("leave not broadcast", "error", err)
	}
	<-done // bounded by the stream timeout
}

// broadcast is one message in the outgoing queue.
type broadcast struct {
	name    string
	message []byte
}

var _ memberlist.NamedBroadcast = (*broadcast)(nil)

// Name identifies what the message is about.
func (b *broadcast) Name() string { return b.name }

// Message is what is sent.
func (b *broadcast) Message() []byte { return b.message }

// Finished is called when it was sent often enough or replaced.
func (b *broadcast) Finished() {}

// Invalidates reports whether this message replaces the other.
func (b *broadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(memberlist.NamedBroadcast)
	return ok && o.Name() == b.name
}

func subjectName(what, edge string, key federation.Key) string {
	return what + "/" + edge + "/" + key.Service + "/" + key.ID
}

func sequenceName(what, edge string, seq uint64) string {
	return what + "/" + edge + "/" + strconv.FormatUint(seq, 10)
}

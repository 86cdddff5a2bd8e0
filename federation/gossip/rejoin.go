package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// rejoinParallel is how many addresses are tried at once.
	rejoinParallel = 8
	// conflictRetryTime is how long an edge keeps claiming its id after it saw another edge
	// with it. By then, the death of a predecessor has been detected.
	conflictRetryTime = 10 * time.Second
)

// rejoin retries the known edges that are not alive until ctx ends, so that a partition heals
// however long it lasted.
func (g *Gossip) rejoin(ctx context.Context) {
	g.joinAbsent(ctx)
	t := g.opts.Timing
	for {
		pause := t.RejoinMin
		if !g.hasIDConflict() {
			pause += time.Duration(rand.Float64() * float64(t.RejoinMax-t.RejoinMin))
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		case <-g.rejoinNow:
			// Wait all the same, so that a flapping peer cannot make this loop spin.
			if !wait.Sleep(ctx, t.RejoinMin) {
				return
			}
		}
		g.joinAbsent(ctx)
		g.adaptProbeTimeout(ctx)
	}
}

// hasIDConflict reports whether another edge was recently seen with this edge's id.
func (g *Gossip) hasIDConflict() bool { return time.Now().UnixNano() < g.conflictUntil.Load() }

// joinAbsent tries each absent address once.
func (g *Gossip) joinAbsent(ctx context.Context) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, rejoinParallel)
	for _, addr := range g.absent(ctx) {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := g.join(addr); err != nil {
				g.log.Debug("edge not reached", "address", addr, "error", err)
			}
		})
	}
	wg.Wait()
}

// absent returns the known addresses without a live edge. They come from the configuration,
// the registry and dead peers.
func (g *Gossip) absent(ctx context.Context) []netip.AddrPort {
	g.mu.Lock()
	names := slices.Clone(g.opts.Peers)
	for _, address := range g.registered.Load().addresses {
		if validatePeer(address) == nil {
			names = append(names, address)
		}
	}
	skip := map[netip.AddrPort]bool{parsed(g.self.Gossip): true}
	var absent []netip.AddrPort
	conflict := g.hasIDConflict()
	for _, p := range g.peers {
		switch {
		case p.alive() && conflict:
			// One peer is enough to spread the claim.
			absent = append(absent, p.addr)
			conflict = false
		case p.alive() && p.member:
			skip[p.addr] = true
		case (p.alive() || p.edge.Status == federation.EdgeDead) && p.addr.IsValid():
			absent = append(absent, p.addr)
		}
	}
	g.mu.Unlock()
	for _, name := range names {
		absent = append(absent, g.resolve(ctx, name)...)
	}
	return slices.DeleteFunc(absent, func(addr netip.AddrPort) bool {
		skipped := skip[addr]
		skip[addr] = true // drops duplicates
		return skipped
	})
}

// resolve looks up a peer that validatePeer has checked. It caches nothing, because the
// address may change.
func (g *Gossip) resolve(ctx context.Context, peer string) []netip.AddrPort {
	if ap, err := netip.ParseAddrPort(peer); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())}
	}
	host, service, _ := net.SplitHostPort(peer)
	port, _ := strconv.ParseUint(service, 10, 16)
	ctx, cancel := context.WithTimeout(ctx, g.opts.Timing.StreamTimeout)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		g.log.Debug("peer not resolved", "peer", peer, "error", err)
		return nil
	}
	var addrs []netip.AddrPort
	for _, ip := range ips[:min(len(ips), 64)] {
		addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), uint16(port)))
	}
	return addrs
}

// join exchanges all state with the edge at an address.
func (g *Gossip) join(addr netip.AddrPort) error {
	g.stats.Rejoins.Add(1)
	_, err := g.list.Load().Join([]string{addr.String()})
	return err
}

// adaptProbeTimeout makes probes wait long enough for the farthest edge. It also shortens the
// timeout again, because a link may have been slow only for a while.
func (g *Gossip) adaptProbeTimeout(ctx context.Context) {
	configured, timeout := g.opts.Timing.ProbeTimeout, time.Duration(g.probeTimeout.Load())
	farthest, wanted := g.longestRoundTrip(ctx, configured*2/3), configured
	if farthest > configured*2/3 {
		wanted = 2 * farthest
	}
	if farthest <= timeout*2/3 && wanted >= timeout/2 {
		return
	}
	g.log.Info("gossip probe timeout adjusted to the farthest edge; a longer timeout detects dead edges later",
		"round_trip", farthest, "gossip.probe_timeout", configured, "old_timeout", timeout, "new_timeout", wanted)
	if err := g.replaceList(ctx, wanted); err != nil {
		g.log.Error("gossip has stopped; restart this edge", "error", err)
		return
	}
	g.joinAbsent(ctx)
}

// longestRoundTrip measures the peers that are due, and returns the longest round trip. Dead
// peers count too, because they may return. A result below near may be an overestimate.
func (g *Gossip) longestRoundTrip(ctx context.Context, near time.Duration) (longest time.Duration) {
	now := time.Now()
	var measuring sync.WaitGroup
	g.mu.Lock()
	for _, p := range g.peers {
		if !p.alive() || !p.member || now.Sub(p.measured) <= measureEvery {
			continue
		}
		p.measured = now
		addr := p.addr
		measuring.Go(func() {
			rtt, err := g.roundTrip(ctx, addr, near)
			if err != nil {
				g.log.Debug("round trip not measured", "address", addr, "error", err)
				return
			}
			g.mu.Lock()
			defer g.mu.Unlock()
			p.roundTrip = rtt
		})
	}
	g.mu.Unlock()
	measuring.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.peers {
		longest = max(longest, p.roundTrip)
	}
	return longest
}

// replaceList replaces the memberlist, whose probe timeout cannot be changed. The new one must
// join all peers again. They count as alive for rejoinGrace.
func (g *Gossip) replaceList(ctx context.Context, probeTimeout time.Duration) error {
	g.listMu.Lock()
	defer g.listMu.Unlock()
	if ctx.Err() != nil {
		return nil // leave needs the old one
	}
	g.mu.Lock()
	g.listReplaced = time.Now()
	for _, p := range g.peers {
		p.member = false
	}
	g.mu.Unlock()
	return errors.Join(g.list.Load().Shutdown(), g.createList(probeTimeout))
}

// roundTrip measures the round-trip time to an address with TCP handshakes. The kernel answers
// those, so a busy peer is not mistaken for a distant one. It returns the shortest of several
// measurements, or the first one that is at most near.
func (g *Gossip) roundTrip(ctx context.Context, addr netip.AddrPort, near time.Duration) (time.Duration, error) {
	shortest := g.opts.Timing.StreamTimeout
	for range measureAttempts {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		started := time.Now()
		conn, err := g.transport.DialTimeout(addr.String(), g.opts.Timing.StreamTimeout)
		if err != nil {
			return 0, err
		}
		shortest = min(shortest, time.Since(started))
		if err := conn.Close(); err != nil {
			return 0, err
		}
		if shortest <= near {
			break
		}
	}
	return shortest, nil
}

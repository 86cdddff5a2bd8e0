package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// rejoinParallel is how many addresses are tried at once.
	rejoinParallel = 8
	// conflictRetryTime is how long an edge keeps asking for its id after it saw
	// another have it: a predecessor that died is found dead by then.
	conflictRetryTime = 10 * time.Second
)

// rejoin keeps trying the known edges that are not alive, for ever: that is
// how a partition heals however long it lasted.
func (g *Gossip) rejoin(ctx context.Context) {
	g.joinAbsent(ctx)
	t := g.opts.Timing
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		pause := t.RejoinMin
		if !g.hasIDConflict() {
			pause += time.Duration(g.opts.Rand() * float64(t.RejoinMax-t.RejoinMin))
		}
		timer.Reset(pause)
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-g.rejoinNow:
			// Something changed; but a death that repeats must not make
			// this loop spin.
			timer.Reset(t.RejoinMin)
			select {
			case <-ctx.Done():
				return
			case <-timer.C:
			}
		}
		g.joinAbsent(ctx)
		g.adaptProbeTimeout(ctx)
	}
}

// hasIDConflict reports whether another edge was seen with this one's id lately.
func (g *Gossip) hasIDConflict() bool { return time.Now().UnixNano() < g.conflictUntil.Load() }

// joinAbsent tries once every known address where no living edge is.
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

// absent lists the known addresses where no living edge is: of the
// configuration, of the registry, and of edges that died.
func (g *Gossip) absent(ctx context.Context) []netip.AddrPort {
	g.mu.Lock()
	names := append([]string(nil), g.opts.Peers...)
	for _, address := range g.registered.Load().addresses {
		if validatePeer(address) == nil {
			names = append(names, address)
		}
	}
	skip := make(map[netip.AddrPort]struct{}, len(g.peers)+1)
	self, _ := netip.ParseAddrPort(g.self.Gossip)
	skip[self] = struct{}{}
	var absent []netip.AddrPort
	contested := g.hasIDConflict()
	for _, p := range g.peers {
		switch {
		case p.alive() && contested:
			// One is enough to tell all.
			absent = append(absent, p.addr)
			contested = false
		case p.alive() && p.member:
			skip[p.addr] = struct{}{}
		case (p.alive() || p.edge.Status == federation.EdgeDead) && p.addr.IsValid():
			absent = append(absent, p.addr)
		}
	}
	g.mu.Unlock()
	for _, name := range names {
		absent = append(absent, g.resolve(ctx, name)...)
	}
	kept := absent[:0]
	for _, addr := range absent {
		if _, known := skip[addr]; !known {
			skip[addr] = struct{}{}
			kept = append(kept, addr)
		}
	}
	return kept
}

// resolve looks a peer up, anew each time: its address may have changed.
func (g *Gossip) resolve(ctx context.Context, peer string) []netip.AddrPort {
	if ap, err := netip.ParseAddrPort(peer); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())}
	}
	host, service, err := net.SplitHostPort(peer)
	if err != nil {
		return nil // New has refused it
	}
	ctx, cancel := context.WithTimeout(ctx, g.opts.Timing.StreamTimeout)
	defer cancel()
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", service)
	if err != nil {
		return nil
	}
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
	g.stats.rejoins.Add(1)
	_, err := g.list.Load().Join([]string{addr.String()})
	return err
}

// adaptProbeTimeout has probes wait for as long as the answer of the farthest edge needs, but not much
// longer: a link may only have been slow for a while.
func (g *Gossip) adaptProbeTimeout(ctx context.Context) {
	configured, timeout := g.opts.Timing.ProbeTimeout, time.Duration(g.probeTimeout.Load())
	farthest, wanted := g.longestRoundTrip(ctx, configured*2/3), configured
	if farthest > configured*2/3 {
		wanted = 2 * farthest
	}
	if farthest <= timeout*2/3 && wanted >= timeout/2 {
		return
	}
	g.log.Info("gossip adapts to the distance of the farthest edge; the longer it waits for answers, the later it notices that an edge died",
		"round_trip", farthest, "gossip.probe_timeout", configured, "before", timeout, "now", wanted)
	if err := g.replaceList(ctx, wanted); err != nil {
		g.log.Error("gossip cannot go on: restart this edge", "error", err)
		return
	}
	g.joinAbsent(ctx)
}

// longestRoundTrip returns the longest round trip to a known edge, after measuring those that are
// due. Edges that died count too, as they may return. Below near, a round trip may be shorter
// than it says.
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
				g.log.Debug("distance not measured", "address", addr, "error", err)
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

// replaceList replaces the memberlist, which cannot change how long its probes wait.
// The new one has to meet all edges again; until then they count as alive.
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

// roundTrip measures the way to an address and back by the time of a TCP
// handshake, which the kernels answer, so that a busy peer is not mistaken for a
// far one. It returns the shortest of several, or the first that is near.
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

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// idlePerSource is well below the number of ephemeral ports of one source address.
	idlePerSource = 5000

	// The goals are megabytes of RssAnon.
	idleEdgeGoal  = 40  // an edge without connections
	idlePlainGoal = 100 // added by the idle connections
	idleTLSGoal   = 400 // the same over TLS
)

// idle measures the memory of idle keep-alive connections, and of idle edges.
func (b *bench) idle(ctx context.Context, r *report) error {
	r.note("MB of 1,000,000 bytes, summed over the proxy's processes; each connection has served one request")
	t := r.table("protocol", "idle", "RssAnon before", "after", "added", "RSS before", "after", "added", "processes")
	for _, p := range []protocol{{}, {TLS: true}, {TLS: true, HTTP2: true}} {
		for _, peer := range b.peers() {
			b.logf("%s: opening %d connections of %s", peer, b.Idle, p)
			var before, after memory
			err := b.inGroup(func(g *group) (err error) {
				before, after, err = b.measureIdle(ctx, g, defaultSetup(peer, p))
				return err
			})
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err != nil {
				t.add(peer, p.String(), "INVALID")
				t.Faults = append(t.Faults, fmt.Sprintf("%s, %s: %v", peer, p, err))
				continue
			}
			added, goal := mb(after.Anonymous-before.Anonymous), float64(idlePlainGoal)
			t.add(peer, p.String(), b.Idle, mb(before.Anonymous), mb(after.Anonymous), added,
				mb(before.Resident), mb(after.Resident), mb(after.Resident-before.Resident), after.Processes)
			if p.TLS {
				goal = idleTLSGoal
			}
			if peer == peerGrayfed {
				r.goal(fmt.Sprintf("%d idle connections of %s, RssAnon added", b.Idle, p), added, goal, "MB")
			}
		}
	}
	if !slices.Contains(b.peers(), peerGrayfed) {
		return nil
	}
	return b.inGroup(func(g *group) error { return b.idleEdges(ctx, g, r) })
}

// measureIdle returns a proxy's memory without and with the idle connections.
func (b *bench) measureIdle(ctx context.Context, g *group, s setup) (before, after memory, err error) {
	p, err := b.startProxy(ctx, g, s)
	if err != nil {
		return before, after, err
	}
	if before, err = b.settledMemory(ctx, p.process); err != nil {
		return before, after, err
	}
	clients := make([]*client, b.Idle)
	for n := range clients {
		clients[n] = &client{target: p.target, dialer: idleDialer(n)}
		defer clients[n].close()
		if err := clients[n].expectBody(ctx, pathPrefix+strconv.Itoa(n), ""); err != nil {
			return before, after, fmt.Errorf("connection %d of %d: %w", n+1, b.Idle, err)
		}
	}
	after, err = b.settledMemory(ctx, p.process)
	if closed := slices.DeleteFunc(clients, (*client).connected); err == nil && len(closed) > 0 {
		err = fmt.Errorf("the proxy closed %d of %d idle connections", len(closed), b.Idle)
	}
	return before, after, err
}

// idleDialer returns the dialer for connection number n.
func idleDialer(n int) net.Dialer {
	return net.Dialer{
		LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+n/idlePerSource))},
		// The kernel then chooses the port at connect, so only the four-tuple must be unique.
		Control: func(_, _ string, raw syscall.RawConn) (optionErr error) {
			err := raw.Control(func(fd uintptr) {
				optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
			})
			return errors.Join(err, optionErr)
		},
	}
}

// idleEdges measures the edges of a federation that has no clients.
func (b *bench) idleEdges(ctx context.Context, g *group, r *report) error {
	b.logf("an idle federation of three edges")
	_, edges, err := b.startFederation(ctx, g, threeZones, setup{routes: oneRoute})
	if err != nil {
		return err
	}
	var anonymous, resident int64
	for _, e := range edges {
		e.api.Close()
		used, err := b.settledMemory(ctx, e.process)
		if err != nil {
			return err
		}
		anonymous, resident = max(anonymous, used.Anonymous), max(resident, used.Resident)
	}
	r.goal("idle edge of three, RssAnon of the largest", mb(anonymous), idleEdgeGoal, "MB")
	r.figure("idle edge of three, RSS of the largest", mb(resident), "MB")
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
)

const (
	// shareGoal is how many percentage points the cohort may differ from the step, among allUsers.
	shareGoal = 0.2
	allUsers  = 1000000
	// askers is the number of requests in flight.
	askers = 64
	// lostZone is the index of the zone that is lost. The first zone has no canary and uses those
	// of this one, so its users must move to the canaries of the third.
	lostZone = 1
)

// side is the version that a user got.
type side uint8

const (
	noAnswer side = iota
	baselineSide
	canarySide
)

// census asks all users again and again, while the federation changes.
type census struct {
	*releaseSite
	release  string
	lastEdge []int       // that answered each user
	lost     atomic.Bool // whether lostZone is down

	mu       sync.Mutex
	failures map[string]int64
}

// pass is one round through all users.
type pass struct {
	name    string
	percent float64
	before  func(context.Context) error
	// loseZone kills lostZone after a quarter of the users.
	loseZone bool
}

// tally is the result of a pass.
type tally struct {
	canaries, failed int
	added            int // users that a higher percentage has moved to the canaries
	moved            int // all other users who changed sides
	wrong            int // users whose side is not the one of rollout.Cohort
}

// countSides compares the sides of a pass with the known sides of earlier passes, and updates those.
func countSides(known, now []side, cohort rollout.Cohort, grown bool) (t tally) {
	for user, got := range now {
		if got == noAnswer {
			t.failed++
			continue
		}
		if got == canarySide {
			t.canaries++
		}
		if (got == canarySide) != inCohort(cohort, user) {
			t.wrong++
		}
		switch {
		case known[user] == noAnswer || known[user] == got:
		case grown && got == canarySide:
			t.added++
		default:
			t.moved++
		}
		known[user] = got
	}
	return t
}

// releaseUsers counts the users who change sides.
func (b *bench) releaseUsers(ctx context.Context, r *report) error {
	return b.inGroup(func(g *group) error {
		s, err := b.startReleaseSite(ctx, g, 1, threeZones[lostZone:], 1, 10, 50)
		if err != nil {
			return err
		}
		c := &census{releaseSite: s, release: serviceName(0), lastEdge: make([]int, b.Users), failures: make(map[string]int64)}
		for user := range c.lastEdge {
			c.lastEdge[user] = user
		}
		return c.measure(ctx, r)
	})
}

func (c *census) passes() []pass {
	step := func(command rollout.Command, percent float64) func(context.Context) error {
		return func(ctx context.Context) error {
			living := slices.DeleteFunc(slices.Clone(c.edges), func(e *edge) bool { return e.alive() != nil })
			return advance(ctx, living, c.release, command, percent)
		}
	}
	return []pass{
		{name: "first step", percent: 1, before: step(rollout.CommandStart, 1)},
		{name: "next step, then az2 is lost", percent: 10, before: step(rollout.CommandPromote, 10), loseZone: true},
		{name: "next step without az2", percent: 50, before: step(rollout.CommandPromote, 50)},
		{name: "az2 is back and has missed a step", percent: 50, before: c.restoreZone},
		{name: "all edges restarted without etcd", percent: 50, before: c.restartWithoutEtcd},
		{name: "etcd is back, complete", percent: 100, before: func(ctx context.Context) error {
			if err := c.restartEtcd(ctx); err != nil {
				return err
			}
			// The command fails until the edge has connected to etcd again.
			if err := c.edges[0].await(ctx, func() error {
				_, err := c.edges[0].command(ctx, c.release, rollout.CommandPromote)
				return err
			}); err != nil {
				return err
			}
			return awaitPercent(ctx, c.edges, c.release, 100)
		}},
	}
}

func (c *census) measure(ctx context.Context, r *report) error {
	t := r.table("percent", "share", "added", "changed sides", "wrong version", "failed", "requests/s")
	known := make([]side, c.Users)
	var sum tally
	var percent, worst float64
	for _, p := range c.passes() {
		c.logf("%d users: %s", c.Users, p.name)
		if err := p.before(ctx); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		began := time.Now()
		sides, err := c.askAll(ctx, p.loseZone)
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		rate := float64(c.Users) / time.Since(began).Seconds()
		got := countSides(known, sides, rollout.NewCohort(c.release, p.percent), p.percent > percent)
		share := 100 * float64(got.canaries) / float64(c.Users)
		t.add(p.name, p.percent, share, got.added, got.moved, got.wrong, got.failed, int(rate))
		sum.moved, sum.wrong, sum.failed = sum.moved+got.moved, sum.wrong+got.wrong, sum.failed+got.failed
		percent, worst = p.percent, max(worst, math.Abs(share-p.percent))
	}
	r.requireNone(fmt.Sprintf("users of %d who changed sides, except those a step adds", c.Users), sum.moved)
	r.requireNone("answers of a wrong version", sum.wrong)
	r.requireNone("failed requests", sum.failed)
	// The share among fewer users varies more by chance.
	r.require("share of users against the percentage, worst", worst, shareGoal*math.Sqrt(max(1, allUsers/float64(c.Users))), "points")
	r.noteFailures(c.failures)
	r.note("each pass asks each user at another edge than before; a request that fails at the killed edge is repeated at the next")
	return nil
}

// askAll sends one request for each user.
func (c *census) askAll(ctx context.Context, loseZone bool) (sides []side, err error) {
	sides = make([]side, c.Users)
	var next atomic.Int64
	var running sync.WaitGroup
	for range askers {
		running.Go(func() {
			var clients []*client
			for _, e := range c.edges {
				client := newClient(e.Address)
				defer client.close()
				clients = append(clients, client)
			}
			for user := int(next.Add(1) - 1); user < c.Users && ctx.Err() == nil; user = int(next.Add(1) - 1) {
				if loseZone && user == c.Users/4 {
					c.lost.Store(true)
					_, _, err = killAll(append([]*process{c.edges[lostZone].process}, c.instances[lostZone]...))
				}
				sides[user] = c.askUser(ctx, clients, user)
			}
		})
	}
	running.Wait()
	return sides, errors.Join(err, ctx.Err())
}

// askUser sends a user's request to the living edge after the one that answered last.
func (c *census) askUser(ctx context.Context, clients []*client, user int) side {
	for edge := (c.lastEdge[user] + 1) % len(clients); ; edge = (edge + 1) % len(clients) {
		if edge == lostZone && c.lost.Load() {
			continue
		}
		canary, err := clients[edge].ask(ctx, c.release, user)
		if err != nil && edge == lostZone && c.lost.Load() {
			continue
		}
		c.lastEdge[user] = edge
		switch {
		case err != nil:
			c.mu.Lock()
			c.failures[threeZones[edge].Zone+": "+err.Error()]++
			c.mu.Unlock()
			return noAnswer
		case canary:
			return canarySide
		}
		return baselineSide
	}
}

// restoreZone starts the instances and the edge of lostZone again.
func (c *census) restoreZone(ctx context.Context) error {
	for _, old := range c.instances[lostZone] {
		p, err := c.group.start(old.name, self, old.cmd.Args[1:]...)
		if err != nil {
			return err
		}
		if err := p.awaitListener(ctx, old.address); err != nil {
			return err
		}
	}
	c.lost.Store(false)
	return c.restartEdges(ctx, c.edges[lostZone])
}

// restartWithoutEtcd kills etcd and all edges, so that the edges have only their own disks.
func (c *census) restartWithoutEtcd(ctx context.Context) error {
	list := []*process{c.members[0].process}
	for _, e := range c.edges {
		// A new edge saves its first snapshot of the instances after 30 s, and needs it to become ready.
		if err := e.poll(ctx, 100*time.Millisecond, time.Minute, func() error {
			_, err := os.Stat(c.group.path(e.Zone + "/snapshot.json"))
			return err
		}); err != nil {
			return err
		}
		list = append(list, e.process)
	}
	if _, _, err := killAll(list); err != nil {
		return err
	}
	return c.restartEdges(ctx, c.edges...)
}

// restartEdges starts killed edges. Like a load balancer, it waits only until they are ready.
func (c *census) restartEdges(ctx context.Context, edges ...*edge) error {
	for _, e := range edges {
		if err := c.startEdge(c.group, e); err != nil {
			return err
		}
	}
	return awaitAll(ctx, edges, func(e *edge) error { return e.api.Ready(ctx) })
}

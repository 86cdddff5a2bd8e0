package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"syscall"
	"time"
)

const (
	takeoverGoal = time.Second
	// maxGeneratorLag is the lag above which the report warns that latencies include it.
	maxGeneratorLag = 50 * time.Millisecond
)

// killRound is the result of one round of mode kill.
type killRound struct {
	Name            string
	Requests, Posts int
	FailedGets      int
	FailedPosts     int
	FailedLate      int // POSTs that were sent after the killed instances had exited
	WrongVersion    int
	InFlight        int              // requests at the kill
	Before          time.Duration    // p99 latency before the kill
	Worst           time.Duration    // latency after the kill
	Takeover        time.Duration    // from the kill until the other zone answered everything
	Lag             time.Duration    // of the load generator, at worst
	Reasons         map[string]int64 // of failures
	Fault           string
}

// kill measures what clients notice when all canaries of their zone die under load.
func (b *bench) kill(ctx context.Context, r *report) error {
	var rounds []killRound
	for _, methods := range [][]string{{http.MethodGet}, {http.MethodGet, http.MethodPost}} {
		for n := range b.Rounds {
			name := fmt.Sprintf("%s, round %d", strings.Join(methods, " and "), n+1)
			b.logf("%s/%d", name, b.Rounds)
			if err := b.inGroup(func(g *group) error {
				round, err := b.killOnce(ctx, g, methods)
				round.Name = name
				rounds = append(rounds, round)
				return err
			}); err != nil {
				return err
			}
		}
	}
	r.addKills(rounds)
	return nil
}

func (b *bench) killOnce(ctx context.Context, g *group, methods []string) (killRound, error) {
	_, edges, err := b.startFederation(ctx, g, threeZones, setup{routes: oneRoute})
	if err != nil {
		return killRound{}, err
	}
	canaries, err := startInstances(ctx, g, edges)
	if err != nil {
		return killRound{}, err
	}
	home := edges[0]
	if err := home.await(ctx, func() error { return home.usesLocalCanary(ctx) }); err != nil {
		return killRound{}, err
	}
	outcomes := make(chan []outcome)
	go func() { outcomes <- openLoop(ctx, home.Address, int(b.Duration.Seconds())*b.Rate, b.Rate, methods) }()
	sleep(ctx, b.Duration/4+rand.N(b.Duration/4)) // a random moment in the second quarter
	killed, gone, err := killAll(canaries)
	return newKillRound(<-outcomes, home.Zone, killed, gone), errors.Join(err, ctx.Err())
}

// startInstances starts a stable instance in every zone, and two canaries in each zone of the
// first region. When all edges can use them, it returns the canaries of the first zone.
func startInstances(ctx context.Context, g *group, edges []*edge) (canaries []*process, err error) {
	count := 0
	for _, e := range edges {
		versions := []string{stableRelease}
		if e.Region == edges[0].Region {
			versions = append(versions, canaryRelease, canaryRelease)
		}
		for n, version := range versions {
			id := fmt.Sprintf("%s-%s-%d", e.Zone, version, n)
			p, err := g.startServer(ctx, id, func(address string) server { return &instance{address, version, e.Zone} })
			if err != nil {
				return nil, err
			}
			if err := e.register(ctx, benchService, id, p.address, version); err != nil {
				return nil, err
			}
			if e == edges[0] && version == canaryRelease {
				canaries = append(canaries, p)
			}
			count++
		}
	}
	return canaries, awaitAll(ctx, edges, func(e *edge) error { return e.knows(ctx, count) })
}

// usesLocalCanary returns an error unless a tagged request reaches a canary in the edge's zone.
func (e *edge) usesLocalCanary(ctx context.Context) error {
	c := newClient(e.Address)
	defer c.close()
	o := outcome{Method: http.MethodGet}
	if o.send(ctx, c); o.From.Version != canaryRelease || o.From.Zone != e.Zone {
		return fmt.Errorf("a tagged request reached %+v, want a local canary: %s", o.From, o.Failure)
	}
	return nil
}

// killAll sends SIGKILL. It returns the times before the first signal and after the last exit.
func killAll(list []*process) (killed, gone time.Time, err error) {
	killed = time.Now()
	for _, p := range list {
		err = errors.Join(err, p.alive())
		p.signal(syscall.SIGKILL)
	}
	for _, p := range list {
		<-p.exited
	}
	return killed, time.Now(), err
}

// newKillRound summarizes a round in which the canaries of zone died between killed and gone.
func newKillRound(outcomes []outcome, zone string, killed, gone time.Time) killRound {
	k := killRound{Requests: len(outcomes), Reasons: make(map[string]int64)}
	var before []time.Duration
	var firstRemote time.Duration // from the kill until the first response from another zone
	local := false
	for _, o := range outcomes {
		k.count(o, gone)
		since := o.Done.Sub(killed)
		if since < 0 {
			before = append(before, o.latency())
			local = local || o.From.Zone == zone
			continue
		}
		k.Worst = max(k.Worst, o.latency())
		if o.Sent.Before(killed) {
			k.InFlight++
		}
		if o.Failure != "" || o.From.Zone == zone {
			k.Takeover = max(k.Takeover, since)
		} else if firstRemote == 0 || since < firstRemote {
			firstRemote = since
		}
	}
	k.Before, k.Takeover = percentile(before, 99), max(k.Takeover, firstRemote)
	if !local {
		k.Fault = "no request was answered in " + zone + " before the kill"
	} else if len(before) == len(outcomes) {
		k.Fault = "no request was answered after the kill"
	}
	return k
}

func (k *killRound) count(o outcome, gone time.Time) {
	k.Lag = max(k.Lag, o.Queued.Sub(o.Intended))
	if o.Method == http.MethodPost {
		k.Posts++
	}
	switch {
	case o.Failure != "" && o.Method == http.MethodPost:
		k.FailedPosts++
		k.Reasons["POST: "+o.Failure]++
		if o.Sent.After(gone) {
			k.FailedLate++
		}
	case o.Failure != "":
		k.FailedGets++
		k.Reasons["GET: "+o.Failure]++
	case o.From.Version != canaryRelease:
		k.WrongVersion++
		k.Reasons["answered by version "+o.From.Version]++
	}
}

// addKills adds the table and the figures of all rounds.
func (r *report) addKills(rounds []killRound) {
	t := r.table("requests", "failed GET", "wrong version", "POST", "failed", "sent late", "other zone after", "worst after", "p99 before")
	var sum killRound
	for _, k := range rounds {
		t.add(k.Name, k.Requests, k.FailedGets, k.WrongVersion, k.Posts, k.FailedPosts, k.FailedLate, k.Takeover, k.Worst, k.Before)
		sum.FailedGets += k.FailedGets
		sum.WrongVersion += k.WrongVersion
		sum.Posts += k.Posts
		sum.FailedPosts += k.FailedPosts
		sum.FailedLate += k.FailedLate
		sum.InFlight += k.InFlight
		sum.Takeover, sum.Worst = max(sum.Takeover, k.Takeover), max(sum.Worst, k.Worst)
		if k.Fault != "" {
			r.Faults = append(r.Faults, k.Name+": "+k.Fault)
		}
		for _, reason := range describeCounts("%d times %s", k.Reasons) {
			r.note("%s: %s", k.Name, reason)
		}
		if k.Lag > maxGeneratorLag {
			r.note("%s: the load generator was up to %v late: repeat on an idle machine", k.Name, k.Lag.Round(time.Millisecond))
		}
	}
	r.goal("failed GET requests", float64(sum.FailedGets), 0, "")
	r.goal("responses from a wrong version", float64(sum.WrongVersion), 0, "")
	r.goal("until the other zone answers all, worst", ms(sum.Takeover), ms(takeoverGoal), "ms")
	r.figure("latency after the kill, worst", ms(sum.Worst), "ms")
	r.figure(fmt.Sprintf("failed POST requests of %d", sum.Posts), float64(sum.FailedPosts), "")
	r.goal("of these, sent after the canaries had exited", float64(sum.FailedLate), 0, "")
	r.note("%d requests were in flight at the kills; an instance takes %v to answer", sum.InFlight, instanceDelay)
	r.note("latency counts from when a request was due; a POST that a dying instance may have read must not be retried")
}

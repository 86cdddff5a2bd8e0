package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// agreeWithin is the time from the exit of grayfed apply until the edges are compared.
	agreeWithin = time.Second
	// killSites is the number of federations that share the applies. Each mostly waits.
	killSites = 2
	// maxDowntime is the longest time until a killed process starts again. It is longer than an
	// election, and than gossip takes to notice a dead edge.
	maxDowntime = 2 * time.Second
)

// killer applies changes to a site while it kills and restarts the site's processes. At most one
// edge and one member of etcd are down at a time. One goroutine does all of this, so no process
// is killed during a comparison.
type killer struct {
	*site
	random   *rand.Rand
	usual    time.Duration // that an undisturbed apply takes
	applying *process
	// Each is the next kill or restart, or nil.
	edgeStep, memberStep *step

	counts    map[string]int64 // of exit codes and kills
	compared  int              // edges
	differing int
	details   []string
}

// step is an action that is due at a time.
type step struct {
	at time.Time
	do func() (next *step, err error)
}

// applyKill counts the edges that serve different documents a second after an apply.
func (b *bench) applyKill(ctx context.Context, r *report) error {
	seed := cmp.Or(b.Seed, 1+rand.N(math.MaxInt32))
	b.logf("%d applies in %d federations, seed %d", b.Changes, killSites, seed)
	killers := make([]killer, killSites)
	sites, ctx := errgroup.WithContext(ctx)
	for n := range killers {
		k := &killers[n]
		k.random, k.counts = rand.New(rand.NewPCG(uint64(seed), uint64(n))), make(map[string]int64)
		sites.Go(func() error {
			return b.inGroup(func(g *group) (err error) {
				if k.site, err = b.startSite(ctx, g, 3, smallRoutes); err != nil {
					return err
				}
				return k.applyAll(ctx, (b.Changes+n)/killSites)
			})
		})
	}
	if err := sites.Wait(); err != nil {
		return fmt.Errorf("seed %d: %w", seed, err)
	}
	r.addKillers(killers)
	r.note("seed %d; it repeats the choices, but not the timing of the processes", seed)
	return nil
}

func (k *killer) applyAll(ctx context.Context, count int) error {
	for range 2 { // the first one imports all documents
		a, err := k.applyNext(ctx, wholeFolder.args...)
		if err != nil {
			return err
		}
		k.usual = a.exited
	}
	for range count {
		if err := k.applyOnce(ctx); err != nil {
			return fmt.Errorf("change %d: %w", k.change, err)
		}
	}
	return nil
}

func (k *killer) applyOnce(ctx context.Context) (err error) {
	if err := k.changeProbe(); err != nil {
		return err
	}
	k.planKills()
	if k.applying, err = k.startApply(wholeFolder.args...); err != nil {
		return err
	}
	k.applying.mayExit = true
	if err := k.runSteps(ctx, k.applying.exited); err != nil {
		return err
	}
	code := k.applying.cmd.ProcessState.ExitCode()
	k.counts[fmt.Sprintf("applies with exit code %d%s", code, exitMeanings[code])]++
	waiting, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	if err := k.runSteps(ctx, waiting.Done()); err != nil {
		return err
	}
	k.compare(ctx, code)
	return ctx.Err()
}

var exitMeanings = map[int]string{0: " (applied)", 5: " (another change is in progress)", 6: " (reverted)", 7: " (an edge or etcd is unavailable)"}

// planKills may choose an edge and a member to kill. Half of the kills are due while an undisturbed
// apply would run, and the others in the second after that. It always draws the same amount of
// random numbers, so that a seed gives the same choices whatever is down.
func (k *killer) planKills() {
	draw := func() (chosen bool, victim int, at time.Time, downtime time.Duration) {
		window := []time.Duration{k.usual, agreeWithin}[k.random.IntN(2)]
		at = time.Now().Add(time.Duration(k.random.Float64() * float64(window)))
		return k.random.IntN(2) == 0, k.random.IntN(6), at, time.Duration(k.random.Float64() * float64(maxDowntime))
	}
	if chosen, victim, at, downtime := draw(); chosen && k.edgeStep == nil {
		e, name := k.edges[k.change%len(k.edges)], "the edge that took the apply"
		if victim >= 4 {
			e, name = k.edges[(k.change+victim)%len(k.edges)], "another edge"
		}
		k.edgeStep = k.killStep(e.process, name, at, downtime, func() error { return k.startEdge(k.group, e) })
	}
	if chosen, victim, at, downtime := draw(); chosen && k.memberStep == nil {
		m := k.members[victim%len(k.members)]
		k.memberStep = k.killStep(m.process, "a member of etcd", at, downtime, func() (err error) {
			m.process, err = k.group.start(m.name, k.programs[peerGrayfed], m.args...)
			return err
		})
	}
}

// killStep returns the step that kills a process. The step after it calls restart.
func (k *killer) killStep(p *process, name string, at time.Time, downtime time.Duration, restart func() error) *step {
	return &step{at, func() (*step, error) {
		if err := p.alive(); err != nil {
			return nil, err
		}
		when := "after the apply"
		if k.applying.alive() == nil {
			when = "during the apply"
		}
		k.counts["kills of "+name+", "+when]++
		p.signal(syscall.SIGKILL)
		<-p.exited
		return &step{time.Now().Add(downtime), func() (*step, error) { return nil, restart() }}, nil
	}}
}

// runSteps runs the steps that become due until done is closed.
func (k *killer) runSteps(ctx context.Context, done <-chan struct{}) (err error) {
	due := func(s *step) <-chan time.Time {
		if s == nil {
			return nil
		}
		return time.After(time.Until(s.at))
	}
	for err == nil {
		select {
		case <-done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-due(k.edgeStep):
			k.edgeStep, err = k.edgeStep.do()
		case <-due(k.memberStep):
			k.memberStep, err = k.memberStep.do()
		}
	}
	return err
}

// compare asks the data port of each living, ready edge which change it serves.
func (k *killer) compare(ctx context.Context, exitCode int) {
	served := make(map[string]string)
	for _, e := range k.edges {
		if e.alive() == nil && e.api.Ready(ctx) == nil {
			c := newClient(e.Address)
			served[e.Zone] = servedChange(ctx, c)
			c.close()
		}
	}
	confirmed := 0
	if exitCode == 0 {
		confirmed = k.change
	}
	k.compared += len(served)
	if n := countDiffering(served, confirmed); n > 0 {
		k.differing += n
		k.details = append(k.details, fmt.Sprintf("after change %d with exit code %d, the edges served %v; apply ended with %q", k.change, exitCode, served, lastLine(k.applying.tail())))
	}
}

// countDiffering returns how many edges do not serve the newest change that any of them serves, or
// that apply has confirmed. An edge that serves no change always counts.
func countDiffering(served map[string]string, confirmed int) (count int) {
	newest := confirmed
	for _, text := range served {
		change, _ := strconv.Atoi(text)
		newest = max(newest, change)
	}
	for _, text := range served {
		if text != strconv.Itoa(newest) {
			count++
		}
	}
	return count
}

func lastLine(text string) string { return text[strings.LastIndexByte(text, '\n')+1:] }

func (r *report) addKillers(killers []killer) {
	counts := make(map[string]int64)
	compared, differing := 0, 0
	for _, k := range killers {
		for name, count := range k.counts {
			counts[name] += count
		}
		compared, differing = compared+k.compared, differing+k.differing
		for _, text := range k.details {
			r.note("%s", text)
		}
	}
	t := r.table("count")
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.add(name, counts[name])
	}
	r.requireNone(fmt.Sprintf("edges that differ %v after an apply, of %d compared", agreeWithin, compared), differing)
	// One of three edges may be down. Fewer would mean that nothing was compared.
	if applies := r.Settings.Changes; compared <= applies {
		r.Faults = append(r.Faults, fmt.Sprintf("only %d edges were ready after %d applies", compared, applies))
	}
	r.note("each federation has 3 edges and 3 members of etcd with fsync; a killed process starts again within %v", maxDowntime)
	r.note("after exit code 0, the living and ready edges must serve that change; after any other, they must serve the same one")
}

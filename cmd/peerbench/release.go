package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

const (
	userHeader = "X-User"
	// loadUsers is the number of users that share a load with a fixed rate.
	loadUsers = 100000
	// costPercent is the share of users in the release of mode release-cost.
	costPercent = 10
)

// releaseSite is a site in which each service has a release of the same name. The edges read the
// documents from a file.
type releaseSite struct {
	*site
	instances [][]*process // by edge; all services share them
}

// startReleaseSite starts etcd, three edges and their instances. Each zone has a stable instance,
// and those in canaryZones also have a canary. It starts no release.
func (b *bench) startReleaseSite(ctx context.Context, g *group, services int, canaryZones []location, percents ...float64) (*releaseSite, error) {
	s := &releaseSite{site: &site{bench: b, group: g}, instances: make([][]*process, len(threeZones))}
	var names []string
	for n := range services {
		names = append(names, serviceName(n))
	}
	documents := map[string]any{"Names": names, "Stable": stableRelease, "Canary": canaryRelease, "Percents": percents}
	if err := g.render("documents.yaml", "grayfed-releases.yaml", documents); err != nil {
		return nil, err
	}
	clients, err := s.startEtcd(ctx, 1)
	if err != nil {
		return nil, err
	}
	if s.edges, err = b.startEdges(ctx, g, threeZones, edge{Etcd: clients}); err != nil {
		return nil, err
	}
	for n, e := range s.edges {
		for _, version := range releases {
			if version == canaryRelease && !slices.Contains(canaryZones, e.location) {
				continue
			}
			p, err := g.startServer(ctx, e.Zone+"-"+version, func(address string) server { return &origin{Address: address, Release: version} })
			if err != nil {
				return nil, err
			}
			s.instances[n] = append(s.instances[n], p)
			for _, name := range names {
				if err := e.register(ctx, name, p.name, p.address, version); err != nil {
					return nil, err
				}
			}
		}
	}
	return s, awaitAll(ctx, s.edges, func(e *edge) error { return e.knows(ctx, services*(len(s.edges)+len(canaryZones))) })
}

// command gives a release a command at one edge.
func (e *edge) command(ctx context.Context, release string, command rollout.Command) (*api.Release, error) {
	result, err := e.api.CommandRelease(ctx, release, command, api.ReleaseCommand{Author: "peerbench", Reason: "benchmark"})
	if err != nil {
		return nil, fmt.Errorf("%s release %s at %s: %w", command, release, e.name, err)
	}
	return result, nil
}

// advance gives the first edge a command, and waits until all edges report the percentage.
func advance(ctx context.Context, edges []*edge, release string, command rollout.Command, percent float64) error {
	if _, err := edges[0].command(ctx, release, command); err != nil {
		return err
	}
	return awaitPercent(ctx, edges, release, percent)
}

func awaitPercent(ctx context.Context, edges []*edge, release string, percent float64) error {
	return awaitAll(ctx, edges, func(e *edge) error {
		r, err := e.api.Release(ctx, release)
		if err == nil && r.Status.Percent != percent {
			err = fmt.Errorf("release %s is at %v%%, want %v%%: %s", release, r.Status.Percent, percent, r.Status.Summary)
		}
		return err
	})
}

func (s *releaseSite) restartEtcd(ctx context.Context) (err error) {
	m := s.members[0]
	if m.process, err = s.group.start(m.name, s.programs[peerGrayfed], m.args...); err != nil {
		return err
	}
	return m.awaitListener(ctx, m.client)
}

func userKey(user int) string { return "user-" + strconv.Itoa(user) }

func inCohort(c rollout.Cohort, user int) bool { return c.Contains(rollout.HashUser(userKey(user))) }

// ask sends a user's request to a service, and reports whether a canary answered. The versions in
// failing answer with status 500. Every other answer but 200 is an error.
func (c *client) ask(ctx context.Context, service string, user int, failing ...string) (canary bool, err error) {
	path := "/" + service + "/x?"
	for _, version := range failing {
		path += failQuery + version
	}
	c.header = http.Header{userHeader: {userKey(user)}}
	r, err := c.do(ctx, http.MethodGet, path, "")
	if err != nil {
		return false, err
	}
	version, want := r.header.Get("X-Origin"), http.StatusOK
	if slices.Contains(failing, version) {
		want = http.StatusInternalServerError
	}
	if r.status != want || version == "" {
		return false, fmt.Errorf("status %d from origin %q, want %d", r.status, version, want)
	}
	return version == canaryRelease, nil
}

// ending follows the answers for one release, from before its abort until the load ends. It is safe
// for concurrent use.
type ending struct {
	release string
	cohort  rollout.Cohort

	mu    sync.Mutex
	began time.Time // when the cause of the abort arose; zero before that
	edges [3]struct {
		lastCanary time.Time
		closed     time.Time // when a user of the cohort first got the baseline
	}
	wrong int // answers
	early int // answers of the baseline to the cohort before began
}

func newEndings(count int, percent float64) (list []*ending) {
	for n := range count {
		list = append(list, &ending{release: serviceName(n), cohort: rollout.NewCohort(serviceName(n), percent)})
	}
	return list
}

// request sends a user's request and counts the answer.
func (e *ending) request(ctx context.Context, c *client, edge, user int, failing ...string) error {
	sent := time.Now()
	canary, err := c.ask(ctx, e.release, user, failing...)
	if err == nil {
		e.count(edge, inCohort(e.cohort, user), canary, sent, time.Now())
	}
	return err
}

// count counts an answer. A canary's answer is wrong for a user outside the cohort, and for a
// request that was sent after the edge had already closed the release.
func (e *ending) count(edge int, member, canary bool, sent, done time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	at := &e.edges[edge]
	switch {
	case canary:
		if !member || !at.closed.IsZero() && sent.After(at.closed) {
			e.wrong++
		}
		if done.After(at.lastCanary) {
			at.lastCanary = done
		}
	case member && (e.began.IsZero() || done.Before(e.began)):
		e.early++
	case member && at.closed.IsZero():
		at.closed = done
	}
}

// begin starts the clock. It returns an error unless every edge has given a canary's answer within
// the given time, because the run would measure nothing otherwise.
func (e *ending) begin(within time.Duration) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	for n, at := range e.edges {
		if now.Sub(at.lastCanary) > within {
			return fmt.Errorf("release %s: no canary has answered at %s for %v", e.release, threeZones[n].Zone, within)
		}
	}
	e.began = now
	return nil
}

// quiet returns an error unless every edge has closed the release, and no canary has answered for
// the given time.
func (e *ending) quiet(length time.Duration) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for n, at := range e.edges {
		if at.closed.IsZero() || time.Since(at.lastCanary) < length {
			return fmt.Errorf("%s has not stopped release %s", threeZones[n].Zone, e.release)
		}
	}
	return nil
}

// addEndings adds the rows of finished runs and the counts that must be 0. It returns how long after
// its beginning each run had its last answer of a canary.
func (r *report) addEndings(t *table, list []*ending, unconfirmed int) (last []time.Duration) {
	var closed []time.Duration
	wrong, early := 0, 0
	for _, e := range list {
		var canary, baseline time.Duration
		for _, at := range e.edges {
			canary, baseline = max(canary, at.lastCanary.Sub(e.began)), max(baseline, at.closed.Sub(e.began))
		}
		last, closed = append(last, canary), append(closed, baseline)
		wrong, early = wrong+e.wrong, early+e.early
	}
	t.addSpread("last answer of a canary", last)
	t.addSpread("all edges give the cohort the baseline", closed)
	r.requireNone("answers of a wrong version: a canary", wrong)
	r.requireNone("answers of a wrong version: the baseline, too early", early)
	r.requireNone("aborts that an edge does not report as confirmed at the end", unconfirmed)
	return last
}

// countUnconfirmed waits until all edges report every release as aborted and confirmed in etcd. It
// returns how many reports of an edge still say otherwise after readyTimeout.
func (s *releaseSite) countUnconfirmed(ctx context.Context, releases int) (count int, err error) {
	for began := time.Now(); ; sleep(ctx, 200*time.Millisecond) {
		count = releases * len(s.edges)
		for _, e := range s.edges {
			list, err := e.api.Releases(ctx)
			if err != nil {
				return 0, errors.Join(err, e.alive())
			}
			for _, r := range list.Releases {
				if r.Status.Phase == rollout.Aborted && r.Status.Confirmed {
					count--
				}
			}
		}
		if count == 0 || time.Since(began) > readyTimeout {
			return count, nil
		}
	}
}

// releaseCost compares the cost of a request with and without a release in progress.
func (b *bench) releaseCost(ctx context.Context, r *report) error {
	const baseline = "no release"
	idle := setup{peer: peerGrayfed, routes: oneRoute, users: true}
	for n := range 1000 {
		idle.paths = append(idle.paths, pathPrefix+strconv.Itoa(1000+n))
	}
	running := idle
	running.started = true
	r.note("ratio: CPU relative to the same release before its start; no request has a tag; %d%% of %d users get the canary", costPercent, len(idle.paths))
	return b.measureRows(ctx, r, []row{{Name: baseline, Baseline: baseline, setup: idle}, {Name: "release in progress", Baseline: baseline, setup: running}})
}

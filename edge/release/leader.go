package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

// leaderOf returns the edge that runs checks and webhooks: the first by id, and if possible one that
// reaches etcd. For a moment two edges may both lead. The compare-and-swap still begins each step once.
func leaderOf(statuses map[string]status) (leader string) {
	for _, edge := range slices.Sorted(maps.Keys(statuses)) {
		if leader == "" || statuses[edge].ReachesEtcd && !statuses[leader].ReachesEtcd {
			leader = edge
		}
	}
	return leader
}

// leader runs one release for as long as its state and its document stay the same.
type leader struct {
	*Manager
	spec  *rollout.Spec
	state rollout.State
	run   *run
	stop  context.CancelFunc
}

// leaders are the releases that this edge leads. Only Manager.Run uses them.
type leaders map[string]*leader

func (all leaders) update(ctx context.Context, m *Manager, running *sync.WaitGroup) {
	v := m.view.Load()
	if len(v.states) == 0 || !m.isReady() {
		return
	}
	isLeader := leaderOf(m.statuses(v)) == m.self
	leads := func(name string) bool {
		return isLeader && v.states[name].Phase().InProgress() && v.specs[name] != nil && !v.states[name].Outdated(v.specs[name])
	}
	for name, l := range all {
		if !leads(name) || l.state.Generation != v.states[name].Generation || l.spec != v.specs[name] && !reflect.DeepEqual(l.spec, v.specs[name]) {
			l.stop()
			delete(all, name)
		}
	}
	for name, state := range v.states {
		m.mu.Lock()
		r := m.runs[name]
		m.mu.Unlock()
		if all[name] == nil && r != nil && leads(name) {
			leading, stop := context.WithCancel(ctx)
			l := &leader{Manager: m, spec: v.specs[name], state: state, run: r, stop: stop}
			all[name] = l
			running.Go(func() { l.lead(leading) })
		}
	}
}

// lead runs the checks, and begins the next step when nothing holds it back.
func (l *leader) lead(ctx context.Context) {
	l.mu.Lock()
	l.run.leaders++
	l.run.checks = checkResults{Generation: l.state.Run.Generation()}
	l.mu.Unlock()
	var tasks sync.WaitGroup
	for _, check := range l.spec.Analysis.Checks {
		if l.state.Percent(l.spec) > 0 {
			tasks.Go(func() { l.watch(ctx, check) })
		}
	}
	tasks.Go(func() {
		for len(l.spec.Analysis.Checks)+len(l.spec.Webhooks) > 0 && wait.Sleep(ctx, tick) {
			l.sendResults()
		}
	})
	hooks := l.webhooks()
	for !l.tryStep(ctx, hooks) && wait.Sleep(ctx, l.patience()) {
	}
	tasks.Wait()
	<-ctx.Done()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.run.leaders--
}

// patience returns the time between two looks at a release. An operator waits for the first step.
func (l *leader) patience() time.Duration {
	if l.state.Phase() == rollout.Waiting && l.opts.Now().Sub(l.state.Run.StepBegan) < time.Second {
		return tick / 20
	}
	return tick / 2
}

var errHeld = errors.New("the step cannot begin")

// tryStep reports whether it has begun the next step.
func (l *leader) tryStep(ctx context.Context, hooks []*call) bool {
	mayBegin := func(v *view) bool {
		return v.states[l.spec.Name].Generation == l.state.Generation && l.state.Hold(l.spec, l.facts(v, l.spec)).Reason == "" &&
			reflect.DeepEqual(v.specs[l.spec.Name], l.spec) && l.allAgree(v, l.spec.Name)
	}
	if !l.opts.Federation.ReachesEtcd() || !mayBegin(l.view.Load()) {
		return false
	}
	for _, hook := range hooks {
		if !l.call(ctx, hook) {
			return false
		}
	}
	return nil == l.update(ctx, l.spec.Name, false, func(v *view, s rollout.State) (rollout.State, error) {
		if !mayBegin(v) || ctx.Err() != nil { // a webhook may have taken minutes
			return s, errHeld
		}
		return s.Advance(l.spec.PercentAfter(s.Latest().Percent), v.baselines, l.cause(l.passed(v))), nil
	})
}

// passed returns the reason for the next step.
func (l *leader) passed(v *view) string {
	percent := l.state.Latest().Percent
	if percent == 0 {
		return "the release is ready"
	}
	var canary, baseline rollout.Counts
	for _, verdict := range l.facts(v, l.spec).Verdicts {
		canary.Requests, canary.Errors = canary.Requests+verdict.Canary.Requests, canary.Errors+verdict.Canary.Errors
		baseline.Requests, baseline.Errors = baseline.Requests+verdict.Baseline.Requests, baseline.Errors+verdict.Baseline.Errors
	}
	return fmt.Sprintf("no harm found at %s: %d errors in %d requests, baseline %d in %d", formatPercent(percent), canary.Errors, canary.Requests, baseline.Errors, baseline.Requests)
}

// setResult records the result of a check or a webhook, and logs it if it is new and no pass.
func (l *leader) setResult(ctx context.Context, result rollout.CheckResult) {
	result.Detail = shorten(oneLine(result.Detail))
	var before rollout.CheckOutcome
	l.mu.Lock()
	if c := &l.run.checks; ctx.Err() == nil && c.Generation == l.state.Run.Generation() {
		results := slices.Clone(c.Results)
		if i := slices.IndexFunc(results, func(r rollout.CheckResult) bool { return r.Name == result.Name }); i >= 0 {
			before, results[i] = results[i].Outcome, result
		} else {
			results = append(results, result)
		}
		slices.SortFunc(results, func(a, b rollout.CheckResult) int { return cmp.Compare(a.Name, b.Name) })
		c.Results = results
	}
	l.mu.Unlock()
	if ctx.Err() == nil && result.Outcome != rollout.CheckPass && result.Outcome != before {
		l.opts.Log.Warn("check or webhook has not passed, the release stays at its step", "release", l.spec.Name, "name", result.Name, "outcome", result.Outcome, "detail", result.Detail)
	}
}

func (l *leader) sendResults() {
	l.mu.Lock()
	results := l.run.checks
	l.mu.Unlock()
	l.send("", message{Release: l.spec.Name, Measured: l.run.measured, Checks: &results})
}

// secret returns the current value of a secret that the document names.
func (l *leader) secret(name string) string {
	return l.view.Load().documents.ReleaseSecret(l.spec.Name, name)
}

package release

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
)

// run is the measurements of a release since its subsets were last set. Manager.mu guards its fields
// from reports on. It stays after the release has ended, so that the status shows why.
type run struct {
	measured time.Time // see rollout.Run
	id       uint64    // of the meters
	meters   map[string]*rollout.Meter

	reports  rollout.Reports
	sentAt   map[string]time.Time // by service
	percent  float64              // of the last flush
	flushed  time.Time
	verdicts []rollout.Verdict
	judged   float64 // the percentage of verdicts
	checks   checkResults
	leaders  int // goroutines of this edge that write checks
}

const (
	// maxReports bounds the reports of a run, whose edges may restart any number of times.
	maxReports = 10_000
	// repeatReport is how often a report without new requests is sent again, in case it was lost.
	repeatReport = 5 * time.Second
)

// updateRuns gives each release in progress its meters, if the edge has its document. The caller holds mu.
func (m *Manager) updateRuns(v *view) {
	maps.DeleteFunc(m.runs, func(name string, r *run) bool { return !v.states[name].Run.Measured.Equal(r.measured) })
	for name, s := range v.states {
		if spec := v.specs[name]; s.Phase().InProgress() && m.runs[name] == nil && spec != nil && !s.Outdated(spec) {
			r := &run{measured: s.Run.Measured, id: rand.Uint64N(1 << 32), meters: make(map[string]*rollout.Meter), reports: make(rollout.Reports), sentAt: make(map[string]time.Time)}
			for service := range s.Run.Services {
				r.meters[service] = new(rollout.Meter)
			}
			m.runs[name] = r
		}
	}
}

// analyse shares this edge's counts, judges each release by those of all edges, and aborts it if it
// hurts. Each edge does that by itself, so an abort needs neither etcd nor a leader.
func (m *Manager) analyse() {
	v := m.view.Load()
	for name, state := range v.states {
		spec := v.specs[name]
		if spec == nil || state.Percent(spec) == 0 {
			continue
		}
		messages, verdicts := m.judge(spec, state)
		for _, message := range messages {
			m.send("", message)
		}
		for _, verdict := range verdicts {
			if verdict.Harmful() {
				m.abort(state.Aborted(spec, m.cause(fmt.Sprintf("at %s, %s", formatPercent(state.Percent(spec)), verdict.Finding)), rollout.RevokeNone))
				break
			}
		}
	}
}

// judge flushes a release's meters. It returns the reports to send, and the verdicts.
func (m *Manager) judge(spec *rollout.Spec, state rollout.State) (messages []message, _ []rollout.Verdict) {
	percent, age := state.Percent(spec), m.opts.Now().Sub(state.Run.Measured)
	m.mu.Lock()
	r := m.runs[spec.Name]
	if r == nil || !r.measured.Equal(state.Run.Measured) || percent == r.percent && time.Since(r.flushed) < tick/2 {
		m.mu.Unlock()
		return nil, nil
	}
	for service, meter := range r.meters {
		if r.percent != 0 && r.percent != percent {
			meter.Flush(r.percent, age) // these requests belong to the step before
		}
		report := meter.Flush(percent, age)
		report.Reporter, report.Zone = rollout.Reporter{Service: service, Edge: m.self, Meter: r.id}, m.opts.Bootstrap.Zone
		last := r.reports[report.Reporter]
		if report.Canary != last.Canary || report.Baseline != last.Baseline || time.Since(r.sentAt[service]) >= repeatReport {
			r.reports.Merge(report)
			r.sentAt[service] = time.Now()
			messages = append(messages, message{Release: spec.Name, Measured: r.measured, Report: &report})
		}
	}
	r.percent, r.flushed = percent, time.Now()
	reports := maps.Clone(r.reports)
	m.mu.Unlock()

	verdicts := rollout.Judge(spec, reports, percent)
	m.mu.Lock()
	defer m.mu.Unlock()
	r.verdicts, r.judged = verdicts, percent
	return messages, verdicts
}

// facts returns what the edge knows about a release. Its counts are those of the current step.
func (m *Manager) facts(v *view, spec *rollout.Spec) rollout.Facts {
	state := v.states[spec.Name]
	f := rollout.Facts{Now: m.opts.Now(), Missing: m.missing(v, spec)}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.runs[spec.Name]; r != nil && !state.Outdated(spec) {
		if f.Verdicts = r.verdicts; state.Phase().InProgress() && r.judged != state.Latest().Percent {
			f.Verdicts = rollout.Judge(spec, r.reports, state.Latest().Percent)
		} else if state.Phase() == rollout.Aborted && r.judged != 0 { // with the reports that came with the abort
			f.Verdicts = rollout.Judge(spec, r.reports, r.judged)
		}
		if r.checks.Generation == state.Run.Generation() {
			f.Checks = r.checks.Results
		}
	}
	return f
}

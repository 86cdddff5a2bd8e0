package release

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

// routed is what the gateway was last told.
type routed struct {
	view       *view
	states     federation.ReleaseStates
	hasCohorts bool
	// These are the revision and the time of the last Assigner.SetAddresses.
	revision    int64
	addressesAt time.Time
}

// InstancesChanged notifies the manager that a release may have become ready, or lost that.
func (m *Manager) InstancesChanged() {
	if slices.ContainsFunc(m.view.Load().documents.Specs, func(s *rollout.Spec) bool { return s.Ready != nil }) {
		wait.Wake(m.wakeRouting)
	}
}

// Refresh makes the gateway route by the current documents, states and instances.
func (m *Manager) Refresh() {
	m.routingMu.Lock()
	defer m.routingMu.Unlock()
	v, before := m.view.Load(), m.routed
	states := federation.ReleaseStates{Closed: make(map[string]federation.Closure), Promotions: v.baselines.Unsettled()}
	specs := v.documents.Specs
	if v.next != nil {
		specs = slices.Concat(specs, v.next.Specs)
	}
	for _, spec := range specs {
		ready := spec.Ready == nil || len(m.missing(v, spec)) == 0
		if closure := v.states[spec.Name].Closed(spec, ready); closure > states.Closed[spec.Name] {
			states.Closed[spec.Name] = closure
		}
	}
	m.routed.view, m.routed.states = v, states
	// Plans come first. When a release completes, its users must find it as the baseline.
	if before.view == nil || !sameLanes(before.view.documents, v.documents) || !reflect.DeepEqual(before.states, states) {
		m.opts.Route(states, withBaselines(v.documents.Services, states), v.documents.Releases)
	}
	if before.view != v {
		cohorts := m.cohorts(v)
		m.opts.Lanes.SetReleases(cohorts)
		m.routed.hasCohorts = cohorts != nil
	}
	if snap := m.opts.Catalog.Snapshot(); m.routed.hasCohorts && snap.Revision != before.revision && (before.revision == 0 || time.Since(before.addressesAt) >= tick) {
		m.opts.Lanes.SetAddresses(snap)
		m.routed.revision, m.routed.addressesAt = snap.Revision, time.Now()
	}
}

func sameLanes(a, b *config.Documents) bool {
	return slices.Equal(a.Services, b.Services) && slices.Equal(a.Releases, b.Releases)
}

func (m *Manager) missing(v *view, spec *rollout.Spec) []rollout.Shortfall {
	return spec.Missing(m.opts.Catalog.Snapshot(), v.baselines.Of)
}

// cohorts returns the releases that users get without a tag.
func (m *Manager) cohorts(v *view) (releases []lane.Release) {
	next := v.specs
	if v.next != nil {
		next = specsOf(v.next)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, spec := range v.documents.Specs {
		state, r := v.states[spec.Name], m.runs[spec.Name]
		if percent := state.Percent(spec); percent > 0 && r != nil && next[spec.Name] != nil && state.Percent(next[spec.Name]) > 0 {
			releases = append(releases, lane.Release{Spec: spec, Percent: percent, Meters: r.meters})
		}
	}
	return releases
}

// Services returns the declared services, with the baselines that complete releases have given them.
func (m *Manager) Services(docs *config.Documents) []*federation.Service {
	return withBaselines(docs.Services, federation.ReleaseStates{Promotions: m.view.Load().baselines.Unsettled()})
}

func withBaselines(declared []*federation.Service, states federation.ReleaseStates) []*federation.Service {
	services := slices.Clone(declared)
	for i, s := range declared {
		if baseline := states.Baseline(s); baseline != s.Baseline {
			services[i] = new(*s)
			services[i].Baseline = baseline
		}
	}
	return services
}

// watchCallers keeps the addresses of instances up to date while a release has a cohort, and logs the
// services that drop tags, each at most once a minute.
func (m *Manager) watchCallers(ctx context.Context) {
	type logged struct {
		lost uint64
		at   time.Time
	}
	known := make(map[string]logged)
	for wait.Sleep(ctx, time.Second) {
		m.Refresh()
		for _, loss := range m.opts.Lanes.Losses() {
			if last := known[loss.Service]; loss.Lost > last.lost && time.Since(last.at) >= time.Minute {
				known[loss.Service] = logged{loss.Lost, time.Now()}
				m.opts.Log.Warn("service drops release tags, so its calls leave their lane; it must pass on x-release-tag or baggage",
					"service", loss.Service, "calls", loss.Lost-last.lost)
			}
		}
	}
}

package forward

import (
	"reflect"
	"time"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// abortGrace is how long tunnels and streams continue after their release was aborted. A gRPC response
// that is being written counts as a stream, and must not be cut.
const abortGrace = time.Second

// SetReleaseStates applies what the states of releases mean for routing. The caller must not modify
// states afterwards.
func (f *Forwarder) SetReleaseStates(states federation.ReleaseStates) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.states
	f.states = states
	changed := make(map[string]bool)
	for _, r := range f.config.Releases {
		if before.Closed[r.Name] != states.Closed[r.Name] {
			for service := range r.Services {
				changed[service] = true
			}
		}
	}
	for name, s := range *f.services.Load() {
		if changed[name] || !reflect.DeepEqual(before.Promotions[name], states.Promotions[name]) {
			f.plan(s)
		}
	}
	for name, closure := range states.Closed {
		if closure == federation.ReleaseAborted && before.Closed[name] != closure {
			f.draining.releases[name] = f.opts.Now()
		}
	}
}

// leaveAbortedRelease repeats the release decision before a retry, if the release was aborted meanwhile.
func (r *Request) leaveAbortedRelease() {
	s := &r.search
	if !s.decision.Canary {
		return
	}
	if service := r.f.service(r.Route.Service); service != nil {
		if plan := service.current.Load(); plan != s.plan && plan.Decide(r.Tag).Reason == route.ReasonReleaseAborted {
			r.reloadPlan()
		}
	}
}

// FellBack reports whether the baseline has answered in place of a release.
func (r *Request) FellBack() bool { return r.search.decision.Canary && isBaseline(r.at.rung) }

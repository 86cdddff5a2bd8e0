package forward

import (
	"reflect"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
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
// A complete release is the baseline, so its abort shows as another baseline.
func (r *Request) leaveAbortedRelease() {
	s, service := &r.search, r.f.service(r.Route.Service)
	if service == nil || service.current.Load() == s.plan {
		return
	}
	now := service.current.Load().Decide(r.Tag)
	if s.decision.Canary && now.Reason == route.ReasonReleaseAborted || !s.decision.Canary && !now.Canary && now.Lane.SelectorHash != s.decision.Lane.SelectorHash {
		r.reloadPlan()
	}
}

// abortedSubset is the instances of one service that an aborted release selects.
type abortedSubset struct {
	release, service string
	selector         federation.Selector
	baseline         *federation.Selector
}

// abortedSubsets returns those of an aborted release. The caller holds mu.
func (f *Forwarder) abortedSubsets(name string) (subsets []abortedSubset) {
	for _, r := range f.config.Releases {
		if r.Name != name {
			continue
		}
		for service, selector := range r.Services {
			subsets = append(subsets, abortedSubset{name, service, selector, f.states.Baseline(f.declared[service])})
		}
	}
	return subsets
}

// serves reports whether a stream has reached the subset by the release, or while that was the baseline.
func (a abortedSubset) serves(r *Request) bool {
	i := r.Instance()
	if r.Route.Service != a.service || r.From != "" { // the sending edge ends its own streams
		return false
	}
	return r.Release() == a.release && !r.fellBack() || r.Release() == "" && i != nil && a.selector.Matches(i) && a.baseline != nil && !a.baseline.Matches(i)
}

// fellBack reports whether the baseline has answered in place of a release.
func (r *Request) fellBack() bool { return r.search.decision.Canary && isBaseline(r.at.rung) }

// VersionOutcome is what a request says about the version that it was sent to.
type VersionOutcome uint8

// The outcomes.
const (
	VersionUnknown   VersionOutcome = iota // a client, a zone or a drain has caused the result
	VersionAnswered                        // the status says the rest
	VersionFailed                          // an endpoint broke the connection or did not answer, even if a retry hid that
	VersionAbandoned                       // the client left while it waited for the response header
)

// VersionOutcome judges a request with [Input.Timed]. reason is the result of Send.
func (r *Request) VersionOutcome(reason Reason) VersionOutcome {
	switch f := r.Failure; {
	case r.hidFailure:
		return VersionFailed
	case r.fellBack(), f != nil && r.isExcused():
		return VersionUnknown
	case reason == ClientGone && r.Latency > 0:
		return VersionAbandoned
	case reason == ClientGone, reason != OK && f != nil && f.Fault == exchange.FaultClient:
		return VersionUnknown
	case reason == OK && f != nil && f.Fault == exchange.FaultUpstream && !f.Timeout: // a stream may be silent
		return VersionFailed
	}
	return VersionAnswered
}

// isExcused reports whether the endpoint of the last attempt is leaving, or has gone silent with its zone.
func (r *Request) isExcused() bool {
	if r.at.endpoint == nil {
		return false
	}
	e := runtimeOf(r.at.endpoint)
	return e.draining.Load() || e.zone.Load().dead.Load() || e.silentAt.Load() >= r.x.Start.Add(-silenceMemory).UnixNano()
}

// silenceMemory is how long before a request a connection may have timed out to excuse it.
const silenceMemory = time.Second

// IsOpenEnded reports whether the response is a tunnel or an event stream, which has no status at its end.
func (r *Request) IsOpenEnded() bool { return !r.GRPC && r.streamEndpoint.Load() != nil }

package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Promotion records that a complete release has replaced the baseline of a service.
type Promotion struct {
	federation.Promotion
	Service string    `json:"service"`
	Release string    `json:"release"`
	Started time.Time `json:"started"` // of the run
	Time    time.Time `json:"time"`
	// Settled is set once the Service document has moved on. From then on the document decides.
	Settled bool `json:"settled,omitempty"`
}

// maxReplaced is how many older baselines a promotion remembers.
const maxReplaced = 8

// Promotions returns the promotions of the release that no abort has taken back.
func (s State) Promotions() []Promotion {
	return slices.DeleteFunc(slices.Clone(s.Run.Promotions), s.isRevoked)
}

func (s State) isRevoked(p Promotion) bool {
	// Forged times can fill s.Revoked, but an operator can always replace s.Abort.
	return slices.ContainsFunc(s.Revoked, p.Started.Equal) || s.Abort != nil && slices.ContainsFunc(s.Abort.Revoked, p.Started.Equal) ||
		s.aborted() && p.Started.Equal(s.Run.Started) && p.Started.After(s.Abort.Knew)
}

// latestOfEachService keeps the last two promotions of each service, so that the last can be revoked.
func latestOfEachService(all []Promotion) (latest []Promotion) {
	kept := make(map[string]int)
	for _, p := range slices.Backward(all) {
		if kept[p.Service]++; kept[p.Service] <= 2 {
			latest = append(latest, p)
		}
	}
	slices.Reverse(latest)
	return latest
}

// Baselines says which subset is the baseline of each service.
type Baselines struct {
	declared   map[string]federation.Selector
	promotions map[string][]Promotion // by service, the newest first
}

// NewBaselines combines the Service documents with the promotions of all releases.
func NewBaselines(services []*federation.Service, states map[string]State) Baselines {
	b := Baselines{declared: make(map[string]federation.Selector), promotions: make(map[string][]Promotion)}
	for _, s := range services {
		if s.Baseline != nil {
			b.declared[s.Name] = *s.Baseline
		}
	}
	for _, s := range states {
		for _, p := range s.Promotions() {
			b.promotions[p.Service] = append(b.promotions[p.Service], p)
		}
	}
	for _, list := range b.promotions {
		slices.SortFunc(list, func(x, y Promotion) int { return cmp.Or(y.Time.Compare(x.Time), cmp.Compare(x.Release, y.Release)) })
	}
	return b
}

// Unsettled returns the promotions that can override documents, by service, the newest first.
func (b Baselines) Unsettled() map[string][]federation.Promotion {
	unsettled := make(map[string][]federation.Promotion)
	for service, list := range b.promotions {
		for _, p := range list {
			if !p.Settled {
				unsettled[service] = append(unsettled[service], p.Promotion)
			}
		}
	}
	return unsettled
}

// Override returns the promotion that overrides a service's document, or nil.
func (b Baselines) Override(service string) *Promotion {
	declared, ok := b.declared[service]
	for _, p := range b.promotions[service] {
		if ok && !p.Settled && p.Overrides(declared) {
			return &p
		}
	}
	return nil
}

// Declared returns the baseline that a service's document names.
func (b Baselines) Declared(service string) federation.Selector { return b.declared[service] }

// Of returns the subset that requests without a release get.
func (b Baselines) Of(service string) federation.Selector {
	if p := b.Override(service); p != nil {
		return p.Baseline
	}
	return b.declared[service]
}

// Regression returns the promotion that next would undo for a service, or nil.
func (b Baselines) Regression(service string, next Baselines) *Promotion {
	_, isDeclared := next.declared[service]
	if to := next.Of(service); isDeclared && !to.Equal(b.Of(service)) {
		for _, p := range b.promotions[service] {
			if p.Overrides(to) && !p.Baseline.Equal(to) {
				return &p
			}
		}
	}
	return nil
}

// promote returns the promotions of a run that completes.
func (b Baselines) promote(s State, now time.Time) (promotions []Promotion) {
	for _, service := range slices.Sorted(maps.Keys(s.Run.Services)) {
		p := Promotion{Service: service, Release: s.Release, Started: s.Run.Started, Time: now}
		p.Baseline = s.Run.Services[service]
		older := []federation.Selector{b.declared[service]}
		for _, earlier := range b.promotions[service] {
			p.Time = later(p.Time, earlier.Time.Add(1))
			if !earlier.Settled {
				older = slices.Concat(older, []federation.Selector{earlier.Baseline}, earlier.Replaces)
			}
		}
		for _, selector := range older {
			if !p.Overrides(selector) && len(p.Replaces) < maxReplaced {
				p.Replaces = append(p.Replaces, selector)
			}
		}
		promotions = append(promotions, p)
	}
	return promotions
}

// Settle ends the promotions whose Service documents have moved on, and reports whether there were any.
func (s State) Settle(b Baselines, by Cause) (State, bool) {
	promotions, reason := slices.Clone(s.Run.Promotions), ""
	for i, p := range promotions {
		declared, ok := b.declared[p.Service]
		if !p.Settled && !s.isRevoked(p) && (!ok || b.isSettled(p, declared)) {
			promotions[i].Settled, reason = true, "the document of service "+p.Service+" decides its baseline again"
		}
	}
	if reason == "" {
		return s, false
	}
	s.Run.Promotions = promotions
	return s.with("settle", s.Phase(), s.Latest().Percent, by, reason), true
}

// isSettled reports whether a service's baseline is the declared one, and stays so without p.
func (b Baselines) isSettled(p Promotion, declared federation.Selector) bool {
	hidesEarlier := slices.ContainsFunc(b.promotions[p.Service], func(earlier Promotion) bool {
		return !earlier.Settled && earlier.Time.Before(p.Time) && earlier.Overrides(declared)
	})
	return b.Of(p.Service).Equal(declared) && !hidesEarlier
}

package federation

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Selector selects the instances of a service that have its version and all its tags. The zero
// Selector matches every instance.
type Selector struct {
	Version string            `json:"version,omitempty" yaml:"version"`
	Tags    map[string]string `json:"tags,omitempty" yaml:"tags"`
}

// Matches reports whether the instance is in the subset.
func (s Selector) Matches(i *Instance) bool {
	if s.Version != "" && s.Version != i.Version {
		return false
	}
	for name, want := range s.Tags {
		if got, ok := i.Tags[name]; !ok || got != want {
			return false
		}
	}
	return true
}

// Equal reports whether two selectors have the same version and tags.
func (s Selector) Equal(other Selector) bool {
	return s.Version == other.Version && maps.Equal(s.Tags, other.Tags)
}

// String returns the selector as "version=v2,track=canary", "all" for the zero Selector.
func (s Selector) String() string {
	var words []string
	if s.Version != "" {
		words = append(words, "version="+s.Version)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Tags)) {
		words = append(words, name+"="+s.Tags[name])
	}
	return cmp.Or(strings.Join(words, ","), "all")
}

// Fallback decides what a tagged request gets if no canary is usable.
type Fallback string

// The fallbacks.
const (
	// Strict ends the ladder after the canaries: 503 with the reason.
	Strict Fallback = "strict"
	// Permissive continues with the baseline.
	Permissive Fallback = "permissive"
)

// Release selects one subset in each service that it covers.
type Release struct {
	// Name is the release tag: the value of x-release-tag.
	Name string `json:"name"`
	// Services maps each covered service to the selector of its canaries.
	Services map[string]Selector `json:"services"`
	Fallback Fallback            `json:"fallback"`
	// Paused sends tagged requests to the baseline, with the reason release-paused.
	Paused bool `json:"paused,omitempty"`
	// Access says who may use the tag. If it is nil, everybody may.
	Access *Access `json:"access,omitzero"`
	// Owner is the release's workspace, if it has one. Signed tags are bound to it.
	Owner string `json:"-"`
}

// Access says who may use a release's tag. Any one of Claims, Networks and Signed admits a request.
type Access struct {
	// Claims admits an identity that has one of the listed values in each of these claims.
	Claims map[string][]string `json:"claims,omitempty"`
	// ClaimsFrom lists the workspaces, in addition to the owner, whose routes may vouch for claims.
	ClaimsFrom []string       `json:"claims_from,omitempty"`
	Networks   []netip.Prefix `json:"networks,omitempty"`
	// Signed admits a tag that was signed for a tester.
	Signed bool `json:"signed,omitempty"`
	// PlainTag keeps the edge's signature out of x-release-tag, so only baggage carries it.
	PlainTag bool `json:"plain_tag,omitempty"`
}

// Closure is why tags do not reach a release.
type Closure uint8

// The closures.
const (
	ReleaseOpen Closure = iota
	// ReleaseNotReady: instances that the document requires are missing.
	ReleaseNotReady
	// ReleaseChanged: the document selects other instances than the release in progress.
	ReleaseChanged
	// ReleaseAborted: the release was taken back.
	ReleaseAborted
)

// Promotion makes the subset of a complete release the baseline of a service, for as long as the
// service's document names an older one.
type Promotion struct {
	Baseline Selector   `json:"baseline"`
	Replaces []Selector `json:"replaces"`
}

// Overrides reports whether the promotion replaces a declared baseline.
func (p Promotion) Overrides(declared Selector) bool {
	return slices.ContainsFunc(p.Replaces, declared.Equal)
}

// ReleaseStates is what the states of releases mean for routing. It is immutable.
type ReleaseStates struct {
	Closed     map[string]Closure     // by release
	Promotions map[string][]Promotion // by service, the newest first
}

// Baseline returns the selector of a service's baseline, or nil if it has none.
func (r ReleaseStates) Baseline(s *Service) *Selector {
	if s == nil || s.Baseline == nil {
		return nil
	}
	for _, p := range r.Promotions[s.Name] {
		if p.Overrides(*s.Baseline) {
			return &p.Baseline
		}
	}
	return s.Baseline
}

// Service is the operator's configuration of a service.
type Service struct {
	Name string `json:"name"`
	// Baseline selects the instances for untagged requests. If it is nil and no release covers
	// the service, every instance belongs to the baseline.
	Baseline *Selector `json:"baseline,omitempty"`
	// ZoneCapacity is the total weight that counts as full capacity, by zone. It defaults to
	// the highest working weight of the last ten minutes, minus instances that left
	// gracefully.
	ZoneCapacity map[string]int `json:"zoneCapacity,omitempty"`
	// HealthPath is the path of HTTP probes. Defaults to "/healthz".
	HealthPath string `json:"healthPath,omitempty"`
	// Probe is how instances are probed: http; grpc, by grpc.health.v1.Health; or
	// tcp, which only connects. If it is empty, the instance's protocol decides.
	Probe string `json:"probe,omitempty"`
}

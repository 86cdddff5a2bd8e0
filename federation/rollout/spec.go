// Package rollout decides about gradual releases: which users get a release, whether it hurts,
// and what its next state is. It does no I/O and reads no clock, so all edges decide alike.
//
// A [Spec] is a release's document, and a [State] is how far the release has come. A [Meter]
// counts requests at one edge, [Judge] combines the reports of all edges, and [State.Hold] says
// whether the next step may begin.
package rollout

import (
	"encoding/json"
	"maps"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/grayfed/grayfed/federation"
)

// Spec is a Release document. It is immutable. Edges compare its JSON, so a new field needs the option
// omitzero, or no release steps while edges are being upgraded.
type Spec struct {
	*federation.Release
	Workspace string
	// Ready is nil if the document has no condition. Tags then route at once.
	Ready *Ready
	Users Users
	// Steps have growing percentages. Without steps, only tags reach the release.
	Steps    []Step
	Analysis Analysis
	Webhooks []Webhook
}

// Step is one stage of a release.
type Step struct {
	// Percent is the share of users, from 0.01 to 100. Reaching 100 completes the release.
	Percent float64 `json:"percent"`
	// For is the least time that the step lasts. With 0 it lasts until it is promoted.
	For federation.Duration `json:"for,omitempty"`
}

// Users says who is in a release's cohort.
type Users struct {
	// StickyBy identifies a user by the first key that a request has.
	StickyBy []UserKey
	// Always and Never override the percentage. Never wins.
	Always, Never Match
	// CookieMaxAge, unless it is 0, gives visitors without any key a [VisitorCookie] that lasts this long.
	CookieMaxAge time.Duration
}

// VisitorCookie identifies a visitor for all releases. It is set on all routes, so no document may choose its name.
const VisitorCookie = "grayfed-user"

// UserKey is a part of a request that identifies a user. One field is set.
type UserKey struct {
	Header, Cookie, Query string
	ClientIP              bool
	Claim                 string `json:",omitzero"`
}

// Match selects the requests that have any of its values.
type Match []Value

// Value is a condition: the request has exactly this value for the key.
type Value struct {
	Key   UserKey
	Equal string
}

// Analysis says when a release hurts, and when a step has passed.
type Analysis struct {
	// TolerateErrors and TolerateSlow are how many times the baseline's rate the canaries may have.
	TolerateErrors, TolerateSlow float64
	// SlowOver is the time until the response header from which an answer is slow.
	SlowOver time.Duration
	// MinRequests is how many requests without an error each side of each service needs in a step.
	MinRequests int
	Checks      []Check
}

// DefaultAnalysis returns the analysis of a document that configures none. If 100 requests have no
// error, the error rate is below 3% with 95% confidence.
func DefaultAnalysis() Analysis {
	return Analysis{TolerateErrors: 1.25, TolerateSlow: 1.25, SlowOver: time.Second, MinRequests: 100}
}

// Check is a PromQL query whose values must stay within bounds.
type Check struct {
	Name, URL, Query  string
	Min, Max          *float64 // nil if there is no bound
	Interval, Timeout time.Duration
	// Failures is the number of consecutive failed results that abort the release.
	Failures int
	// OnEmpty is the outcome of an answer without a value: [CheckHold], [CheckPass] or [CheckFail].
	OnEmpty CheckOutcome
	// TokenSecret names the secret with a bearer token, or is empty.
	TokenSecret string
}

// CheckOutcome is what a check or a webhook means for the release.
type CheckOutcome string

// The outcomes. Only a pass lets the next step begin, and only failures abort.
const (
	CheckPass CheckOutcome = "pass"
	CheckHold CheckOutcome = "hold"
	CheckFail CheckOutcome = "fail"
)

// CheckResult is the latest result of a check or a webhook.
type CheckResult struct {
	Name    string       `json:"name"`
	Outcome CheckOutcome `json:"outcome"`
	Detail  string       `json:"detail"`
}

// Webhook is a URL that must agree before a release continues.
type Webhook struct {
	Name, URL string
	When      []WebhookEvent
	Timeout   time.Duration
	// Secret names the secret that signs the requests.
	Secret string
}

// WebhookEvent is the moment at which a webhook is called.
type WebhookEvent string

// The moments.
const (
	BeforeStep WebhookEvent = "before_step"
	AfterStep  WebhookEvent = "after_step"
)

// StepAt returns the number, from 1, of the step that a percentage belongs to. It is 0 before the
// first step. If the steps were edited during the release, it is the last one that is not higher,
// or else the first.
func (s *Spec) StepAt(percent float64) int {
	if percent == 0 || len(s.Steps) == 0 {
		return 0
	}
	number := 1
	for number < len(s.Steps) && s.Steps[number].Percent <= percent {
		number++
	}
	return number
}

// PercentAfter returns the next higher percentage. After the last step it is 100.
func (s *Spec) PercentAfter(percent float64) float64 {
	for _, step := range s.Steps {
		if step.Percent > percent {
			return step.Percent
		}
	}
	return 100
}

// SameSubsets reports whether two releases select the same instances of the same services.
func SameSubsets(a, b map[string]federation.Selector) bool {
	return maps.EqualFunc(a, b, federation.Selector.Equal)
}

func hashSubsets(subsets map[string]federation.Selector) uint64 {
	data, _ := json.Marshal(subsets) // it sorts the keys, and never fails here
	return xxhash.Sum64(data)
}

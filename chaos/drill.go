// Package chaos runs drills. A drill checks that a federation is in its steady state,
// sends load, injects faults on a timeline, always reverts them, and judges what the
// clients saw.
package chaos

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/chaos/report"
)

// Via is how the requests of a stream find their edge.
type Via string

// Values of Via.
const (
	// ViaEdges sends requests directly to the edges' data listeners.
	ViaEdges Via = "edges"
	// ViaDNS asks the federation's DNS servers, as clients do.
	ViaDNS Via = "dns"
)

// Defaults of a drill.
const (
	defaultTimeout   = 3 * time.Second
	defaultReconnect = 1000
	defaultSteadyFor = 2 * time.Second
	defaultSlow      = 200 * time.Millisecond
)

// Drill is the content of a drill file.
type Drill struct {
	Name string `yaml:"name"`
	// About describes in one sentence the fault and what the drill proves.
	About  string `yaml:"about"`
	Load   Load   `yaml:"load"`
	Steady Steady `yaml:"steady"`
	// Faults is the timeline.
	Faults []Step `yaml:"faults"`
	SLO    SLO    `yaml:"slo"`
	// NeedsDNS rejects targets without DNS. Other drills skip their DNS checks there.
	NeedsDNS bool `yaml:"needs_dns"`
	// Budget is the error budget in percent of all planned requests, above 0 and at most
	// 100. If more fail or reach a wrong version, the drill stops and reverts its faults.
	// Requests to a dead edge do not count.
	Budget float64 `yaml:"budget_percent"`
}

// Load is open-loop traffic: slow responses do not delay later requests.
type Load struct {
	// Rate is requests/s over all streams, 1 to 20,000.
	Rate int `yaml:"rate"`
	// Duration is 1 s to 1 h. A run sends at most 10 million requests.
	Duration time.Duration `yaml:"duration"`
	// Timeout limits one request, 100 ms to 60 s. Defaults to 3 s.
	Timeout time.Duration `yaml:"timeout"`
	// Reconnect is the number of requests per connection, at least 1. Defaults to 1,000.
	Reconnect int `yaml:"reconnect_after"`
	// Streams share the rate.
	Streams []Stream `yaml:"streams"`
	Mix     Mix      `yaml:"mix"`
	// Users is the number of users, up to 1,000,000. Each untagged request names a random one in
	// the header x-user. A drill that starts a release needs users.
	Users int `yaml:"users"`
}

// Stream is a part of the load with its own way of choosing an edge.
type Stream struct {
	Via Via `yaml:"via"`
	// Share is relative to the other streams', 1 to 1,000.
	Share int `yaml:"share"`
	// Edges holds each zone's share of a stream via edges. Defaults to equal shares.
	Edges map[string]int `yaml:"edges"`
	// TLS sends the requests to the edges' TLS listeners.
	TLS bool `yaml:"tls"`
}

// Mix is the composition of the load. Its first three fields are relative weights.
type Mix struct {
	Untagged   int `yaml:"untagged"`   // to be answered by the baseline, unless a release has the user
	Permissive int `yaml:"permissive"` // with the tag of a release that may fall back to it
	Strict     int `yaml:"strict"`     // with the tag of one that must not
	// Posts is the percentage of POSTs, which are not idempotent. The rest are GETs.
	Posts int `yaml:"posts_percent"`
}

// Steady defines the steady state: how the target behaves without faults.
type Steady struct {
	// For is how long the steady state must hold. Defaults to 2 s.
	For time.Duration `yaml:"for"`
	// Slow is the latency above which a request counts as affected by a fault. In the steady
	// state at most 1% of the requests may be slower. Defaults to 200 ms.
	Slow time.Duration `yaml:"slow"`
}

// Step is a group of faults that are injected together.
type Step struct {
	// At is the time since the start of the load, and For is how long the faults last.
	// Without For they are reverted when the load ends.
	At  time.Duration `yaml:"at"`
	For time.Duration `yaml:"for"`
	// Loses lists the zones whose edge cannot serve clients during the step. Requests to
	// these dead edges are counted separately.
	Loses []string `yaml:"loses"`
	// Do lists the faults. They are injected and also reverted in this order, so put network
	// faults before the processes that need the network.
	Do []fault.Spec `yaml:"do"`
}

func (s *Step) onlyStartsRelease() bool {
	return len(s.Do) == 1 && s.Do[0].Kind == fault.KindRelease && len(s.Loses) == 0
}

// SLO holds a drill's objectives. Omitted ones are not judged. In addition, every drill
// fails on an answer by a wrong version, or if DNS returns a standby prematurely.
type SLO struct {
	// LostIdempotent is the percentage of idempotent requests to surviving edges that may
	// fail.
	LostIdempotent *float64 `yaml:"lost_idempotent_percent"`
	// Lost is the percentage of all requests to surviving edges that may fail.
	Lost *float64 `yaml:"lost_percent"`
	// Fallbacks is how many permissive requests the baseline may answer. If it is set, the
	// steady state allows none.
	Fallbacks *int `yaml:"fallbacks"`
	// InBand is how long a fault may affect requests to surviving edges.
	InBand time.Duration `yaml:"in_band"`
	// DNS is how long a fault may affect clients that use DNS.
	DNS time.Duration `yaml:"dns"`
	// P99 limits the latency of requests to surviving edges, over the whole load.
	P99 time.Duration `yaml:"p99"`
	// P99Untagged is like P99 for untagged requests only.
	P99Untagged time.Duration `yaml:"p99_untagged"`
	// Detected requires an edge to report the first fault.
	Detected Detected `yaml:"detected"`
	// Release is required if the drill starts a release, and not allowed otherwise.
	Release *ReleaseSLO `yaml:"release"`
}

// ReleaseSLO holds the objectives for the release that a drill starts. Percentages are of the users
// who sent a request.
type ReleaseSLO struct {
	// AbortedBy is analysis, operator or nobody. At the end of the load every edge must have that
	// state, confirmed in etcd. It is required.
	AbortedBy string `yaml:"aborted_by"`
	// CanaryUsers is the percentage of users whom the canary may answer. It must answer at least one.
	CanaryUsers float64 `yaml:"canary_users_percent"`
	// ErrorUsers is the percentage of users who may see an error at a surviving edge.
	ErrorUsers *float64 `yaml:"error_users_percent"`
	// GoneAfterStart and GoneAfterAbort limit the time until the last canary answer of the whole
	// load. They count from the first step and from the abort.
	GoneAfterStart time.Duration `yaml:"gone_after_start"`
	GoneAfterAbort time.Duration `yaml:"gone_after_abort"`
	// StepInLoss requires the release to begin a step while a zone is lost.
	StepInLoss bool `yaml:"step_in_loss"`
}

// Detected describes the detection that a drill expects.
type Detected struct {
	// Within counts from the start of the fault. Zero disables the check.
	Within time.Duration `yaml:"within"`
	// Of lists the zones that the detection may be about. Defaults to the first step's
	// Loses, or to any zone if that is empty.
	Of []string `yaml:"of"`
	// By lists the accepted mechanisms, see [report.Detection]. Defaults to all.
	By []string `yaml:"by"`
}

// matches reports whether a detection is of the expected kind.
func (d *Detected) matches(seen *report.Detection) bool {
	within := func(list []string, word string) bool { return len(list) == 0 || slices.Contains(list, word) }
	return seen.Edge != "" && within(d.By, seen.By) && within(d.Of, seen.Of)
}

// goal describes the expected detection.
func (d *Detected) goal() string {
	text := "within " + d.Within.String()
	if len(d.By) > 0 {
		text += " by " + strings.Join(d.By, " or ")
	}
	if len(d.Of) > 0 {
		text += ", about " + strings.Join(d.Of, " or ")
	}
	return text
}

func (d *Drill) withDefaults() {
	d.Load.Timeout = cmp.Or(d.Load.Timeout, defaultTimeout)
	d.Load.Reconnect = cmp.Or(d.Load.Reconnect, defaultReconnect)
	d.Steady.For = cmp.Or(d.Steady.For, defaultSteadyFor)
	d.Steady.Slow = cmp.Or(d.Steady.Slow, defaultSlow)
	if d.SLO.Detected.Within > 0 && len(d.SLO.Detected.Of) == 0 {
		d.SLO.Detected.Of = d.losesFirst()
	}
}

// losesFirst returns the zones that the earliest steps lose.
func (d *Drill) losesFirst() []string {
	var zones []string
	for i := range d.Faults {
		if !slices.ContainsFunc(d.Faults, func(other Step) bool { return other.At < d.Faults[i].At && !other.onlyStartsRelease() }) {
			zones = append(zones, d.Faults[i].Loses...)
		}
	}
	return zones
}

// byDNS reports whether any stream uses DNS.
func (l *Load) byDNS() bool {
	return slices.ContainsFunc(l.Streams, func(s Stream) bool { return s.Via == ViaDNS })
}

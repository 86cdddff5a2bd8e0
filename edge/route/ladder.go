package route

import (
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// Rung is a step of the ladder.
type Rung uint8

// The rungs, in the order in which a permissive release tries them. RungNone means that the
// request got no endpoint.
const (
	RungNone Rung = iota
	RungCanaryLocal
	RungCanaryCrossZone
	RungBaselineLocal
	RungBaselineCrossZone
	// RungPanic uses unhealthy endpoints; see [InPanicMode].
	RungPanic
	// RungCount is how many values a Rung has.
	RungCount = iota
)

var rungNames = [RungCount]string{"none", "canary-local", "canary-cross-zone", "baseline-local", "baseline-cross-zone", "panic"}

// String returns the name used in logs, metrics and the API.
func (r Rung) String() string {
	if int(r) >= len(rungNames) {
		return "none"
	}
	return rungNames[r]
}

// Reason is why a request took its lane or its rung, or got no endpoint.
type Reason uint8

// The reasons.
const (
	ReasonUnknown Reason = iota
	// ReasonUntagged: the request has no tag and gets the baseline.
	ReasonUntagged
	// ReasonInRelease: the tag's release covers the service.
	ReasonInRelease
	// ReasonNotInRelease: the release does not cover the service, so the baseline answers.
	ReasonNotInRelease
	// ReasonUnknownTag: no release has this tag, so the baseline answers.
	ReasonUnknownTag
	// ReasonReleasePaused: the release is paused, so the baseline answers.
	ReasonReleasePaused
	// ReasonTagNotTrusted: the route accepts tags only from trusted peers, so the baseline
	// answers.
	ReasonTagNotTrusted
	// ReasonNoCanaryUsable: no zone has a usable canary. A permissive release falls back to the
	// baseline, and a strict one fails.
	ReasonNoCanaryUsable
	// ReasonNoBaselineUsable: the baseline has instances, but none is usable.
	ReasonNoBaselineUsable
	// ReasonNoInstance: nothing is registered in any lane of the request.
	ReasonNoInstance
	// ReasonPanic: every rung was empty, and the service is in panic mode.
	ReasonPanic
	// ReasonFromPeer: another edge took the decision.
	ReasonFromPeer
	// ReasonInCohort: the user is among the percentage that gets the release without a tag.
	ReasonInCohort
	// ReasonNotInCohort: the user is in no release's cohort, so the baseline answers.
	ReasonNotInCohort
	// ReasonReleaseAborted: the release was taken back, so the baseline answers.
	ReasonReleaseAborted
	// ReasonReleaseNotReady: the release lacks instances. A permissive release falls back to the
	// baseline, and a strict one fails.
	ReasonReleaseNotReady
	// ReasonReleaseChanged: the release is about to begin again with other instances, so the baseline
	// answers.
	ReasonReleaseChanged
	// ReasonTagRejected: the release does not allow this client to use its tag, so the baseline answers.
	ReasonTagRejected
	reasonCount = iota
)

var reasonNames = [reasonCount]string{
	"unknown", "untagged", "in-release", "not-in-release", "unknown-tag", "release-paused", "tag-not-trusted",
	"no-canary-usable", "no-baseline-usable", "no-instance", "panic", "from-peer",
	"in-cohort", "not-in-cohort", "release-aborted", "release-not-ready", "release-changed", "tag-rejected",
}

// String returns the name used in logs, metrics and the API.
func (r Reason) String() string {
	if int(r) >= len(reasonNames) {
		return "unknown"
	}
	return reasonNames[r]
}

// MaxTagLength is the longest tag, in bytes. It travels twice, and servers limit the size of a header.
const MaxTagLength = 2000

// ValidTag reports whether a tag is well formed: names of releases, separated by commas.
func ValidTag(tag string) bool {
	if len(tag) > MaxTagLength {
		return false
	}
	for more := true; more; {
		var name string
		if name, tag, more = nextName(tag); !federation.ValidName(name) {
			return false
		}
	}
	return true
}

// nextName returns the first name in a tag, and the rest.
func nextName(tag string) (name, rest string, more bool) {
	if name, rest, more = strings.Cut(tag, ","); more {
		name, rest = strings.TrimRight(name, " "), strings.TrimLeft(rest, " ")
	}
	return name, rest, more
}

// RequestTag is the part of a request that decides its lane.
type RequestTag struct {
	// Value is a well-formed release tag, or empty. It is not retained.
	Value string
	// Accepted is true if the route accepts tags from this client.
	Accepted bool
	// Assigned is true if this edge has put the user into these releases.
	Assigned bool
	// Refused is true if the name of a release was removed from Value.
	Refused bool
	// Admitted lists the releases in Value whose [federation.Access] the request has passed. Any other
	// release with a rule refuses it. That matters if a release appears while the request waits.
	Admitted string
}

func (t *RequestTag) isAdmitted(release string) bool {
	for rest, more := t.Admitted, true; more; {
		var name string
		if name, rest, more = nextName(rest); name == release {
			return true
		}
	}
	return t.Assigned
}

// Decision is the lane, or the lanes, of one request.
type Decision struct {
	// Lane is tried first, never nil.
	Lane *Lane
	// Fallback is the baseline for a permissive release, and nil otherwise.
	Fallback *Lane
	// Reason is why Lane was taken.
	Reason Reason
	// Canary is true if Lane is a release's subset.
	Canary bool
	// Release is the name of that release, else "".
	Release string
}

// Decide finds the lane of a request: that of the first release in the tag that covers the service
// and takes the request. It does not allocate.
func (p *Plan) Decide(tag RequestTag) Decision {
	if tag.Value == "" && !tag.Refused {
		return Decision{Lane: p.baseline, Reason: ReasonUntagged}
	}
	var d Decision
	for rest, more := tag.Value, true; more && !d.Canary; {
		var name string
		name, rest, more = nextName(rest)
		if c, covered := p.covered[name]; covered {
			d = p.decideFor(c, tag)
		}
	}
	switch first, _, _ := nextName(tag.Value); {
	case d.Lane != nil:
		return d
	case tag.Refused:
		return Decision{Lane: p.baseline, Reason: ReasonTagRejected}
	case first == Baseline:
		return Decision{Lane: p.baseline, Reason: ReasonNotInCohort}
	case tag.Assigned || p.known(first):
		return Decision{Lane: p.baseline, Reason: ReasonNotInRelease}
	}
	return Decision{Lane: p.baseline, Reason: ReasonUnknownTag}
}

func (p *Plan) decideFor(c coveredRelease, tag RequestTag) Decision {
	d, permissive := Decision{Lane: p.baseline}, c.release.Fallback == federation.Permissive
	switch {
	case c.closure == federation.ReleaseAborted:
		d.Reason = ReasonReleaseAborted
	case c.closure == federation.ReleaseChanged:
		d.Reason = ReasonReleaseChanged
	case c.release.Paused:
		d.Reason = ReasonReleasePaused
	case !tag.Accepted && tag.Refused:
		d.Reason = ReasonTagRejected
	case !tag.Accepted:
		d.Reason = ReasonTagNotTrusted
	case c.release.Access != nil && !tag.isAdmitted(c.release.Name):
		d.Reason = ReasonTagRejected
	case c.closure == federation.ReleaseNotReady && permissive:
		d.Reason = ReasonReleaseNotReady
	case c.closure == federation.ReleaseNotReady:
		d = Decision{Lane: c.empty, Reason: ReasonReleaseNotReady, Canary: true, Release: c.release.Name}
	default:
		d = Decision{Lane: c.lane, Reason: ReasonInRelease, Canary: true, Release: c.release.Name}
		if tag.Assigned {
			d.Reason = ReasonInCohort
		}
		if permissive {
			d.Fallback = p.baseline
		}
	}
	return d
}

// Named returns the lane that another edge has chosen: a release's, or the baseline's for "".
// It has no fallback. ok is false if, on this edge, the release is paused or does not cover
// the service. The release's state is for the sender to judge: it may learn of a change a moment later.
func (p *Plan) Named(release string) (d Decision, ok bool) {
	d = Decision{Lane: p.baseline, Reason: ReasonFromPeer}
	if release == "" {
		return d, true
	}
	c, covered := p.covered[release]
	if !covered || c.release.Paused {
		return d, false
	}
	d.Lane, d.Canary, d.Release = c.lane, true, release
	return d, true
}

// ReasonAt returns the reason to report for a request that ended on the given rung.
func (d *Decision) ReasonAt(rung Rung) Reason {
	switch rung {
	case RungPanic:
		return ReasonPanic
	case RungBaselineLocal, RungBaselineCrossZone:
		if d.Canary {
			return ReasonNoCanaryUsable
		}
	case RungNone:
		switch {
		case d.Canary && d.Reason == ReasonReleaseNotReady:
			return d.Reason
		case d.Canary && d.Fallback == nil:
			return ReasonNoCanaryUsable
		case len(d.Lane.Groups) == 0 && (d.Fallback == nil || len(d.Fallback.Groups) == 0):
			return ReasonNoInstance
		}
		return ReasonNoBaselineUsable
	case RungCanaryLocal, RungCanaryCrossZone:
	}
	return d.Reason
}

// Ladder iterates over a decision's groups in the order in which they are tried. It includes
// groups without endpoints, so that callers can explain why they were skipped.
type Ladder struct {
	lane, next *Lane
	canary     bool // lane is a release's
	panicking  bool
	nextFirst  int    // the value of first for the next lane
	avoid      string // the zone to try last in each lane, or empty

	at       int // -1 for the first group, then each index of the lane, then the deferred group
	first    int // index of the group that comes before the others, -1: none
	deferred int // index of the group in the zone to avoid, -1: none
}

// Ladder starts with the group that the point selects by share, and continues with the lane's
// other groups in ladder order. It then does the same for the fallback. The point is uniform
// from 0 to 65535; higher bits are ignored.
func (d *Decision) Ladder(point uint32) Ladder { return d.LadderAvoiding(point, "") }

// LadderAvoiding is like [Decision.Ladder], but tries the given zone last within each lane. A
// retry thus prefers another zone, but never prefers the fallback.
func (d *Decision) LadderAvoiding(point uint32, zone string) Ladder {
	fallback := -1
	if d.Fallback != nil {
		fallback = d.Fallback.firstExcept(point, zone)
	}
	return d.LadderFrom(d.Lane.firstExcept(point, zone), fallback, zone)
}

// LadderFrom is like [Decision.LadderAvoiding], but takes the index of the first group in the
// lane and in the fallback. An index of -1 means ladder order.
func (d *Decision) LadderFrom(first, fallback int, zone string) Ladder {
	l := Ladder{next: d.Fallback, nextFirst: fallback, canary: d.Canary, avoid: zone}
	l.enter(d.Lane, first)
	return l
}

// PanicLadder iterates over the lane's groups in ladder order, for their Unhealthy endpoints.
// It omits the fallback: panic mode stays within the requested subset.
func (d *Decision) PanicLadder() Ladder {
	return Ladder{lane: d.Lane, canary: d.Canary, panicking: true, first: -1, deferred: -1}
}

func (l *Ladder) enter(lane *Lane, first int) {
	l.lane, l.at, l.first, l.deferred = lane, -1, first, -1
	if l.avoid == "" {
		return
	}
	for i, g := range lane.Groups {
		if g.Zone == l.avoid {
			l.deferred = i
		}
	}
	if l.first == l.deferred {
		l.first = -1
	}
}

// Next returns the next group and the rung it is on; ok is false after the
// last one.
func (l *Ladder) Next() (g *Group, rung Rung, ok bool) {
	for {
		groups := l.lane.Groups
		at := l.at
		l.at++
		switch {
		case at < 0 && l.first >= 0:
			return groups[l.first], l.rung(groups[l.first]), true
		case at < 0:
		case at < len(groups):
			if at != l.first && at != l.deferred {
				return groups[at], l.rung(groups[at]), true
			}
		case at == len(groups) && l.deferred >= 0:
			return groups[l.deferred], l.rung(groups[l.deferred]), true
		case l.next != nil:
			l.canary = false
			l.enter(l.next, l.nextFirst)
			l.next = nil
		default:
			return nil, RungNone, false
		}
	}
}

func (l *Ladder) rung(g *Group) Rung {
	switch {
	case l.panicking:
		return RungPanic
	case l.canary && g.Local:
		return RungCanaryLocal
	case l.canary:
		return RungCanaryCrossZone
	case g.Local:
		return RungBaselineLocal
	}
	return RungBaselineCrossZone
}

// InPanicMode reports whether so few instances are healthy that the health data itself is
// suspect. Unhealthy endpoints are then used once every rung is empty. The threshold is a
// percentage of healthy instances, and 0 means never. (Envoy: healthy_panic_threshold, default
// 50.)
func InPanicMode(instances, unhealthy, thresholdPercent int) bool {
	healthy := int64(instances) - int64(unhealthy)
	return instances > 0 && healthy*100 < int64(thresholdPercent)*int64(instances)
}

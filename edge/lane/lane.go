// Package lane keeps a request in the same releases on its whole way through the services.
//
// The first edge puts the user into the cohorts of the running releases. The result travels as
// x-release-tag and in W3C baggage, and later edges follow it. The package also decides who may use a
// tag, counts the requests for the analysis, and finds the services that drop the tag. Begin reading at
// [Assigner.Assign].
package lane

import (
	"cmp"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Release is a release that has a cohort.
type Release struct {
	Spec    *rollout.Spec
	Percent float64
	Meters  map[string]*rollout.Meter // by service
}

// Assigner gives requests their lanes. It is safe for concurrent use.
type Assigner struct {
	epoch   time.Time
	running atomic.Pointer[running] // nil if no release has a cohort
	gates   atomic.Pointer[gates]
	gatesMu sync.Mutex // orders changes of gates

	servicesMu sync.Mutex // orders changes of services
	services   atomic.Pointer[map[string]*Service]
	addresses  atomic.Pointer[map[string]string] // see SetAddresses
	calls      [callSlots]call
}

// running is the releases that have a cohort. It is immutable.
type running struct {
	cohorts  []cohort
	measured map[string]*measured // by service
}

// measured is a service that a running release covers.
type measured struct {
	cohort   *cohort
	meter    *rollout.Meter
	slowOver time.Duration
}

// New returns an assigner without releases and services.
func New() *Assigner {
	a := &Assigner{epoch: time.Now()}
	a.gates.Store(new(gates))
	a.services.Store(&map[string]*Service{})
	a.addresses.Store(&map[string]string{})
	return a
}

// SetReleases replaces the releases that have a cohort. Tags list them in this order.
func (a *Assigner) SetReleases(releases []Release) {
	if len(releases) == 0 {
		a.running.Store(nil)
		return
	}
	next := &running{cohorts: make([]cohort, len(releases)), measured: make(map[string]*measured)}
	for i, r := range releases {
		next.cohorts[i] = newCohort(r)
		for service, meter := range r.Meters {
			next.measured[service] = &measured{&next.cohorts[i], meter, r.Spec.Analysis.SlowOver}
		}
	}
	a.running.Store(next)
}

// Request is the lane state of one request. The zero value is ready for use.
type Request struct {
	// The caller sets these from the header as it arrived.
	ReceivedID, Traceparent string
	HasBaggage              bool
	// Workspace is that of the route, whose authenticators have made the request's identity.
	Workspace string

	cookie    releasetag.Tag
	verdicts  []verdict
	refusedBy *gate
	refusal   refusal

	user uint64 // for the measured release; see rollout.Request
	// identity combines the user's keys of all releases, for later hops. One coarse key must not make all users one.
	identity         uint64
	inner            bool   // a service has sent it
	visitor          string // the value of a new cookie
	visitorBuffer    [32]byte
	cookieAttributes string
	measured         *measured
	calls            [2]pendingCall
}

// Reset forgets the request.
func (s *Request) Reset() {
	for _, c := range s.calls {
		c.end()
	}
	clear(s.verdicts)
	*s = Request{verdicts: s.verdicts[:0]}
}

// Assign sets the request's tag, and the header fields that carry it to the service. An accepted tag
// is a decision that was taken before, and stays, except for the names of releases that refuse the
// request. trusts is whether the route accepts unsigned tags from this client. Assign does not allocate.
func (a *Assigner) Assign(r *filter.Request, s *Request, to *Service, trusts bool) {
	now := a.running.Load()
	if now == nil && r.Tag.Value == "" && !s.HasBaggage && s.ReceivedID == "" && s.Traceparent == "" && s.cookie.Release == "" {
		return
	}
	var carried baggage
	if s.HasBaggage {
		carried = readBaggage(r)
	}
	isChanged, isBlamed := a.accept(r, s, carried, trusts), false
	if !r.Tag.Accepted {
		var dropper *Service
		dropper, s.inner = a.caller(r, s)
		dropper.count(r, lost)
		isBlamed = dropper != nil
	}
	if now != nil && r.Tag.Accepted {
		a.follow(r, s, now, to, carried.user)
	} else if now != nil {
		a.decide(r, s, now, to, isBlamed)
	}
	if r.Tag.Refused = s.refusedBy != nil; r.Tag.Accepted {
		if isChanged || r.Tag.Assigned {
			r.Request.Header.Set(exchange.FieldXReleaseTag, s.signedTag(r, false))
		}
		writeBaggage(r, s, to)
		a.noteCall(r, s, to, !carried.isPresent)
	} else if carried.isPresent {
		writeBaggage(r, s, nil)
	}
}

// accept makes the tag from what the request has brought: its header, or else its baggage, and its cookie.
// It reports whether the header must be written again.
func (a *Assigner) accept(r *filter.Request, s *Request, carried baggage, trusts bool) (isChanged bool) {
	o := offer{header: r.Tag.Value, baggage: carried.tag, cookie: s.cookie, trusts: trusts || r.Tag.Accepted}
	var names string
	if gates := a.gates.Load(); gates.needsCheck(&o) {
		if names = gates.admit(r, s, &o); names == "" && o.trusts {
			r.Tag = route.RequestTag{}
			r.Request.Header.Del(exchange.FieldXReleaseTag)
		}
	} else if trusts && !r.Tag.Accepted {
		names = carried.tag
	}
	if names == "" {
		return false
	}
	if o.header == "" && carried.tag != "" {
		a.service(carried.service).count(r, restored)
	}
	r.Tag = route.RequestTag{Value: names, Accepted: true, Admitted: s.admittedNames(r)}
	return true
}

// follow finds the user of a request with a tag, and the meter that counts it. Only services and trusted
// proxies may name the user in the baggage. Any other request without a key is known by its address, so that
// the retries of one tester or one user count once.
func (a *Assigner) follow(r *filter.Request, s *Request, now *running, to *Service, carried uint64) {
	_, fromInstance := (*a.addresses.Load())[r.Client]
	if fromInstance || r.Client == r.Peer && r.Trusted || r.Client == "127.0.0.1" || r.Client == "::1" {
		s.identity = carried
	}
	if s.identity == 0 {
		for i := range now.cohorts {
			s.identity = 31*s.identity + now.cohorts[i].user(r, true)
		}
	}
	if s.identity == 0 {
		s.identity = rollout.HashUser(r.Client)
	}
	if s.measured = now.measured[to.name]; s.measured != nil {
		s.user = cmp.Or(s.measured.cohort.user(r, true), s.identity)
	}
}

// decide puts a request without a tag into the cohorts, and finds the meter that counts it.
func (a *Assigner) decide(r *filter.Request, s *Request, now *running, to *Service, isBlamed bool) {
	m := now.measured[to.name]
	owner, fromInstance := (*a.addresses.Load())[r.Client]
	s.inner = s.inner || fromInstance
	start := len(r.Text)
	for i := range now.cohorts {
		c := &now.cohorts[i]
		side, user := c.side(r, s)
		if s.identity = 31*s.identity + user; m != nil && m.cohort == c && side != excluded {
			s.measured, s.user = m, user
		}
		if side == canary {
			r.Text = append(append(r.Text, c.name...), ',')
			// Any workspace can name its release like a preview, and must not get that one's signature.
			if g := a.gates.Load().byName[c.name]; g != nil && g.Access != nil && g.Owner == c.release.Owner {
				s.verdicts = append(s.verdicts, g.sign(r))
			}
		}
	}
	// With a user's key the lane goes on without a tag. The address may also be a proxy's.
	if fromInstance && !isBlamed && s.identity == 0 {
		a.service(owner).count(r, lost)
	}
	r.Tag = route.RequestTag{Value: route.Baseline, Accepted: true, Assigned: true}
	if len(r.Text) > start {
		r.Tag.Value = exchange.View(r.Text[start : len(r.Text)-1])
	}
}

// Measured reports whether [Request.Observe] will count the request.
func (s *Request) Measured() bool { return s.measured != nil }

// Exclude keeps the request out of the analysis.
func (s *Request) Exclude() { s.measured = nil }

// Outcome is how a request has ended.
type Outcome struct {
	// Release is the one that was decided on; "" is the baseline.
	Release string
	Failed  bool
	// Abandoned means that the client has given up waiting, which counts as a slow answer. A client that
	// leaves at once has another reason, and does not count.
	Abandoned bool
	// Latency is the time until the response header, or 0 if it says nothing about the version.
	Latency time.Duration
}

// Observe counts a measured request for the analysis.
func (a *Assigner) Observe(s *Request, o Outcome, now time.Time) {
	if m := s.measured; (o.Release == "" || o.Release == m.cohort.name) && (!o.Abandoned || o.Latency >= m.slowOver/4) {
		m.meter.Observe(rollout.Request{Canary: o.Release != "", Failed: o.Failed, Slow: o.Abandoned || o.Latency > m.slowOver, User: s.user}, now.Sub(a.epoch))
	}
}

// newVisitor returns 128 random bits as text.
func newVisitor(buffer *[32]byte) string {
	const digits = "0123456789abcdef"
	var bits uint64
	for i := range buffer {
		if i%16 == 0 {
			bits = rand.Uint64()
		}
		buffer[i], bits = digits[bits&15], bits>>4
	}
	return exchange.View(buffer[:])
}

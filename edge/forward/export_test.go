package forward

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/exchange"
)

// The tests of package forward_test run behind a real gateway and real codecs. This file lets
// them wait for internal states, and set up those that are hard to reach.

type (
	Endpoint = endpoint
	Kind     = kind
)

const (
	KindPlain  = kindPlain
	KindUpload = kindUpload
	KindRetry  = kindRetry
	KindPeer   = kindPeer

	HopSlack     = hopSlack
	PeerFailures = peerFailures
)

func (f *Forwarder) Options() *Options                    { return &f.opts }
func (f *Forwarder) Service(name string) *service         { return f.service(name) }
func (f *Forwarder) ZoneFailed(name string, at time.Time) { f.zoneFailed(f.zone(name), at) }
func (f *Forwarder) Demoted(name string) bool             { return f.zone(name).demoted.Load() }

func (s *service) Slots() *load                   { return &s.inFlight }
func (s *service) Plan() *servicePlan             { return s.current.Load() }
func (s *service) Budget() *admission.RetryBudget { return &s.budget }
func (s *service) Queue(subset string, k kind) *admission.Queue {
	return s.currentQueues().of(subset).byKind[k]
}

func (e *endpoint) Slots() *load { return &e.inFlight }

func (e *endpoint) Limits() *limits          { return e.limits.Load() }
func (e *endpoint) Transport() Upstream      { return *e.upstream.Load() }
func (e *endpoint) CloseTransport() error    { return e.closeTransport() }
func (e *endpoint) ReachThrough(zone string) { e.limits.Store(&limits{peers: e.f.zone(zone).peers}) }

func (l *limits) Breaker() *breaker.Breaker { return l.breaker }
func (l *limits) MaxRequests() int64        { return l.maxRequests() }
func (l *load) Uploads() int64              { return l.uploads() }

func (s *service) Waiting() *atomic.Int64                     { return &s.waiting }
func (p *servicePlan) Ring(subset, zone string) *balance.Ring { return p.ring(subset, zone) }

func (f *Forwarder) Receiving() int64                      { return f.receiving.Load() }
func (f *Forwarder) DrainingRoutes() int                   { return len(f.draining.routes) }
func (f *Forwarder) DrainingEndpoints() int                { return len(f.draining.endpoints) }
func (f *Forwarder) EjectPeer(id string, until *time.Time) { f.peer(id).ejectedUntil.Store(until) }
func (f *Forwarder) PeerInFlight(id string) int64          { return f.peer(id).asEndpoint.InFlight() }

// DemoteWithoutPlans is the first half of a demotion.
func (f *Forwarder) DemoteWithoutPlans(name string) {
	f.zone(name).dead.Store(true)
	f.zone(name).demoted.Store(true)
}

// RequestOf returns the state of an exchange that has been served.
func (f *Forwarder) RequestOf(x *exchange.Exchange) *Request {
	list := f.active.list()
	return list[slices.IndexFunc(list, func(r *Request) bool { return r.x == x })]
}

// Package gateway handles a request: it identifies the client, matches a route, runs the
// route's filters, has package forward get a response, and records the result.
//
// A request loads the configuration once. Its state is reused with its exchange, so it
// allocates nothing. Begin reading at [Gateway.Serve].
package gateway

import (
	"cmp"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/forwarded"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation/guard"
)

// Options configure a [Gateway]. Only Forwarder is required.
type Options struct {
	Forwarder *forward.Forwarder
	// Lanes puts users into the cohorts of releases. Defaults to an assigner without releases.
	Lanes *lane.Assigner
	// TagKeys sign and verify release tags. Without them no signature is valid.
	TagKeys *releasetag.Keys
	// Previews is optional. Lanes must know their releases.
	Previews Previews
	// Host is what filters get of the edge. The caller runs it. Defaults to one that never runs.
	Host *filter.Host
	// Edge and Zone are this edge's id and zone, for header values.
	Edge, Zone string
	// Federation is this federation's token in CDN-Loop (RFC 8586). Defaults to "grayfed".
	Federation string
	// TrustedProxies are the peers whose forwarding headers and request ids are kept, and
	// whose release tags are accepted on routes with "tags: trusted".
	TrustedProxies []netip.Prefix
	// Forwarded adds the header field Forwarded (RFC 7239) to requests.
	Forwarded bool
	// Peers creates the request metrics for [Gateway.PeerHandler].
	Peers     bool
	Requests  *observe.Requests
	AccessLog *observe.AccessLog
	Log       *slog.Logger
	// OnPanic receives the panics of requests. If it is nil, they are left to the codec.
	OnPanic guard.Handler
	// Rand returns 64 random bits, and is called concurrently. Defaults to math/rand/v2.
	Rand func() uint64
}

// Gateway is the handler for clients' requests. It is safe for concurrent use.
type Gateway struct {
	opts       Options
	forwarding forwarded.Filter // the one filter that runs before routing
	routing    atomic.Pointer[routing]
	configMu   sync.Mutex // orders calls of SetConfig
	limitLog   limitLog
}

var _ exchange.Handler = (*Gateway)(nil)

// New returns a gateway that answers 404 until SetConfig is called. It starts nothing.
func New(o Options) (*Gateway, error) {
	if o.Forwarder == nil {
		return nil, errors.New("gateway: Options.Forwarder is required")
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Rand == nil {
		o.Rand = rand.Uint64
	}
	if o.Host == nil {
		o.Host = filter.NewHost(filter.HostOptions{Log: o.Log})
	}
	o.TagKeys = cmp.Or(o.TagKeys, new(releasetag.Keys))
	if o.Lanes == nil {
		o.Lanes = lane.New()
	}
	g := &Gateway{opts: o, limitLog: limitLog{counts: make(map[limitKey]*limitCount)}}
	g.forwarding = forwarded.Filter{Trusts: g.trusts, Federation: cmp.Or(o.Federation, "grayfed"), RFC7239: o.Forwarded, Edge: o.Edge}
	g.routing.Store(new(routing))
	return g, g.SetConfig(Config{})
}

// Serve implements [exchange.Handler].
func (g *Gateway) Serve(x *exchange.Exchange) {
	r := g.begin(x)
	defer r.recoverPanic()
	reply := r.admit()
	if reply == nil {
		reply = r.decide()
	}
	if reply == nil && r.preview != nil {
		reply = r.sendToPreview()
	} else if reply == nil {
		r.forward.Timed = r.lane.Measured()
		reply = r.replyFor(r.forward.Send())
		if r.forward.Timed && r.forward.IsOpenEnded() { // it may last longer than the release
			r.analyse(time.Now())
		}
	}
	if reply != nil {
		r.writeReply(reply)
	}
	if r.route != nil {
		r.noteResult()
		r.route.filters.Response(&r.Request)
		r.addDecision()
		r.lane.SetCookie(&r.Request)
	}
}

// admit identifies the request, sets its forwarding headers and matches its route.
func (r *activeRequest) admit() *filter.LocalReply {
	r.identify()
	if reply := r.g.forwarding.Request(&r.Request); reply != nil {
		return reply
	}
	return r.matchRoute()
}

// decide makes the release decision, and runs the route's filters before and after it.
func (r *activeRequest) decide() *filter.LocalReply {
	if reply := r.acceptTag(); reply != nil {
		return reply
	}
	if r.route.identityHeaders != nil {
		r.RemoveHeaders(r.route.identityHeaders)
	}
	if reply := r.route.filters.Request(&r.Request); reply != nil {
		return reply
	}
	if r.missed {
		return r.replyForMissed()
	}
	r.lane.Workspace, r.forward.Identity = r.route.workspace, r.Identity
	r.g.opts.Lanes.Assign(&r.Request, &r.lane, r.route.service, r.trustsTags())
	r.forward.Tag, r.forward.Client, r.forward.Waited = r.Tag, r.Client, r.Waited()
	if !r.findPreview() {
		if reply := r.replyFor(r.forward.Decide()); reply != nil {
			return reply
		}
	}
	r.noteResult()
	reply := r.route.filters.Decided(&r.Request)
	r.forward.AutoHost, r.forward.Waited = r.AutoHost, r.Waited()
	return reply
}

// Done implements [exchange.Handler].
func (g *Gateway) Done(x *exchange.Exchange, err error) {
	r, ok := x.State.(*activeRequest)
	if !ok {
		return
	}
	defer r.recoverPanicInDone()
	defer r.end()
	now := time.Now()
	r.forward.Finish(err, now)
	r.record(now.Sub(x.Start))
	if r.forward.Timed {
		r.analyse(now)
	}
}

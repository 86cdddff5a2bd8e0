package gateway

import (
	"cmp"
	"net/http"
	"net/netip"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/route"
)

// Query is a request to explain.
type Query struct {
	Method string // defaults to GET
	Host   string // with or without a port
	Path   string
	Query  string           // without "?"
	Header []exchange.Field // including the release tag
	Peer   netip.Addr       // the zero value is an untrusted peer
}

// Explanation is what would happen to a request, and why.
type Explanation struct {
	// Status and Detail describe a local reply. Status is 0 if the request would be forwarded.
	Status int
	Detail string
	Allow  string // with 405
	// Reason is that of the local reply, or why the request takes its lane and rung.
	Reason string
	Path   string // normalised, if that is possible
	// UpstreamPath and UpstreamHost are what the chosen endpoint would see.
	UpstreamPath, UpstreamHost string

	Route, Service  string
	User            string           // the claim sub
	NearMisses      []route.NearMiss // routes that almost match, nearest first
	Tag             route.RequestTag
	Release, Subset string
	// RejectedTag is a release whose name was removed from the tag, and RejectedTagReason says why.
	RejectedTag, RejectedTagReason string
	forward.Explanation
}

// Explain runs a query through the same steps as a request, but sends nothing and uses up
// no rate limit.
func (g *Gateway) Explain(q Query) (e Explanation) {
	x := &exchange.Exchange{Conn: &exchange.Conn{Remote: netip.AddrPortFrom(q.Peer, 0)}, Start: time.Now()}
	x.Request = exchange.Request{
		Method: cmp.Or(q.Method, http.MethodGet), Scheme: "http", Authority: q.Host,
		Path: q.Path, Query: q.Query, HasQuery: q.Query != "", Proto: exchange.HTTP11,
	}
	for _, field := range q.Header {
		x.Request.Header.Add(field.Name, field.Value)
	}
	r := g.begin(x)
	defer r.end()
	r.DryRun = true
	r.reply = r.admit()
	matched, _, _ := r.routing.table.Match(&r.match)
	e.NearMisses = r.routing.table.NearMisses(&r.match, matched)
	if r.reply == nil {
		r.reply = r.decide()
	}
	if r.reply == nil && r.preview == nil {
		var reason forward.Reason
		e.Explanation, reason = r.forward.Explain()
		r.reply = r.replyFor(reason)
	}
	e.Path, e.Release, e.Subset, e.Reason = r.Path, r.Release, r.forward.Subset(), r.routingReason()
	e.RejectedTag, e.RejectedTagReason = r.lane.Refused()
	e.User = r.Identity.Claim("sub")
	if r.route != nil {
		e.Route, e.Service, e.Tag = r.route.forward.ID, r.route.forward.Service, r.Tag
	}
	if r.reply != nil {
		e.Status = r.reply.Status
		e.Reason, e.Detail = r.replyText()
		if r.Refusal != "" {
			e.Detail += " (" + r.Refusal + ")"
		}
		e.Allow, _ = r.ReplyHeader.GetName("Allow")
	}
	if e.Chosen != nil {
		e.UpstreamPath, e.UpstreamHost = x.Request.Path, x.Request.Authority
		if r.AutoHost || e.UpstreamHost == "" {
			e.UpstreamHost = e.Chosen.Instance.Address
		}
	}
	return e
}

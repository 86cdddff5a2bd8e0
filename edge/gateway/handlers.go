package gateway

import (
	"cmp"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// PeerHandler returns the handler for requests from other edges. The sender has already
// matched a route and run its filters, so these are only forwarded and recorded. Only edges
// may be able to connect to it; see [forward.Request.ServePeer].
func (g *Gateway) PeerHandler() exchange.Handler { return peerHandler{g} }

type peerHandler struct{ *Gateway }

// Serve implements [exchange.Handler].
func (p peerHandler) Serve(x *exchange.Exchange) {
	r := p.begin(x)
	defer r.recoverPanic()
	r.ID, _ = x.Request.Header.Get(exchange.FieldXRequestID)
	r.identify()
	if r.reply = r.replyFor(r.forward.ServePeer()); r.reply != nil {
		x.Response.Status = r.reply.Status
	}
	r.Client = cmp.Or(r.forward.Client, r.Peer)
}

// ReplyHandler returns the handler for a listener on which one filter answers everything,
// such as the redirect to HTTPS. Nothing is routed or recorded, and only [filter.Filter.Request]
// runs. A request without a reply gets 404.
func (g *Gateway) ReplyHandler(f filter.Filter) exchange.Handler { return replyHandler{g, f} }

type replyHandler struct {
	g      *Gateway
	filter filter.Filter
}

// Serve implements [exchange.Handler].
func (h replyHandler) Serve(x *exchange.Exchange) {
	r := h.g.begin(x)
	r.writeReply(cmp.Or(h.filter.Request(&r.Request), replyNoRoute))
}

// Done implements [exchange.Handler].
func (replyHandler) Done(x *exchange.Exchange, _ error) { x.State.(*activeRequest).end() }

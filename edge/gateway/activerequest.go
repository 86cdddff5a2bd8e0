package gateway

import (
	"net/netip"
	"runtime/debug"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation/guard"
)

// activeRequest is the state of a request. It is reused with its exchange.
type activeRequest struct {
	filter.Request                  // the part that filters see
	forward        *forward.Request // the part that forwarding owns

	lane lane.Request

	preview     exchange.Transport // nil unless the request goes to a preview
	previewName string

	g       *Gateway
	x       *exchange.Exchange
	routing *routing
	route   *compiledRoute // nil without a match, and for requests from other edges
	match   route.Input
	tags    int  // the number of release tags in the header
	missed  bool // the route is protected and covers the request, but does not match it
	cookie  bool // the header may have a tester's cookie
	explain bool // the client has asked for x-gray-decision

	reply     *filter.LocalReply // nil if the response is an endpoint's
	reason    forward.Reason     // set if forwarding caused the reply
	replyBody exchange.BytesBody

	peerAddr   netip.Addr // the address that Peer and Trusted were derived from
	peerBuf    [len("ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255")]byte
	idBuf      [32]byte
	pathBuf    []byte
	protection *route.ProtectionCheck // nil until it is needed
}

// begin returns the exchange's state, ready for a request.
func (g *Gateway) begin(x *exchange.Exchange) *activeRequest {
	r, ok := x.State.(*activeRequest)
	if !ok {
		r = &activeRequest{Request: filter.Request{Exchange: x}, forward: g.opts.Forwarder.NewRequest(x), g: g, x: x}
		r.match.Header = x.Request.Header.GetName
		x.State = r
	}
	if remote := x.Conn.Remote.Addr(); remote != r.peerAddr || r.Peer == "" {
		r.setPeer(remote)
	}
	r.routing, r.Client, r.Authority, r.Path = g.routing.Load(), r.Peer, x.Request.Authority, x.Request.Path
	return r
}

// noteResult shows the filters what forwarding has decided so far. The release can change
// while a request is queued.
func (r *activeRequest) noteResult() {
	r.Release, r.Instance = r.forward.Release(), r.forward.Instance()
	if r.preview != nil {
		r.Release = r.previewName
	}
}

// end notifies the filters and forgets the request.
func (r *activeRequest) end() {
	if r.route != nil {
		r.route.filters.Done(&r.Request)
	}
	r.Reset()
	r.forward.Reset()
	r.lane.Reset()
	r.routing, r.route, r.match = nil, nil, route.Input{Header: r.match.Header}
	r.tags, r.missed, r.cookie, r.explain, r.reply, r.reason = 0, false, false, false, nil, forward.OK
	r.preview, r.previewName = nil, ""
	r.replyBody.Set(nil)
}

// recoverPanic limits a panic in Serve to one request. The client gets 500, and Done releases
// the request's slots as usual. (net/http also recovers; Envoy exits.)
func (r *activeRequest) recoverPanic() {
	if r.g.opts.OnPanic == nil {
		return
	}
	if cause := recover(); cause != nil {
		r.reportPanic(cause)
		r.forward.Abort()
		r.reply, r.reason = replyPanic, forward.OK
		r.x.Response.Status, r.x.Response.CloseConnection = replyPanic.Status, true
	}
}

// recoverPanicInDone discards the state that a panic in Done has left behind.
func (r *activeRequest) recoverPanicInDone() {
	if r.g.opts.OnPanic == nil {
		return
	}
	if cause := recover(); cause != nil {
		r.reportPanic(cause)
		r.x.State = nil
	}
}

func (r *activeRequest) reportPanic(cause any) {
	route := ""
	if r.forward.Route != nil {
		route = r.forward.Route.ID
	}
	r.g.opts.OnPanic(&guard.Panic{Value: cause, Stack: debug.Stack(), Context: []any{"request_id", r.ID, "route", route}})
}

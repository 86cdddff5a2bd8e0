package edge

import (
	"net/http"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
)

// pingHandler is the gateway, except that OPTIONS * is answered here (RFC 9110, section
// 9.3.7): 204 when the edge is ready for requests, else 503, as /readyz says. Load
// balancers can check it. The other edges ask for it at every heartbeat, and any answer
// tells them that this edge is alive. No route can have it, no endpoint sees it, and
// neither access log nor request metrics count it.
type pingHandler struct {
	*gateway.Gateway
	ready func() error
}

var _ exchange.Handler = pingHandler{}

// Serve implements [exchange.Handler].
func (p pingHandler) Serve(x *exchange.Exchange) {
	if !isPing(x) {
		p.Gateway.Serve(x)
		return
	}
	x.Response.Reset()
	x.Response.Status = http.StatusNoContent
	if p.ready() != nil {
		x.Response.Status = http.StatusServiceUnavailable
	}
}

// Done implements [exchange.Handler].
func (p pingHandler) Done(x *exchange.Exchange, err error) {
	if !isPing(x) {
		p.Gateway.Done(x, err)
	}
}

// isPing is true of OPTIONS alone: the path of any other request, as of what
// the gateway makes of it, begins with "/".
func isPing(x *exchange.Exchange) bool { return x.Request.Path == "*" }

package edge

import (
	"net/http"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
)

// pingHandler answers OPTIONS * (RFC 9110, section 9.3.7) and passes all other requests to the
// gateway. The status is 204 if the edge is ready, else 503. Load balancers and other edges use it
// as a health check. It matches no route and appears in neither access log nor request metrics.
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

// isPing reports whether a request is OPTIONS *. All other paths begin with "/", also after
// rewriting.
func isPing(x *exchange.Exchange) bool { return x.Request.Path == "*" }

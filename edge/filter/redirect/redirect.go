// Package redirect sends clients to HTTPS.
package redirect

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// Filter redirects every request to the same host, path and query on HTTPS. It uses 308
// (Permanent Redirect), which keeps the method and the body.
type Filter struct {
	port string // such as ":8443"; empty for 443
}

var _ filter.Filter = (*Filter)(nil)

var (
	replyRedirect = &filter.LocalReply{Status: 308, Reason: "redirect"}
	replyNoHost   = &filter.LocalReply{Status: 400, Reason: "no-host"} // HTTP/1.0 allows that
)

// New returns a filter that redirects to a port from 1 to 65535.
func New(port int) (*Filter, error) {
	switch {
	case port < 1 || port > 65535:
		return nil, fmt.Errorf("redirect to port %d, allowed 1 to 65535", port)
	case port == 443:
		return &Filter{}, nil
	}
	return &Filter{port: ":" + strconv.Itoa(port)}, nil
}

// Request implements [filter.Filter].
func (f *Filter) Request(r *filter.Request) *filter.LocalReply {
	host, _ := exchange.SplitAuthority(r.Request.Authority)
	if host == "" {
		return replyNoHost
	}
	target := "https://" + host + f.port
	if strings.HasPrefix(r.Request.Path, "/") { // "*" is no path
		target += r.Request.Path
		if r.Request.HasQuery {
			target += "?" + r.Request.Query
		}
	}
	r.ReplyHeader.Add("Location", exchange.EscapeNonASCII(target))
	return replyRedirect
}

// Package cors lets web pages of other origins call a route (Fetch standard, "CORS protocol").
package cors

import (
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// policy is the compiled form of [Options].
type policy struct {
	Options
	anyOrigin      bool
	expose, maxAge string
}

var (
	_ filter.ResponseFilter  = (*policy)(nil)
	_ filter.PreflightFilter = (*policy)(nil)
)

var (
	replyAllowed = &filter.LocalReply{Status: 204, Reason: "cors-preflight"}
	replyOrigin  = &filter.LocalReply{Status: 403, Reason: "cors-origin", Detail: "the route does not allow this origin (cors.allow_origins)"}
	replyMethod  = &filter.LocalReply{Status: 403, Reason: "cors-method", Detail: "the route does not allow this method from other origins (cors.allow_methods)"}
	replyHeader  = &filter.LocalReply{Status: 403, Reason: "cors-header", Detail: "the route does not allow all of these headers from other origins (cors.allow_headers)"}
)

// state is taken from the request before later filters can change its header.
type state struct {
	known     bool
	preflight bool
	origin    string // the value of Access-Control-Allow-Origin; empty if the origin is not allowed
}

func (p *policy) state(r *filter.Request) *state {
	s := filter.State[state](r)
	if !s.known {
		s.known, s.origin = true, p.allowedOrigin(&r.Request.Header)
	}
	return s
}

// AnswersPreflights implements [filter.PreflightFilter].
func (*policy) AnswersPreflights() {}

// Request answers preflights. Other requests are forwarded whatever their origin, as in Envoy:
// it is the browser that keeps the response from the page.
func (p *policy) Request(r *filter.Request) *filter.LocalReply {
	s, method := p.state(r), r.PreflightMethod()
	if s.preflight = method != ""; !s.preflight {
		return nil
	}
	headers, _ := r.Request.Header.GetName("Access-Control-Request-Headers")
	switch {
	case s.origin == "":
		return replyOrigin
	case method == wildcard, !allows(p.AllowMethods, method): // a browser would take "*" for all methods
		return replyMethod
	}
	for name := range strings.SplitSeq(headers, ",") {
		if name = strings.Trim(name, " \t"); name != "" && !allows(p.AllowHeaders, name) {
			return replyHeader
		}
	}
	// Grant what was asked for and no more. Other methods may belong to other routes, and
	// browsers ignore "*" for requests with credentials.
	r.ReplyHeader.Add("Access-Control-Allow-Methods", method)
	if headers != "" {
		r.ReplyHeader.Add("Access-Control-Allow-Headers", headers)
	}
	r.ReplyHeader.Add("Access-Control-Max-Age", p.maxAge)
	return replyAllowed
}

// Response replaces the upstream's CORS headers with the route's.
func (p *policy) Response(r *filter.Request) {
	const allowOrigin, allowCredentials, exposeHeaders = "Access-Control-Allow-Origin", "Access-Control-Allow-Credentials", "Access-Control-Expose-Headers"
	s, header := p.state(r), &r.Response.Header
	header.DelName(allowOrigin)
	header.DelName(allowCredentials)
	header.DelName(exposeHeaders)
	// A cache must not give one origin's response to another, nor one made without Origin.
	if s.preflight {
		header.Add("Vary", "Origin, Access-Control-Request-Method, Access-Control-Request-Headers")
	} else if !p.anyOrigin {
		header.Add("Vary", "Origin")
	}
	if s.origin == "" {
		return
	}
	header.Add(allowOrigin, s.origin)
	if p.AllowCredentials {
		header.Add(allowCredentials, "true")
	}
	if p.expose != "" && !s.preflight {
		header.Add(exposeHeaders, p.expose)
	}
}

// allowedOrigin returns the value of Access-Control-Allow-Origin for a request, or "".
func (p *policy) allowedOrigin(header *exchange.Fields) string {
	if p.anyOrigin {
		return wildcard
	}
	origin, _ := header.GetName("Origin")
	if slices.ContainsFunc(p.AllowOrigins, func(pattern string) bool { return matches(pattern, origin) }) {
		return origin
	}
	return ""
}

// matches reports whether an origin fits a pattern, whose wildcard is one or more DNS labels.
func matches(pattern, origin string) bool {
	scheme, domain, found := strings.Cut(pattern, wildcard)
	if !found {
		return origin == pattern
	}
	host, sameScheme := strings.CutPrefix(origin, scheme)
	labels, sameDomain := strings.CutSuffix(host, domain)
	return sameScheme && sameDomain && labels != "" && strings.Trim(labels, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

func allows(list []string, name string) bool {
	return codec.IsToken(name) && slices.ContainsFunc(list, func(item string) bool { return item == wildcard || exchange.EqualFold(item, name) })
}

package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/route"
)

// matchRoute normalises the path and finds the route. The upstream gets the same path that
// was matched. The query is unchanged, except that non-ASCII bytes are escaped.
func (r *activeRequest) matchRoute() *filter.LocalReply {
	request, in, table := &r.x.Request, &r.match, r.routing.table
	path, buf, err := route.NormalisePath(r.pathBuf, request.Path)
	if r.pathBuf = buf; err != nil {
		return replyPath
	}
	r.Path, request.Path, request.Query = path, path, exchange.EscapeNonASCII(request.Query)
	if request.Query != "" { // a link comes before routes, so that it works in front of a login
		if reply := r.g.opts.Lanes.OpenLink(&r.Request); reply != nil {
			return reply
		}
	}
	in.Host, _ = exchange.SplitAuthority(request.Authority)
	in.Path, in.Query = path, request.Query
	// A preflight belongs to the route of the request that it announces.
	announcedRoute := false
	if in.Method = r.PreflightMethod(); in.Method != "" {
		index, _, result := table.Match(in)
		if announcedRoute = result == route.Matched; announcedRoute && r.routing.routes[index].filters.AnswersPreflights() {
			r.setRoute(index)
			return nil
		}
	}
	in.Method = request.Method
	switch index, allow, result := table.Match(in); result {
	case route.Matched:
		// Only a route that exists for preflights may grant the requests of another.
		if announcedRoute && r.routing.routes[index].filters.AnswersPreflights() &&
			!slices.Equal(table.Route(index).Methods, []string{http.MethodOptions}) {
			return replyNoCORS
		}
		if r.routing.protection != nil {
			index = r.protect(index)
		}
		r.setRoute(index)
		return nil
	case route.MethodNotAllowed:
		r.ReplyHeader.Add("Allow", table.Allow(allow))
		return replyMethod
	default:
		return replyNoRoute
	}
}

// protect returns the route for a request that has matched one. If it has missed a protected
// route, that route's filters judge it, and it is not forwarded.
func (r *activeRequest) protect(matched int) (index int) {
	if r.protection == nil {
		r.protection = new(route.ProtectionCheck)
	}
	if index = r.routing.protection.Missed(&r.match, matched, r.protection); index < 0 {
		return matched
	}
	r.missed = true
	return index
}

// replyForMissed returns the reply for a request that a protected route covers, but does not match.
func (r *activeRequest) replyForMissed() *filter.LocalReply {
	index, _, _ := r.routing.table.Match(&r.match)
	r.Refusal = "the request does not match this protected route, and route " + r.routing.table.Route(index).ID + " may not answer for its path"
	if methods := r.route.methods; len(methods) > 0 && !slices.Contains(methods, r.match.Method) {
		r.ReplyHeader.Add("Allow", strings.Join(methods, ", "))
		return replyMethod
	}
	return replyNoRoute
}

func (r *activeRequest) setRoute(index int) {
	r.route = &r.routing.routes[index]
	r.forward.Route = &r.route.forward
}

// acceptTag checks the request's release tags. A tag that the route does not accept is
// removed. Any other is forwarded, so that the lane continues behind a service that the
// release does not cover. The releases' own rules apply after the filters, which find the claims.
func (r *activeRequest) acceptTag() *filter.LocalReply {
	if r.cookie {
		r.lane.TakeCookie(&r.Request)
	}
	if r.tags == 0 {
		return nil
	}
	if r.tags > 1 || !route.ValidTag(r.Tag.Value) {
		r.Tag.Value = ""
		return replyTag
	}
	r.Tag.Accepted = r.trustsTags()
	if !r.Tag.Accepted {
		r.x.Request.Header.Del(exchange.FieldXReleaseTag)
	}
	return nil
}

func (r *activeRequest) trustsTags() bool {
	return r.route.tags == route.TagsAny || r.route.tags == route.TagsTrusted && r.Trusted
}

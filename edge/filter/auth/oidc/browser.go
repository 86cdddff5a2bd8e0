package oidc

import (
	"net/http"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// maxTarget bounds the page to return to. It travels through the provider's URLs.
const maxTarget = 1500

func field(r *filter.Request, name string) string {
	value, _ := r.Request.Header.GetName(name)
	return value
}

// secure reports whether the browser uses https. The edge has already replaced X-Forwarded-*
// unless a trusted proxy sent it.
func secure(r *filter.Request) bool {
	proto, _ := r.Request.Header.Get(exchange.FieldXForwardedProto)
	return proto == "https"
}

// originOf returns the scheme and authority that the browser has used.
func originOf(r *filter.Request) string {
	host, _ := r.Request.Header.Get(exchange.FieldXForwardedHost)
	host, _, _ = strings.Cut(strings.ToLower(host), ",")
	if host == "" || strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789.-_:[]") != "" {
		host = strings.ToLower(r.Authority)
	}
	if secure(r) {
		return "https://" + strings.TrimSuffix(host, ":443")
	}
	return "http://" + strings.TrimSuffix(host, ":80")
}

// hostOf returns the host that a session is bound to. It is the one that the route matched,
// because some load balancers pass on the X-Forwarded-Host that a client made up.
func hostOf(r *filter.Request) string {
	host, _ := exchange.SplitAuthority(r.Authority)
	return host
}

// targetOf returns the page to return to after a login. It begins with "/", so it cannot change
// the origin that it is appended to.
func targetOf(r *filter.Request) string {
	switch {
	case !strings.HasPrefix(r.Path, "/") || len(r.Path) > maxTarget:
		return "/"
	case r.Request.Query == "" || len(r.Path)+len(r.Request.Query) >= maxTarget:
		return r.Path
	}
	return r.Path + "?" + r.Request.Query
}

// isNavigation reports whether the browser will show the response as a page. Nothing else can
// get through a login form. Browsers send Sec-Fetch-* only to https and loopback.
func isNavigation(r *filter.Request) bool {
	if r.Request.Method != http.MethodGet || r.Request.Upgrade != "" {
		return false
	}
	if mode := field(r, "Sec-Fetch-Mode"); mode != "" {
		return mode == "navigate"
	}
	return strings.HasPrefix(field(r, "Accept"), "text/html") && field(r, "X-Requested-With") == ""
}

// isDeliberate reports whether the user, or a page of this origin, has asked for a request.
// Prefetches and embedded images do not count.
func isDeliberate(r *filter.Request) bool {
	if field(r, "Sec-Purpose") != "" || r.Request.Method != http.MethodPost && !isNavigation(r) {
		return false
	}
	if site := field(r, "Sec-Fetch-Site"); site != "" {
		return site == "same-origin" || site == "none"
	}
	if origin := field(r, "Origin"); origin != "" {
		return origin == originOf(r)
	}
	return strings.HasPrefix(field(r, "Referer"), originOf(r)+"/")
}

// forbidCaching keeps a response that sets a cookie out of caches. CDNs and nginx obey fields of
// their own before Cache-Control.
func forbidCaching(header *exchange.Fields) {
	for i := header.Len() - 1; i >= 0; i = min(i, header.Len()) - 1 {
		switch name := strings.ToLower(header.At(i).Name); {
		case strings.HasSuffix(name, "cache-control"), name == "surrogate-control", name == "edge-control", name == "x-accel-expires":
			header.DelName(name)
		}
	}
	header.Add("Cache-Control", "no-store")
}

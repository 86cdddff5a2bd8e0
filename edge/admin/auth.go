package admin

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
)

// authenticate sets the token and the actor of a request. Without a tokens file, everybody who
// reaches the loopback listener may write, except for web pages in a local browser.
func (s *Server) authenticate(r *request) error {
	r.actor, _, _ = net.SplitHostPort(r.RemoteAddr) // it is a TCP address
	if s.tokens == nil {
		r.token.write = true
		return checkBrowser(r.Request)
	}
	// RFC 6750, 2.1
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	text = strings.TrimLeft(text, " ")
	if len(r.Header.Values("Authorization")) != 1 || !strings.EqualFold(scheme, "Bearer") || text == "" {
		r.response.header.Set("WWW-Authenticate", `Bearer realm="grayfed"`)
		return problem(http.StatusUnauthorized, api.ProblemToken, "Unauthorized", "send Authorization: Bearer TOKEN, with a token from this edge's admin.tokens_file")
	}
	token, ok := s.tokens.find(text)
	if !ok {
		r.response.header.Set("WWW-Authenticate", `Bearer realm="grayfed", error="invalid_token"`)
		return problem(http.StatusUnauthorized, api.ProblemToken, "Unauthorized", "this edge's admin.tokens_file has no such token")
	}
	r.token, r.actor = token, r.actor+" "+token.name()
	return nil
}

// authorize returns an error if the role of the token does not allow the request.
func (r *request) authorize() error {
	switch t, e := &r.token, r.endpoint; {
	case e.preview:
		return r.authorizePreview()
	case t.previews != nil:
		return r.authorizePreviewer()
	case t.write || !e.write:
	case !e.workspace:
		return forbidden(api.ProblemRole, "this token may only read instances; "+r.Method+" needs one with the role write or register")
	case t.workspaces == nil:
		return forbidden(api.ProblemRole, "this token may only read; this needs one with the role write")
	case r.vars["workspace"] != "" && r.authorizeFor(r.vars["workspace"]) != nil:
		return r.authorizeFor(r.vars["workspace"])
	case t.diffOnly && !e.dryRun:
		return forbidden(api.ProblemRole, "this token may only show differences; this needs one with the role write")
	}
	// If the path names no service, the role register may only call health checks.
	if services := r.token.services; services != nil && !r.endpoint.health && !slices.Contains(services, r.vars["service"]) {
		return forbidden(api.ProblemRole, "this token is only for the instances of "+strings.Join(services, ", "))
	}
	return nil
}

// authorizeFor returns an error if the token is not for a workspace. Documents in files have none, so
// they need a token for all.
func (r *request) authorizeFor(workspace string) error {
	if t := &r.token; !t.write && !slices.Contains(t.workspaces, workspace) {
		return forbidden(api.ProblemRole, "this token is only for the workspaces "+strings.Join(t.workspaces, ", "))
	}
	return nil
}

// checkBrowser rejects requests from web pages. With DNS rebinding, Host is the page's host name.
// Origin and Sec-Fetch-Site reveal cross-site requests.
func checkBrowser(r *http.Request) error {
	host := (&url.URL{Host: r.Host}).Hostname()
	if !strings.EqualFold(host, "localhost") && !net.ParseIP(host).IsLoopback() {
		return forbidden(api.ProblemOrigin, "address this edge as localhost or by a loopback address")
	}
	for _, origin := range r.Header.Values("Origin") {
		from, err := url.Parse(origin)
		if err != nil || from.Host != r.Host {
			return forbidden(api.ProblemOrigin, "web pages of other origins may not call this edge")
		}
	}
	for _, site := range r.Header.Values("Sec-Fetch-Site") {
		if site != "same-origin" && site != "none" {
			return forbidden(api.ProblemOrigin, "web pages of other sites may not call this edge")
		}
	}
	return nil
}

func forbidden(kind api.ProblemType, detail string) error {
	return problem(http.StatusForbidden, kind, "Forbidden", detail)
}

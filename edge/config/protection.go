package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/filter/addresses"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Access returns who may use the route.
func (r *Route) Access() route.Access {
	access := route.Access{Workspace: r.Workspace, ServiceWorkspace: r.serviceWorkspace, Protected: r.authenticators != nil, Public: r.Public}
	for _, f := range r.Filters {
		switch o := f.Config.(type) {
		case auth.Options:
			access.Optional = o.Optional
		case addresses.Options:
			if access.AllowList = o.Allow != nil || o.AllowFile.Name != ""; access.AllowList && r.authenticators == nil {
				access.Protected, access.Optional = true, true
			}
		}
	}
	return access
}

// AuthText returns "sso or keys", "sso and keys", "sso or none", "public", or "" without the key auth.
func (r *Route) AuthText() string {
	for _, f := range r.Filters {
		if o, ok := f.Config.(auth.Options); ok {
			text := strings.Join(o.Any, " or ") + strings.Join(o.All, " and ")
			if o.Optional {
				text += " or none"
			}
			return text
		}
	}
	if r.Public {
		return public
	}
	return ""
}

// protectionWarnings returns a warning for each route without the key auth that covers a part of what a
// protected route covers.
func (d *Documents) protectionWarnings() (warnings Problems) {
	for _, r := range d.Routes {
		if r.Public || r.authenticators != nil {
			continue
		}
		for _, i := range slices.Sorted(d.Table.Overlapping(r.compiled)) {
			if found, allowed := r.exposes(d.Routes[i]); found != "" {
				warnings.add(d.byRef[Ref{KindRoute, r.ID}].name.problem(found, allowed))
				break
			}
		}
	}
	return warnings
}

// exposes describes how a public route takes requests that an overlapping route should protect. It
// returns "" if it does not.
func (r *Route) exposes(other *Route) (found, allowed string) {
	const confirm = "auth on this route too, or auth: public if this is meant"
	name := federation.Quote(other.ID)
	switch {
	case !other.Access().Protected, other.authenticators == nil && r.Access().AllowList:
	case r.compiled.Precedes(other.compiled):
		return fmt.Sprintf("a route without auth that takes requests from the protected route %s", name), confirm
	case r.Workspace != other.Workspace:
	case len(other.Methods)+len(other.Headers)+len(other.Query) > 0:
		return fmt.Sprintf("a route without auth that also covers the path of the protected route %s; requests there with other methods, headers or query are refused", name),
			"auth: public on this route if this is meant; to serve such requests, a route with the same host and path as " + name + " and auth: public"
	case r.Service == other.Service && !strings.EqualFold(r.Host, other.Host):
		return fmt.Sprintf("a route without auth that reaches the paths of the protected route %s under other host names", name), "the same host, " + confirm
	}
	return "", ""
}

// warnIfMatchesCredentials warns of a route that seems to check credentials, but only selects by them.
func (doc *draft) warnIfMatchesCredentials() {
	r := doc.route
	isCredential := func(m route.Match) bool {
		return strings.EqualFold(m.Name, "authorization") && (m.Present == nil || *m.Present)
	}
	if r.authenticators == nil && !r.Public && slices.ContainsFunc(r.Headers, isCredential) {
		doc.warnings.add(doc.spec.child("headers").place().problem("a condition on the header authorization; a request that fails it goes to a wider route",
			"auth with an Authenticator, or auth: public if this is meant"))
	}
}

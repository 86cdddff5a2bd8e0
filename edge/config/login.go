package config

import (
	"fmt"
	"net/http"

	"github.com/grayfed/grayfed/edge/filter/auth/oidc"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// loginWarnings returns a warning for each host on which the callback or the logout of an oidc
// authenticator would not reach it.
func (d *Documents) loginWarnings() (warnings Problems) {
	type endpoint struct{ authenticator, host, path string }
	seen := make(map[endpoint]bool)
	for _, r := range d.Routes {
		for _, doc := range r.authenticators {
			options, ok := doc.authenticator.Method.(oidc.Options)
			if !ok {
				continue
			}
			for _, own := range [][2]string{{"callback_path", options.CallbackPath}, {"logout_path", options.LogoutPath}} {
				key, path := own[0], own[1]
				if seen[endpoint{doc.Name, r.Host, path}] {
					continue
				}
				seen[endpoint{doc.Name, r.Host, path}] = true
				if fate := d.missesLogin(r, doc, path); fate != "" {
					warnings.add(d.byRef[Ref{KindRoute, r.ID}].name.problem(
						fmt.Sprintf("a route with the authenticator %s, whose %s %s %s", federation.Quote(doc.Name), key, path, fate),
						fmt.Sprintf("a route for GET %s on the same host with auth: %s, or another %s", path, doc.Name, key)))
				}
			}
		}
	}
	return warnings
}

// missesLogin says what happens to a GET of a path on a route's host. It returns "" if the
// authenticator gets the request.
func (d *Documents) missesLogin(r *Route, authenticator *decoded, path string) (fate string) {
	sample := r.compiled.Sample()
	sample.Method, sample.Path, sample.Query = http.MethodGet, path, ""
	index, _, result := d.Table.MatchSample(sample)
	if result != route.Matched {
		return "has no route"
	}
	for _, doc := range d.Routes[index].authenticators {
		if doc.Name == authenticator.Name {
			return ""
		}
		if other, ok := doc.authenticator.Method.(oidc.Options); ok && (other.CallbackPath == path || other.LogoutPath == path) {
			return "is answered by the authenticator " + federation.Quote(doc.Name)
		}
	}
	return "goes to the route " + federation.Quote(d.Routes[index].ID) + ", which does not use it"
}

package config

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/apikey"
	"github.com/grayfed/grayfed/edge/filter/auth/basic"
	"github.com/grayfed/grayfed/edge/filter/auth/external"
	"github.com/grayfed/grayfed/edge/filter/auth/introspection"
	"github.com/grayfed/grayfed/edge/filter/auth/jwt"
	"github.com/grayfed/grayfed/edge/filter/auth/mtls"
	"github.com/grayfed/grayfed/edge/filter/auth/oidc"
	"github.com/grayfed/grayfed/federation"
)

// authMethods lists the methods of an Authenticator. To add a method, add one line.
var authMethods = []authMethod{
	methodKey[jwt.Options]("jwt", "Checks JSON Web Tokens."),

	methodKey[oidc.Options]("oidc", "Logs browsers in at an OpenID Connect provider."),

	methodKey[apikey.Options]("api_keys", "Checks API keys against their hashes."),
	methodKey[basic.Options]("basic", "Checks user names and passwords, as HTTP basic sends them."),
	methodKey[mtls.Options]("mtls", "Checks the names in the client certificate that the listener has verified."),
	methodKey[introspection.Options]("introspection", "Asks an OAuth2 server about bearer tokens."),
	methodKey[external.Options]("external", "Lets an authorization service decide, by HTTP or gRPC."),
}

type authMethod struct {
	key, meaning string
	read         func(*draft, *object) auth.MethodConfig
}

// methodKey returns a method whose settings are the struct T, as [filterKey] does for a filter.
func methodKey[T auth.MethodConfig](key, meaning string) authMethod {
	return authMethod{key, meaning, func(doc *draft, o *object) auth.MethodConfig { return readTagged[T](doc, o) }}
}

// authenticator is an Authenticator document.
type authenticator struct {
	*auth.Authenticator
	key string // of the method
}

func (doc *draft) readAuthenticator() {
	o, a := doc.spec, &authenticator{Authenticator: &auth.Authenticator{Name: doc.Name, Workspace: doc.workspace}}
	doc.authenticator = a
	doc.nameKey.expect(doc.Name != public, `a name other than public, which "auth: public" uses`)
	var keys []string
	for _, m := range authMethods {
		keys = append(keys, m.key)
		o.optional(m.key, m.meaning, func(o *object) {
			if a.Method != nil && !o.d.describing {
				o.reject(m.key+" and "+a.key, "one method; a route can combine authenticators with any or all")
			}
			a.Method, a.key = m.read(doc, o), m.key
			o.validate(a.checkMethod())
		})
	}
	if a.Method == nil {
		o.reject("no method", oneOf(keys))
	}
	o.textMapping("claims_to_headers", &a.ClaimsToHeaders, `The header that carries this claim; "" turns a default off.`).
		otherwise("sub: X-User-ID, scope: X-Scopes").doc("Claims that the upstream gets as headers, in addition to the defaults.")
	o.validate(a.Validate())
	a.Version = federation.FingerprintOf(a.key, 0, []byte(encode(a.Method))).String()
}

func (a *authenticator) checkMethod() error {
	_, err := a.Method.Build(auth.Env{Host: filter.NewHost(filter.HostOptions{}), Name: a.Name, Workspace: a.Workspace})
	return err
}

// withSecrets returns a copy with the values of its secrets.
func (a *authenticator) withSecrets(values map[string]string) (*auth.Authenticator, error) {
	next := *a.Authenticator
	next.Method = loadSecrets(a.Method, values)
	next.Version += fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", values)))
	return &next, (&authenticator{Authenticator: &next}).checkMethod()
}

// public is the value of auth that says that a route needs no credentials on purpose.
const public = "public"

// readAuth reads a route's key auth: a mapping, the name of one authenticator, or "public".
func (b *setBuilder) readAuth(doc *draft) {
	const meaning = "Who may use the route: a mapping, the name of one Authenticator, or public, which silences the warning about a route below a protected one."
	const allowed = "the name of an Authenticator, public, or a mapping such as { any: [a, b] }"
	o, r := doc.spec, doc.route
	var options auth.Options
	var names []*key
	if o.hasForm("auth", true) {
		o.optional("auth", meaning, func(o *object) {
			options = readTagged[auth.Options](doc, o)
			o.validate(options.Validate())
			list, _ := options.Names()
			names = o.child(list).items
		})
	}
	if o.hasForm("auth", false) {
		var name string
		k := read(o, "auth", &name, form{is: aText}, func(k *key, _ form) (string, bool) {
			return k.node.Value, k.expect(k.node.Kind == yaml.ScalarNode, allowed)
		}).otherwise("no credentials are needed")
		if r.Public = name == public; o.entries["auth"] != nil && k.node == nil {
			o.rejectName("auth", "auth without a value", allowed)
		} else if k.accepted() && !r.Public {
			options.Any, names = []string{name}, []*key{k}
		}
	}
	for _, k := range names {
		if k.accepted() {
			b.findAuthenticator(doc, k)
		}
	}
	if len(names) > 0 {
		r.Filters = append(r.Filters, Filter{"auth", options})
	}
}

// findAuthenticator notes the authenticator that k names. It must be in the route's workspace.
func (b *setBuilder) findAuthenticator(doc *draft, k *key) {
	name := k.node.Value
	switch found := b.authenticators[name]; {
	case found != nil && found.workspace == doc.workspace:
		doc.route.authenticators = append(doc.route.authenticators, found)
	case found != nil:
		k.reject(fmt.Sprintf("authenticator %s of workspace %s", federation.Quote(name), found.workspace), "authenticators of workspace "+doc.workspace)
	default:
		similar := federation.Similar(name, slices.Collect(maps.Keys(b.authenticators)))
		k.reject("authenticator "+federation.Quote(name)+", which no document declares", suggest(similar, "an Authenticator document of that name"))
	}
}

// rejectClaimHeader rejects a key that reads the header of a claim. The edge removes that header first,
// and sets it only after the limits have decided.
func (r *Route) rejectClaimHeader(k *key, header string) {
	for _, doc := range r.authenticators {
		if claim := doc.authenticator.ClaimIn(header); claim != "" {
			k.reject("header "+federation.Quote(header)+", which only the upstream gets", "the claim "+federation.Quote(claim)+" instead")
			return
		}
	}
}

// authenticatorsOf returns a route's authenticators, with the values of secrets if the set is from WithSecrets.
func (d *Documents) authenticatorsOf(r *Route) (all []*auth.Authenticator) {
	for _, doc := range r.authenticators {
		a := doc.authenticator.Authenticator
		if secrets := d.resolvedOf(doc.Ref); secrets != nil && !secrets.unusable {
			a = secrets.authenticator
		}
		all = append(all, a)
	}
	return all
}

package auth

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/cel-go/cel"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// Options say who may use a route.
type Options struct {
	Any        []string            `key:"any" doc:"Authenticators of which one must accept the request; they are tried in this order."`
	All        []string            `key:"all" doc:"Authenticators that must all accept the request; the first that has a claim decides it."`
	Optional   bool                `key:"optional" doc:"Lets requests without credentials pass, without claims; wrong credentials are still refused."`
	Scopes     []string            `key:"scopes" doc:"Scopes that the client must all have."`
	Claims     map[string][]string `key:"claims" item:"The claim must be one of these values, or a list with one of them." doc:"Claims that the client must all have."`
	Expression string              `key:"expression" doc:"CEL expression over claims, scopes and request that must be true."`

	// Authenticators are those that Any or All name, in their order.
	Authenticators []*Authenticator `json:"-"`
}

var _ filter.Config = Options{}

// MaxAuthenticators is how many authenticators a route may have.
const MaxAuthenticators = 8

// Names returns the key that lists the authenticators, and its value.
func (o Options) Names() (key string, names []string) {
	if o.All != nil {
		return "all", o.All
	}
	return "any", o.Any
}

// Validate checks all but the authenticators. The error is a [federation.FieldErrors].
func (o Options) Validate() error {
	_, err := o.check()
	return err
}

// check validates the options, and returns the compiled expression, if there is one.
func (o Options) check() (cel.Program, error) {
	expression, err := compileExpression(o.Expression)
	wrong, ok := errors.AsType[federation.FieldErrors](err)
	if err != nil && !ok {
		return nil, err
	}
	switch key, names := o.Names(); {
	case o.Any != nil && o.All != nil:
		wrong.Add("all", "all and any", "one of them")
	case len(names) == 0 || len(names) > MaxAuthenticators:
		wrong.Add(key, fmt.Sprintf("%d authenticators", len(names)), fmt.Sprintf("1 to %d names in any or all", MaxAuthenticators))
	case len(slices.Compact(slices.Sorted(slices.Values(names)))) < len(names):
		wrong.Add(key, "an authenticator twice", "each once")
	}
	for i, scope := range o.Scopes { // RFC 6749, section 3.3
		if scope == "" || strings.ContainsFunc(scope, func(c rune) bool { return c <= ' ' || c > '~' || c == '"' || c == '\\' }) {
			wrong.Add(fmt.Sprintf("scopes[%d]", i), federation.Quote(scope), "one scope: printable ASCII without spaces, quotes and backslashes")
		}
	}
	for _, claim := range slices.Sorted(maps.Keys(o.Claims)) {
		if values := o.Claims[claim]; len(values) == 0 || slices.Contains(values, "") {
			wrong.Add(filter.FieldOf("claims", claim), "no value", "a list of the values that are allowed")
		}
	}
	if o.Optional && (len(o.Scopes) > 0 || len(o.Claims) > 0) {
		wrong.Add("optional", "optional with scopes or claims, which a client could avoid by sending no credentials", "one of them, or an expression")
	}
	return expression, wrong.Err()
}

// Compile implements [filter.Config].
func (o Options) Compile(route filter.Route, _ []filter.Filter) (filter.Filter, error) {
	expression, err := o.check()
	if err != nil {
		return nil, err
	}
	if _, names := o.Names(); len(names) != len(o.Authenticators) {
		return nil, fmt.Errorf("auth: %d names, but %d authenticators", len(names), len(o.Authenticators))
	}
	g := &guard{Options: o, route: route.ID, expression: expression, log: route.Host.Log}
	// IIS, and frameworks such as Laminas and older Symfony, serve the path in these instead of the request's.
	g.identityHeaders = []string{"X-Original-URL", "X-Rewrite-URL"}
	for _, a := range o.Authenticators {
		method, err := a.share(route.Host)
		headers, wrong := a.claimHeaders()
		if err = cmp.Or(err, wrong); err != nil {
			return nil, err
		}
		g.methods = append(g.methods, routeMethod{sharedMethod: method, headers: headers})
		// The defaults too: a service may believe them even if this authenticator does not set them.
		g.identityHeaders = slices.AppendSeq(append(g.identityHeaders, method.UpstreamHeaders...), maps.Values(DefaultClaimsToHeaders()))
		for _, h := range headers {
			g.identityHeaders = append(g.identityHeaders, h.header)
		}
	}
	for i, m := range g.methods {
		g.credentialHeaders = append(g.credentialHeaders, m.CredentialHeader)
		for _, other := range g.methods {
			g.methods[i].isReplaced = g.methods[i].isReplaced ||
				slices.ContainsFunc(other.headers, func(h claimHeader) bool { return exchange.Lookalike(h.header, m.CredentialHeader) })
		}
	}
	return g, nil
}

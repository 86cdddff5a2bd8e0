// Package auth decides who may use a route. It asks the route's authenticators who the client is,
// checks scopes, claims and an expression, and passes claims on as headers. Each way to
// authenticate is a [Method] in a package below this one.
package auth

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"

	"github.com/google/cel-go/cel"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/identity"
)

// guard is the compiled [Options] of one route. It is immutable.
type guard struct {
	Options
	route                              string
	methods                            []routeMethod
	identityHeaders, credentialHeaders []string
	expression                         cel.Program // nil if there is none
	log                                *slog.Logger
}

type routeMethod struct {
	*sharedMethod
	headers    []claimHeader
	isReplaced bool // a claim takes the place of its credentials
}

var _ interface {
	filter.DecisionFilter
	filter.ResponseFilter
	filter.IdentityFilter
	filter.Sharer
} = (*guard)(nil)

// state is what the methods have said of a request.
type state struct {
	identities [MaxAuthenticators]*identity.Identity // by the index of the method; nil unless it has accepted
	joined     identity.Identity
	header     []exchange.Field // for the response
}

// Shared implements [filter.Sharer].
func (g *guard) Shared() (shared []any) {
	for _, m := range g.methods {
		shared = append(shared, m.sharedMethod)
	}
	return shared
}

// IdentityHeaders implements [filter.IdentityFilter].
func (g *guard) IdentityHeaders() (sets, reads []string) {
	return g.identityHeaders, g.credentialHeaders
}

// Request implements [filter.Filter].
func (g *guard) Request(r *filter.Request) *filter.LocalReply {
	s := filter.State[state](r)
	m, result := g.authenticate(r, s)
	insufficient := false
	if result.Outcome == Accepted || g.Optional && result.Outcome == Missing && s.identities[0] == nil {
		reason := g.authorize(r)
		if insufficient = reason != "" && result.Outcome == Accepted; reason == "" {
			m.count(r, result.Outcome)
			return nil
		} else if insufficient {
			result = Result{Outcome: Forbidden, Reason: reason}
		}
	}
	r.Identity = nil
	m.count(r, result.Outcome)
	return g.refuse(r, m, result, insufficient)
}

func (m *routeMethod) count(r *filter.Request, outcome Outcome) {
	if !r.DryRun {
		m.results[outcome].Inc()
	}
}

// authenticate returns the method that decides, and its result. It sets r.Identity.
func (g *guard) authenticate(r *filter.Request, s *state) (decider *routeMethod, decision Result) {
	for i := range g.methods {
		m := &g.methods[i]
		result := m.Authenticate(r)
		if result.Outcome == Accepted {
			if result.Identity == nil {
				result.Identity = noClaims
			}
			if s.identities[i] = result.Identity; result.Header != nil {
				s.header = append(s.header, result.Header...)
			}
		}
		if g.All != nil && result.Outcome != Accepted {
			return m, result
		}
		// Of equal outcomes, one with a reply of its own wins: a browser is sent to the login.
		if decider == nil || result.Outcome > decision.Outcome || result.Outcome == decision.Outcome && decision.Reply == nil && result.Reply != nil {
			decider, decision = m, result
		}
		if g.All == nil && result.Outcome >= Answered {
			break
		}
	}
	if r.Identity = decision.Identity; len(g.All) > 1 {
		s.joined.Join(s.identities[:len(g.methods)])
		r.Identity = &s.joined
	}
	return decider, decision
}

var noClaims = new(identity.Identity)

// authorize returns why the client may not use the route, or "".
func (g *guard) authorize(r *filter.Request) (reason string) {
	for _, wanted := range g.Scopes {
		found := false
		r.Identity.Scopes(func(scope string) bool { found = scope == wanted; return !found })
		if !found {
			return "scope " + wanted + " is missing"
		}
	}
	if len(g.Claims) > 0 {
		for claim, values := range g.Claims {
			if !slices.ContainsFunc(values, func(value string) bool { return r.Identity.Has(claim, value) }) {
				return "claim " + claim + " has none of the allowed values"
			}
		}
	}
	if g.expression != nil {
		return evaluate(g.expression, r)
	}
	return ""
}

// Decided implements [filter.DecisionFilter]. Filters in between still see the credentials.
func (g *guard) Decided(r *filter.Request) *filter.LocalReply {
	s := filter.State[state](r)
	g.removeParameters(r)
	setsAny := false
	for i := range g.methods {
		m, accepted := &g.methods[i], s.identities[i] != nil
		setsAny = setsAny || accepted && m.SetsAnyHeader
		if m.forwarding != nil {
			m.forwarding.Forward(r, accepted)
		}
		if m.isReplaced || !accepted && m.CredentialHeader != "" && !g.hasChecked(s, m.CredentialHeader) {
			r.Request.Header.DelLike(m.CredentialHeader)
		}
	}
	if setsAny {
		g.removeClaimHeaders(r, s)
	}
	start := r.Request.Header.Len()
	for i := range g.methods {
		for _, h := range g.methods[i].headers {
			isSet := func(f exchange.Field) bool { return exchange.Lookalike(h.header, f.Name) }
			if s.identities[i] != nil && (i == 0 || !slices.ContainsFunc(r.Request.Header.All()[start:], isSet)) {
				addClaim(r, s.identities[i], h)
			}
		}
	}
	return nil
}

// removeClaimHeaders removes the headers for which there is a claim.
func (g *guard) removeClaimHeaders(r *filter.Request, s *state) {
	for i := range g.methods {
		for _, h := range g.methods[i].headers {
			if id := s.identities[i]; id.Claim(h.claim) != "" || h.claim == "scope" && id.Claim("scp") != "" {
				r.Request.Header.DelLike(h.header)
			}
		}
	}
}

func (g *guard) removeParameters(r *filter.Request) {
	for i := range g.methods {
		if name := g.methods[i].CredentialParameter; name != "" {
			RemoveParameter(r, name)
		}
	}
}

// hasChecked reports whether a method has accepted the credentials in a header.
func (g *guard) hasChecked(s *state, header string) bool {
	for i := range g.methods {
		if s.identities[i] != nil && exchange.EqualFold(g.methods[i].CredentialHeader, header) {
			return true
		}
	}
	return false
}

// addClaim adds a claim to the request's header. Scopes are separated by spaces, and the items of
// any other list by commas.
func addClaim(r *filter.Request, id *identity.Identity, h claimHeader) {
	start := len(r.Text)
	var separator byte // none for a single value
	add := func(value string) bool {
		if len(r.Text) > start {
			r.Text = append(r.Text, separator)
		}
		r.Text = appendValue(r.Text, value, separator)
		return true
	}
	if h.claim == "scope" {
		separator = ' '
		id.Scopes(add)
	} else {
		if strings.HasPrefix(id.Claim(h.claim), "[") {
			separator = ','
		}
		id.Values(h.claim, add)
	}
	if len(r.Text) > start {
		r.Request.Header.Append(exchange.Field{Name: h.header, Value: exchange.View(r.Text[start:]), Valid: true})
	}
}

// appendValue percent-encodes the bytes that a header cannot carry, the separator, and spaces at
// either end. An upstream would trim these, and take the user "admin " for "admin".
func appendValue(b []byte, value string, separator byte) []byte {
	const digits = "0123456789ABCDEF"
	from := 0
	for i := range len(value) {
		if c := value[i]; c < ' ' || c == 0x7f || c == separator || c == ' ' && (i == 0 || i == len(value)-1) {
			b, from = append(append(b, value[from:i]...), '%', digits[c>>4], digits[c&15]), i+1
		}
	}
	return append(b, value[from:]...)
}

// Response implements [filter.ResponseFilter].
func (g *guard) Response(r *filter.Request) {
	g.removeParameters(r) // for the access log, if a filter has replied before Decided
	for _, field := range filter.State[state](r).header {
		if exchange.EqualFold(field.Name, "Cache-Control") {
			r.Response.Header.DelName(field.Name)
		}
		r.Response.Header.Add(field.Name, field.Value)
	}
	for i := range g.methods {
		if m := g.methods[i].responding; m != nil {
			m.Respond(r)
		}
	}
}

// The replies say nothing of why credentials were refused, so they help no attacker.
var replies = [...]*filter.LocalReply{
	Missing:     {Status: 401, Reason: "unauthenticated", Detail: "this route needs credentials"},
	Invalid:     {Status: 401, Reason: "invalid-credentials", Detail: "the credentials are not valid"},
	Malformed:   {Status: 400, Reason: "malformed-credentials", Detail: "the request has more than one set of credentials"},
	Forbidden:   {Status: 403, Reason: "forbidden", Detail: "the client may not use this route"},
	Unavailable: {Status: 503, Reason: "auth-unavailable", Detail: "the credentials cannot be checked at the moment"},
	Answered:    filter.Interrupted,
}

// bearerErrors are the error codes of RFC 6750, section 3.1.
var bearerErrors = [Accepted]string{Invalid: "invalid_token", Malformed: "invalid_request", Forbidden: "insufficient_scope"}

// refuse returns the reply for a result. insufficient is whether the route's own rules have caused it.
func (g *guard) refuse(r *filter.Request, decider *routeMethod, result Result, insufficient bool) *filter.LocalReply {
	if result.Outcome != Answered || result.Reason != "" {
		r.Refusal = join(r, decider.name, ": ", cmp.Or(result.Reason, outcomeLabels[result.Outcome]+" credentials"))
	}
	if result.Outcome == Unavailable && !r.DryRun {
		g.log.Warn("credentials cannot be checked, refusing requests", "authenticator", decider.name, "route", g.route, "reason", strings.Clone(result.Reason))
	}
	for _, field := range result.Header {
		r.ReplyHeader.Add(field.Name, field.Value)
	}
	switch {
	case result.Reply != nil:
		return result.Reply
	case result.Outcome == Unavailable:
		r.ReplyHeader.Set(exchange.FieldRetryAfter, "1")
	case result.Outcome != Forbidden || insufficient:
		g.challenge(r, decider, result.Outcome)
	}
	return replies[result.Outcome]
}

// challenge adds WWW-Authenticate, once for each scheme of the route.
func (g *guard) challenge(r *filter.Request, decider *routeMethod, outcome Outcome) {
	for i, m := range g.methods {
		isFirst := !slices.ContainsFunc(g.methods[:i], func(other routeMethod) bool { return other.Scheme == m.Scheme })
		isBearerError := m.Scheme == "Bearer" && decider.Scheme == m.Scheme && outcome != Missing
		if m.Scheme == "" || !isFirst || !isBearerError && outcome > Invalid {
			continue
		}
		value := join(r, m.Scheme, ` realm="`, m.name, `"`)
		switch {
		case m.Scheme == "Basic":
			value = join(r, value, `, charset="UTF-8"`)
		case isBearerError:
			if value = join(r, value, `, error="`, bearerErrors[outcome], `"`); outcome == Forbidden && len(g.Scopes) > 0 {
				value = join(r, value, `, scope="`, strings.Join(g.Scopes, " "), `"`)
			}
		}
		r.ReplyHeader.Add("WWW-Authenticate", value)
	}
}

// join concatenates texts in the request's memory.
func join(r *filter.Request, texts ...string) string {
	start := len(r.Text)
	for _, text := range texts {
		r.Text = append(r.Text, text...)
	}
	return exchange.View(r.Text[start:])
}

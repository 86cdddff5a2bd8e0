package auth

import (
	"fmt"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// Authenticator is a method with a name, which routes refer to. It is immutable.
type Authenticator struct {
	Name, Workspace string
	Method          MethodConfig
	// ClaimsToHeaders adds to and changes [DefaultClaimsToHeaders]. An empty name removes a claim.
	ClaimsToHeaders map[string]string
	// Version identifies Method with the values of its secrets.
	Version string `json:"-"`
}

// DefaultClaimsToHeaders returns the claims that upstreams get unless an authenticator says otherwise.
func DefaultClaimsToHeaders() map[string]string {
	return map[string]string{"sub": "X-User-ID", "scope": "X-Scopes"}
}

// claimHeader is a claim that the upstream gets as a header.
type claimHeader struct{ claim, header string }

// claimHeaders returns the mapping in effect. The error is a [federation.FieldErrors].
func (a *Authenticator) claimHeaders() (headers []claimHeader, _ error) {
	all := DefaultClaimsToHeaders()
	for claim, header := range all { // another claim may take a default's header
		if slices.ContainsFunc(slices.Collect(maps.Values(a.ClaimsToHeaders)), func(h string) bool { return exchange.Lookalike(header, h) }) {
			delete(all, claim)
		}
	}
	maps.Copy(all, a.ClaimsToHeaders)
	var wrong federation.FieldErrors
	for _, claim := range slices.Sorted(maps.Keys(all)) {
		header := all[claim]
		if header == "" {
			continue
		}
		allowed := filter.HeaderRule(header)
		if allowed == "" && exchange.LookupField(header) != exchange.FieldOther {
			allowed = "no field that the edge reads or sets"
		} else if slices.ContainsFunc(headers, func(h claimHeader) bool { return exchange.Lookalike(h.header, header) }) {
			allowed = "each header for one claim"
		}
		if allowed != "" {
			wrong.Add(filter.FieldOf("claims_to_headers", claim), "header "+federation.Quote(header), allowed)
		}
		headers = append(headers, claimHeader{claim, header})
	}
	return headers, wrong.Err()
}

// ClaimIn returns the claim that the upstream gets in a header, or "".
func (a *Authenticator) ClaimIn(header string) string {
	headers, _ := a.claimHeaders() // Validate reports the error
	for _, h := range headers {
		if exchange.Lookalike(h.header, header) {
			return h.claim
		}
	}
	return ""
}

// Validate checks all but the method. The error is a [federation.FieldErrors].
func (a *Authenticator) Validate() error {
	_, err := a.claimHeaders()
	return err
}

// sharedMethod is the method of an authenticator, which all its routes use.
type sharedMethod struct {
	Method
	Description
	name       string
	forwarding ForwardingMethod // nil if the method is none
	responding RespondingMethod // likewise
	results    [Accepted + 1]prometheus.Counter
}

// Shared implements [filter.Sharer].
func (m *sharedMethod) Shared() []any { return []any{m.Method} }

func (a *Authenticator) share(host *filter.Host) (*sharedMethod, error) {
	return filter.Share(host, [...]string{a.Workspace, a.Name, a.Version}, func() (*sharedMethod, error) {
		method, err := a.Method.Build(Env{Host: host, Name: a.Name, Workspace: a.Workspace})
		if err != nil {
			return nil, fmt.Errorf("authenticator %q: %w", a.Name, err)
		}
		m := &sharedMethod{Method: method, Description: method.Describe(), name: a.Name}
		m.forwarding, _ = method.(ForwardingMethod)
		m.responding, _ = method.(RespondingMethod)
		for outcome, label := range outcomeLabels {
			m.results[outcome] = metricsOf(host).results.WithLabelValues(a.Name, label)
		}
		return m, nil
	})
}

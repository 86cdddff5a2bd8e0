// Package external lets a service decide about each request, by HTTP or by Envoy's ext_authz
// protocol for gRPC.
package external

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/edge/identity"
)

type method struct {
	Options
	service   url.URL
	transport *http.Transport
	calls     chan struct{} // has an element for each call in flight
	heldBytes atomic.Int64  // of the bodies that wait for a verdict
}

var _ interface {
	auth.ForwardingMethod
	auth.RespondingMethod
	filter.Task
} = (*method)(nil)

// consents are the verdicts that wait for Forward and Respond. A route may ask several services.
type consents map[*method]*verdict

// Describe implements [auth.Method].
func (m *method) Describe() auth.Description {
	// The service must see the client's credentials even if it replaces them, so Forward removes those.
	isCredential := func(name string) bool { return has([]string{"Authorization", "Cookie"}, name) }
	d := auth.Description{UpstreamHeaders: slices.DeleteFunc(slices.Clone(m.UpstreamHeaders), isCredential), SetsAnyHeader: true}
	if m.sends("Authorization") || has(m.UpstreamHeaders, "Authorization") {
		d.CredentialHeader = "Authorization"
	}
	return d
}

// Run implements [filter.Task].
func (m *method) Run(ctx context.Context) {
	<-ctx.Done()
	m.transport.CloseIdleConnections()
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	if r.DryRun { // a service may count or record what it is asked
		return auth.Result{Outcome: auth.Accepted}
	}
	if r.Request.Header.Count(exchange.FieldAuthorization) > 1 { // service and upstream might read different ones
		return auth.Result{Outcome: auth.Malformed}
	}
	var body *heldBody
	if m.MaxBodyBytes > 0 && r.Request.Body != nil {
		body = new(heldBody)
		defer func() { m.heldBytes.Add(-body.counted) }()
		if refusal := m.hold(r, body); refusal != nil {
			return *refusal
		}
	}
	var v *verdict
	var err error
	if reply := r.Wait(m.Timeout, func(ctx context.Context) { v, err = m.ask(ctx, r, body) }); reply != nil {
		return auth.Result{Outcome: auth.Answered, Reply: reply}
	}
	if err == nil {
		err = v.check()
	}
	switch {
	case err != nil:
		return auth.Result{Outcome: auth.Unavailable, Reason: "ask the authorization service: " + err.Error()}
	case !v.allowed:
		return deny(r, v)
	}
	return m.accept(r, v)
}

func (m *method) ask(ctx context.Context, r *filter.Request, body *heldBody) (*verdict, error) {
	select {
	case m.calls <- struct{}{}:
		defer func() { <-m.calls }()
	case <-ctx.Done():
		return nil, errors.New("all calls were in use (max_calls)")
	}
	if m.Protocol == envoyGRPC {
		return m.askGRPC(ctx, r, body)
	}
	return m.askHTTP(ctx, r, body)
}

func (m *method) accept(r *filter.Request, v *verdict) auth.Result {
	result := auth.Result{Outcome: auth.Accepted}
	if len(v.claims) > 0 {
		var err error
		if result.Identity, err = identity.New(v.claims); err != nil {
			return auth.Result{Outcome: auth.Unavailable, Reason: "read the authorization service's claims: " + err.Error()}
		}
	}
	all := filter.State[consents](r)
	if *all == nil {
		*all = make(consents)
	}
	(*all)[m] = v
	return result
}

// deny returns the result that passes the service's refusal on to the client.
func deny(r *filter.Request, v *verdict) auth.Result {
	result := auth.Result{
		Outcome: auth.Forbidden, Reason: fmt.Sprintf("the authorization service answered %d", v.status),
		Reply: &filter.LocalReply{Status: v.status, Reason: "denied", Detail: "the authorization service has refused the request", Body: []byte{}},
	}
	if v.status == http.StatusUnauthorized || v.status/100 == 3 { // the client is asked to log in
		if result.Outcome = auth.Missing; r.Request.Header.Count(exchange.FieldAuthorization) > 0 {
			result.Outcome = auth.Invalid
		}
	}
	contentType, _ := r.Request.Header.Get(exchange.FieldContentType)
	passesBody := len(v.body) <= maxDenial && !exchange.Bodyless("", v.status) && !grpcwire.IsGRPC(contentType)
	if passesBody && v.body != nil {
		result.Reply.Body = v.body
	}
	for _, e := range v.response {
		if passesBody || !hasPrefix(e.name, "Content-") {
			result.Header = append(result.Header, exchange.Field{Name: e.name, Value: e.value})
		}
	}
	return result
}

// Forward implements [auth.ForwardingMethod].
func (m *method) Forward(r *filter.Request, accepted bool) {
	if !accepted {
		return
	}
	replaced := slices.Clone(m.UpstreamHeaders)
	v := (*filter.State[consents](r))[m]
	if v == nil { // a dry run
		return
	}
	for _, e := range v.request {
		if e.action == set || e.action == remove {
			replaced = append(replaced, e.name)
		}
	}
	r.RemoveHeaders(replaced) // also from the trailer
	apply(&r.Request.Header, v.request)
	for _, e := range v.query {
		if auth.RemoveParameter(r, e.name); e.action == set {
			r.Request.Query = strings.TrimPrefix(r.Request.Query+"&"+url.QueryEscape(e.name)+"="+url.QueryEscape(e.value), "&")
			r.Request.HasQuery = true
		}
	}
}

// Respond implements [auth.RespondingMethod].
func (m *method) Respond(r *filter.Request) {
	if v := (*filter.State[consents](r))[m]; v != nil {
		apply(&r.Response.Header, v.response)
	}
}

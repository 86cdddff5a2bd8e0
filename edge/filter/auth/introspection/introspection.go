// Package introspection authenticates clients by asking an authorization server about their
// bearer tokens (RFC 7662).
package introspection

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/identity"
)

const (
	maxToken  = 16 << 10
	maxAnswer = 64 << 10
	// invalidTTL is short, because a new token may be unknown to a replica of the server.
	invalidTTL = 2 * time.Second
	// leeway is for nbf. The server has just called the token active, so its clock may be ahead.
	leeway = time.Minute
)

type method struct {
	Options
	secret string
	client *http.Client
	queue  *auth.Queue
	// There are two caches, so that random tokens cannot push valid ones out.
	valid, invalid *auth.Cache[auth.Result]
}

var _ interface {
	auth.ForwardingMethod
	filter.Task
} = (*method)(nil)

// Describe implements [auth.Method].
func (*method) Describe() auth.Description {
	return auth.Description{Scheme: "Bearer", CredentialHeader: "Authorization"}
}

// Run implements [filter.Task].
func (m *method) Run(ctx context.Context) {
	<-ctx.Done()
	m.client.CloseIdleConnections()
}

// Forward implements [auth.ForwardingMethod].
func (m *method) Forward(r *filter.Request, accepted bool) {
	if accepted && m.StripToken {
		r.Request.Header.Del(exchange.FieldAuthorization)
	}
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	token, outcome := auth.Credentials(&r.Request.Header, "Authorization", "Bearer")
	if outcome != auth.Accepted {
		return auth.Result{Outcome: outcome}
	}
	key := auth.DigestOf(token)
	if result, ok := m.cached(key); ok {
		return result
	}
	if len(token) > maxToken || strings.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return auth.Result{Outcome: auth.Invalid, Reason: "the token is too long, or not printable ASCII"}
	}
	return m.queue.Do(r, key, m.Timeout, func(ctx context.Context) auth.Result { return m.check(ctx, key, token) })
}

func (m *method) cached(key auth.Digest) (auth.Result, bool) {
	now := time.Now()
	if result, ok := m.valid.Get(exchange.View(key[:]), now); ok {
		return result, true
	}
	return m.invalid.Get(exchange.View(key[:]), now)
}

// check asks the server, and caches what it says. It caches no failure.
func (m *method) check(ctx context.Context, key auth.Digest, token string) auth.Result {
	if result, ok := m.cached(key); ok { // another call may have ended just now
		return result
	}
	asked := time.Now()
	answer, err := m.ask(ctx, token)
	if err != nil {
		return auth.Result{Outcome: auth.Unavailable, Reason: err.Error()}
	}
	result, expires := m.judge(answer, time.Now(), asked.Add(m.CacheTTL))
	if result.Outcome == auth.Accepted && m.CacheTTL > 0 {
		m.valid.Put(string(key[:]), result, result.Identity.Size(), expires)
	} else if result.Outcome == auth.Invalid {
		m.invalid.Put(string(key[:]), result, len(result.Reason), asked.Add(invalidTTL))
	}
	return result
}

func (m *method) ask(ctx context.Context, token string) ([]byte, error) {
	form := url.Values{"token": {token}, "token_type_hint": {"access_token"}}
	if m.ClientAuth == "post" {
		form.Set("client_id", m.ClientID)
		form.Set("client_secret", m.secret)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, m.URL, strings.NewReader(form.Encode()))
	if err != nil {
		return nil, err
	}
	// The empty Idempotency-Key is not sent. It lets net/http try again if an idle connection was closed.
	request.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Accept": {"application/json"}, "Idempotency-Key": nil}
	switch m.ClientAuth {
	case "basic": // RFC 6749, section 2.3.1
		request.SetBasicAuth(url.QueryEscape(m.ClientID), url.QueryEscape(m.secret))
	case "bearer":
		request.Header.Set("Authorization", "Bearer "+m.secret)
	}
	switch status, answer, err := filter.Fetch(m.client, request, maxAnswer); {
	case err != nil:
		return nil, err
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return nil, fmt.Errorf("the introspection endpoint answered %d; check client_id, client_secret and client_auth", status)
	case status != http.StatusOK:
		return nil, fmt.Errorf("the introspection endpoint answered %d", status)
	default:
		return answer, nil
	}
}

// judge returns what an answer means, and until when. That is at most until.
func (o *Options) judge(answer []byte, now, until time.Time) (auth.Result, time.Time) {
	var members map[string]any // a struct would also take "Active"
	malformed := json.Unmarshal(answer, &members) != nil
	active, isBool := members["active"].(bool)
	id, err := identity.Parse(string(answer))
	if malformed || !isBool || err != nil {
		return auth.Result{Outcome: auth.Unavailable, Reason: "the introspection endpoint's answer is not a JSON object with a boolean active"}, now
	}
	seconds := func(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
	exp, hasExp := members["exp"].(float64)
	nbf, hasNbf := members["nbf"].(float64)
	var reason string
	switch {
	case !active:
		reason = "the token is not active"
	case !hasExp && members["exp"] != nil || !hasNbf && members["nbf"] != nil:
		reason = "exp or nbf is not a number"
	case hasExp && exp <= seconds(now):
		reason = "the token has expired"
	case nbf > seconds(now.Add(leeway)):
		reason = "the token is not valid yet"
	case o.Issuer != "" && members["iss"] != o.Issuer:
		reason = fmt.Sprintf("the issuer is %.100q", id.Claim("iss"))
	case !o.AnyAudience && !slices.ContainsFunc(o.Audiences, func(audience string) bool { return id.Has("aud", audience) }):
		reason = fmt.Sprintf("the audience is %.100q", id.Claim("aud"))
	case members["cnf"] != nil: // RFC 8705 and RFC 9449
		reason = "the token is bound to a key, which this method cannot check"
	default:
		reason = o.checkType(id)
	}
	if reason != "" {
		return auth.Result{Outcome: auth.Invalid, Reason: reason}, now
	}
	if hasExp && exp < seconds(until) {
		until = time.UnixMilli(int64(exp * 1000))
	}
	return auth.Result{Outcome: auth.Accepted, Identity: id}, until
}

// checkType returns why the token is not a bearer's access token, or "". Servers also call refresh
// tokens active. They tell them apart by one of three members, or by leaving token_type out.
func (o *Options) checkType(id *identity.Identity) (reason string) {
	if !o.AllowUntyped {
		reason = "the answer has no token_type, so this may be a refresh token; see allow_untyped"
	}
	for _, member := range [...]string{"token_type", "token_use", "typ"} {
		switch kind := id.Claim(member); strings.ToLower(kind) {
		case "":
		case "bearer", "access_token", "access", "at+jwt":
			reason = ""
		default:
			return fmt.Sprintf("%s is %.100q, so this is no access token for a bearer", member, kind)
		}
	}
	return reason
}

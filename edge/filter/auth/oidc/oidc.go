// Package oidc logs browsers in at an OpenID Connect provider, and keeps their sessions in
// encrypted cookies.
package oidc

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/jwt"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	cacheBytes = 32 << 20 // of decrypted cookies
	// patience is how long requests wait for a refresh while their tokens are still valid.
	patience = time.Second
	// shortWait is how long requests wait for the first discovery, and for a revocation.
	shortWait = 3 * time.Second
)

// method is the compiled [Options].
type method struct {
	Options
	now        func() time.Time
	cookieName cookieName
	sealer     sealer
	provider   *provider
	keys       *jwt.KeySet
	verifier   *jwt.Verifier
	renewals   *renewals
	opened     *auth.Cache[*openedCookie] // by the first part
	logins     chan struct{}              // slots, up to maxLogins
}

var _ interface {
	auth.Method
	auth.ForwardingMethod
	auth.RespondingMethod
	filter.Sharer
} = (*method)(nil)

type openedCookie struct {
	session
	rest [maxParts - 1]string
}

// state has the sessions that a request has shown. A route may have several providers.
type state [auth.MaxAuthenticators]use

type use struct {
	method        *method
	shown, latest *session
}

func (m *method) useOf(r *filter.Request) *use {
	s := filter.State[state](r)
	i := 0
	for s[i].method != nil && s[i].method != m {
		i++
	}
	s[i].method = m
	return &s[i]
}

// Shared implements [filter.Sharer].
func (m *method) Shared() []any { return []any{m.provider, m.keys, m.renewals} }

// Describe implements [auth.Method]. A 401 must have a challenge, and no scheme is registered for cookies.
func (m *method) Describe() auth.Description {
	if m.ForwardAccessToken { // the upstream believes this header, so a client must not fill it
		return auth.Description{Scheme: "Cookie", CredentialHeader: "Authorization"}
	}
	return auth.Description{Scheme: "Cookie"}
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	c, now := m.cookieName.read(r), m.now()
	s, err := m.open(r, &c, now)
	switch {
	case r.Path == m.CallbackPath:
		return m.finishLogin(r, c.browser, s)
	case r.Path == m.LogoutPath:
		return m.logOut(r, s)
	case errors.Is(err, errForged):
		return m.startLogin(r, auth.Invalid, err)
	case err != nil:
		return m.startLogin(r, auth.Missing, err)
	}
	return m.resume(r, s, now)
}

var (
	errNoSession = errors.New("no session cookie")
	errForged    = errors.New("the session cookie is damaged, forged, or from another host or secret")
	errTooOld    = errors.New("the session is older than session_lifetime")
	errExpired   = errors.New("the session's tokens have expired, and there is no refresh token")
	errNoToken   = errors.New("the session began without forward_access_token")
)

// open returns the session in a request's cookies. Its tokens may have expired.
func (m *method) open(r *filter.Request, c *cookies, now time.Time) (*session, error) {
	if c.parts[0] == "" {
		return nil, errNoSession
	}
	o, ok := m.opened.Get(c.parts[0], now)
	if !ok || o.rest != [maxParts - 1]string(c.parts[1:]) {
		o = new(openedCookie)
		sealed := c.sealed()
		if !m.sealer.open(purposeSession, sealed, &o.session) || o.readClaims() != nil {
			return nil, errForged
		}
		size := len(sealed) + o.identity.Size()
		for i, part := range c.parts[1:] {
			o.rest[i], size = strings.Clone(part), size+len(part)
		}
		m.opened.Put(c.parts[0], o, size, o.Expiry)
	}
	switch {
	case !strings.EqualFold(o.Host, hostOf(r)):
		return nil, errForged
	case !now.Before(m.endOf(&o.session)):
		return nil, errTooOld
	}
	return &o.session, nil
}

func (m *method) endOf(s *session) time.Time { return s.Created.Add(m.SessionLifetime) }

// resume judges a session, and refreshes its tokens if they are due.
func (m *method) resume(r *filter.Request, shown *session, now time.Time) auth.Result {
	e := m.renewals.lookUp(shown, now)
	if !r.DryRun && e.awaits(shown, now) {
		m.renewals.confirm(shown, now)
	}
	if !r.DryRun && e.ended == nil && e.latest.isDue(m.renewals.edge, now) {
		e = m.renewals.start(shown, m.now, m.refresh)
		timeout := callTimeout
		if now.Before(e.latest.Expiry) {
			timeout = min(patience-now.Sub(e.changed), e.latest.Expiry.Sub(now))
		}
		if e.done != nil && timeout > 0 {
			if reply := awaitClose(r, timeout, e.done); reply != nil {
				return auth.Result{Outcome: auth.Answered, Reply: reply}
			}
			now = m.now()
			e = m.renewals.lookUp(shown, now)
		}
	}
	if e.ended != nil {
		return m.startLogin(r, auth.Missing, e.ended)
	}
	u := m.useOf(r)
	u.shown, u.latest = shown, e.latest
	switch valid := now.Before(e.latest.Expiry); {
	case m.ForwardAccessToken && e.latest.AccessToken == "":
		return m.startLogin(r, auth.Missing, errNoToken)
	case valid:
		return auth.Result{Outcome: auth.Accepted, Identity: e.latest.identity}
	case e.latest.RefreshToken == "":
		return m.startLogin(r, auth.Missing, errExpired)
	case e.failure != nil:
		return auth.Result{Outcome: auth.Unavailable, Reason: "refreshing expired tokens: " + e.failure.Error()}
	}
	return auth.Result{Outcome: auth.Unavailable, Reason: "the tokens have expired, and their refresh has not ended"}
}

// awaitClose is [filter.Request.Wait] for a channel.
func awaitClose(r *filter.Request, timeout time.Duration, c <-chan struct{}) *filter.LocalReply {
	return r.Wait(timeout, func(ctx context.Context) { wait.For(ctx, c) })
}

// Forward implements [auth.ForwardingMethod].
func (m *method) Forward(r *filter.Request, accepted bool) {
	m.cookieName.remove(r)
	if accepted && m.ForwardAccessToken {
		start := len(r.Text)
		r.Text = append(append(r.Text, "Bearer "...), m.useOf(r).latest.AccessToken...)
		r.Request.Header.DelLike("Authorization")
		r.Request.Header.Add("Authorization", exchange.View(r.Text[start:]))
	}
}

// Respond implements [auth.RespondingMethod]. It looks the session up again, because a slow
// response must not undo a later refresh or a logout.
func (m *method) Respond(r *filter.Request) {
	u := m.useOf(r)
	if u.shown == nil {
		return
	}
	now := m.now()
	if e := m.renewals.lookUp(u.shown, now); e.ended == nil && e.latest != u.shown {
		for _, f := range m.cookieName.setSession(r, m.sealer.seal(purposeSession, e.latest), m.endOf(e.latest).Sub(now)) {
			r.Response.Header.Add(f.Name, f.Value)
		}
		forbidCaching(&r.Response.Header)
	}
}

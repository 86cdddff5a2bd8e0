package oidc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth/jwt"
	"github.com/grayfed/grayfed/edge/identity"
)

const (
	// leeway is the tolerance for a provider's clock.
	leeway = time.Minute
	// unknownLifetime is assumed if a refresh does not say how long its tokens are valid.
	unknownLifetime = 5 * time.Minute
	// With tokens that expire sooner than minLifetime, a browser would log in again and again.
	minLifetime = 2 * time.Second
	// maxSeconds keeps a lifetime from overflowing. It is longer than any session.
	maxSeconds = 365 * 24 * 3600
)

var (
	errTooLarge = fmt.Errorf("the tokens do not fit into %d cookies; ask the provider for fewer claims", maxParts)
	errUnusable = errors.New("the refreshed tokens cannot be used")
)

// tokens is the answer of a token endpoint.
type tokens struct {
	ID        string      `json:"id_token"`
	Access    string      `json:"access_token"`
	Refresh   string      `json:"refresh_token"`
	Scope     string      `json:"scope"`
	ExpiresIn json.Number `json:"expires_in"` // some providers send it as a string
}

// post sends a form as the client. It picks one way to authenticate and never tries another,
// because codes and refresh tokens may be used only once.
func (m *method) post(ctx context.Context, e *endpoints, endpoint string, form url.Values, result any) error {
	secret := strings.TrimSpace(m.ClientSecret.Value)
	basic := secret != "" && (slices.Contains(e.AuthMethods, "client_secret_basic") || !slices.Contains(e.AuthMethods, "client_secret_post"))
	if !basic {
		if form.Set("client_id", m.ClientID); secret != "" {
			form.Set("client_secret", secret)
		}
	}
	request, err := http.NewRequest(http.MethodPost, endpoint, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if basic {
		request.SetBasicAuth(url.QueryEscape(m.ClientID), url.QueryEscape(secret))
	}
	return m.provider.call(ctx, request, result)
}

// redeem exchanges an authorization code, and fills in a new session.
func (m *method) redeem(ctx context.Context, e *endpoints, s *session, form url.Values) (err error) {
	defer func() { m.provider.record("login", err) }()
	var t tokens
	if err := m.post(ctx, e, e.Token, form, &t); err != nil {
		return err
	}
	if t.ID == "" {
		return errors.New("the provider has sent no ID token")
	}
	return m.adopt(ctx, s, &t)
}

// refresh is a [refresher].
func (m *method) refresh(ctx context.Context, old *session) (_ *session, err error) {
	defer func() { m.provider.record("refresh", err) }()
	e, err := m.provider.endpoints(ctx)
	if err != nil {
		return nil, err
	}
	var t tokens
	if err := m.post(ctx, e, e.Token, url.Values{"grant_type": {"refresh_token"}, "refresh_token": {old.RefreshToken}}, &t); err != nil {
		return nil, err
	}
	next := *old
	next.Generation, next.Edge, next.RefreshToken = old.Generation+1, m.renewals.edge, cmp.Or(t.Refresh, old.RefreshToken)
	err = m.adopt(ctx, &next, &t)
	// Without the provider's keys the tokens cannot be used yet, but the old refresh token is spent.
	if lacksKey := errors.Is(err, jwt.ErrNoKeys) || errors.Is(err, jwt.ErrUnknownKey); err == nil || lacksKey && m.fits(&next) {
		return &next, err
	}
	return nil, fmt.Errorf("%w: %w", errUnusable, err)
}

// adopt checks tokens and puts them into a session. After an error the session is unchanged.
func (m *method) adopt(ctx context.Context, s *session, t *tokens) error {
	next := *s
	seconds, _ := t.ExpiresIn.Float64()
	if t.ID != "" {
		claims, err := m.verifier.Verify(ctx, t.ID, time.Now())
		if err == nil {
			err = m.checkClaims(claims, s)
		}
		if err != nil {
			return fmt.Errorf("checking the ID token: %w", err)
		}
		// The difference does not depend on whose clock is right.
		expires, _ := strconv.ParseFloat(claims.Claim("exp"), 64)
		issued, _ := strconv.ParseFloat(claims.Claim("iat"), 64)
		next.IDToken, seconds = t.ID, min(cmp.Or(seconds, expires-issued), expires-issued)
	} else if seconds == 0 {
		seconds = unknownLifetime.Seconds()
	}
	if seconds < minLifetime.Seconds() {
		return fmt.Errorf("the tokens are valid for only %.0f s", seconds)
	}
	if t.Access == "" || strings.ContainsFunc(t.Access, isNotVisible) {
		return errors.New("the provider has sent no usable access token")
	}
	if next.AccessToken = ""; m.ForwardAccessToken {
		next.AccessToken = t.Access
	}
	next.RefreshToken, next.Scope = cmp.Or(t.Refresh, s.RefreshToken), cmp.Or(t.Scope, s.Scope)
	next.setLifetime(m.now(), time.Duration(min(seconds, maxSeconds)*float64(time.Second)))
	if !m.fits(&next) {
		return errTooLarge
	}
	if err := next.readClaims(); err != nil {
		return err
	}
	*s = next
	return nil
}

func (m *method) fits(s *session) bool {
	return len(m.sealer.seal(purposeSession, s)) <= maxParts*partSize-len("4.")
}

// checkClaims applies the rules for ID tokens that go beyond those for any JWT (OpenID Connect
// Core 1.0, sections 3.1.3.7 and 12.2).
func (m *method) checkClaims(claims *identity.Identity, s *session) error {
	audiences := 0
	claims.Values("aud", func(string) bool { audiences++; return true })
	party, nonce, isRefresh := claims.Claim("azp"), claims.Claim("nonce"), s.identity != nil
	switch {
	case party != m.ClientID && (party != "" || audiences > 1):
		return errors.New("azp is not this client")
	case nonce != s.ID && (nonce != "" || !isRefresh):
		return errors.New("the nonce is not that of this login")
	case isRefresh && claims.Claim("sub") != s.identity.Claim("sub"):
		return errors.New("sub is not the user who has logged in")
	}
	return nil
}

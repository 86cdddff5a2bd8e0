package authtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/zitadel/oidc/v3/pkg/oidc"
	"github.com/zitadel/oidc/v3/pkg/op"
)

const ownRedirect = "https://client.test/callback"

var errUnknown = errors.New("unknown, expired or revoked")

// storage is the provider's database.
type storage struct {
	op.Storage // nil: the methods that no supported flow calls
	options    Options

	mu        sync.Mutex // guards all below, and the grants
	calls     map[string]int
	redirects []string
	claims    map[string]map[string]any // by user
	keys      []key
	pending   map[string]*grant // by ID and by code
	tokens    map[string]*token // access tokens by ID, refresh tokens by value
}

type token struct {
	*grant
	expiry        time.Time
	refresh, used bool
}

func newStorage(options Options) *storage {
	options.TokenLifetime = cmp.Or(options.TokenLifetime, time.Hour)
	return &storage{
		options: options, calls: map[string]int{}, redirects: []string{ownRedirect},
		claims: map[string]map[string]any{}, pending: map[string]*grant{}, tokens: map[string]*token{},
	}
}

func (s *storage) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *storage) logIn(id, user string) (known bool) {
	s.with(func() {
		if known = s.pending[id] != nil; known {
			s.pending[id].user, s.pending[id].time = user, time.Now()
		}
	})
	return known
}

func (s *storage) revoke(matches func(*grant) bool) {
	s.with(func() {
		for _, t := range s.tokens {
			t.revoked = t.revoked || matches(t.grant)
		}
	})
}

func (s *storage) CreateAuthRequest(_ context.Context, r *oidc.AuthRequest, _ string) (op.AuthRequest, error) {
	if r.CodeChallengeMethod != oidc.CodeChallengeMethodS256 {
		return nil, oidc.ErrInvalidRequest().WithDescription("PKCE with S256 is required")
	}
	g := &grant{id: rand.Text(), request: *r}
	s.with(func() { s.pending[g.id] = g })
	return g, nil
}

func (s *storage) AuthRequestByID(_ context.Context, id string) (r op.AuthRequest, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.pending[id]; g != nil {
		return g, nil
	}
	return nil, errUnknown
}

func (s *storage) AuthRequestByCode(ctx context.Context, code string) (op.AuthRequest, error) {
	return s.AuthRequestByID(ctx, "code "+code)
}

func (s *storage) SaveAuthCode(_ context.Context, id, code string) error {
	s.with(func() { s.pending["code "+code] = s.pending[id] })
	return nil
}

func (s *storage) DeleteAuthRequest(_ context.Context, id string) error {
	s.with(func() { maps.DeleteFunc(s.pending, func(_ string, g *grant) bool { return g.id == id }) })
	return nil
}

func (s *storage) CreateAccessToken(_ context.Context, r op.TokenRequest) (string, time.Time, error) {
	id, t := rand.Text(), &token{grant: grantOf(r), expiry: time.Now().Add(s.options.TokenLifetime)}
	s.with(func() { s.tokens[id] = t })
	return id, t.expiry, nil
}

func (s *storage) CreateAccessAndRefreshTokens(ctx context.Context, r op.TokenRequest, refresh string) (string, string, time.Time, error) {
	if refresh == "" || !s.options.KeepRefreshTokens {
		refresh = rand.Text()
		s.with(func() { s.tokens[refresh] = &token{grant: grantOf(r), refresh: true} })
	}
	id, expiry, err := s.CreateAccessToken(ctx, r)
	return id, refresh, expiry, err
}

func (s *storage) TokenRequestByRefreshToken(_ context.Context, refresh string) (op.RefreshTokenRequest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tokens[refresh]
	if t == nil || !t.refresh {
		return nil, errUnknown
	}
	if t.revoked = t.revoked || t.used; t.revoked {
		return nil, errUnknown
	}
	t.used = !s.options.KeepRefreshTokens
	return renewal{t.grant, t.grant}, nil
}

// TerminateSession revokes nothing, so that a test sees whether the client does.
func (s *storage) TerminateSession(context.Context, string, string) error { return nil }

func (s *storage) GetRefreshTokenInfo(_ context.Context, _, refresh string) (user, id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.tokens[refresh]; t != nil {
		return t.user, refresh, nil
	}
	return "", "", op.ErrInvalidRefreshToken
}

func (s *storage) RevokeToken(_ context.Context, id, _, _ string) *oidc.Error {
	s.revoke(func(g *grant) bool { return s.tokens[id] != nil && s.tokens[id].grant == g })
	return nil
}

func (s *storage) SigningKey(context.Context) (k op.SigningKey, _ error) {
	s.with(func() { k = s.keys[len(s.keys)-1] })
	return k, nil
}

func (s *storage) SignatureAlgorithms(context.Context) ([]jose.SignatureAlgorithm, error) {
	return []jose.SignatureAlgorithm{jose.ES256}, nil
}

func (s *storage) KeySet(context.Context) (set []op.Key, _ error) {
	s.with(func() {
		for _, k := range s.keys {
			set = append(set, publicKey{k})
		}
	})
	return set, nil
}

func (s *storage) GetClientByClientID(_ context.Context, id string) (c op.Client, _ error) {
	if id != ClientID && id != PublicClientID {
		return nil, errUnknown
	}
	s.with(func() { c = client{id, slices.Clone(s.redirects), s.options} })
	return c, nil
}

func (s *storage) AuthorizeClientIDSecret(_ context.Context, id, secret string) error {
	if id != ClientID || secret != ClientSecret {
		return errUnknown
	}
	return nil
}

func (s *storage) claimsOf(user string) map[string]any {
	claims := map[string]any{"email": user + "@example.com"}
	s.with(func() { maps.Copy(claims, s.claims[user]) })
	return claims
}

func (s *storage) SetUserinfoFromScopes(_ context.Context, info *oidc.UserInfo, user, _ string, _ []string) error {
	info.Subject, info.Claims = user, s.claimsOf(user)
	return nil
}

func (s *storage) GetPrivateClaimsFromScopes(_ context.Context, user, _ string, scopes []string) (map[string]any, error) {
	claims := s.claimsOf(user)
	claims["scope"] = strings.Join(scopes, " ")
	return claims, nil
}

func (s *storage) SetIntrospectionFromToken(_ context.Context, r *oidc.IntrospectionResponse, id, user, _ string) error {
	r.Claims = s.claimsOf(user)
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tokens[id]
	if t == nil || t.revoked || time.Now().After(t.expiry) {
		r.Claims = nil
		return errUnknown
	}
	r.Subject, r.Scope, r.ClientID, r.Audience = t.user, t.GetScopes(), t.GetClientID(), t.GetAudience()
	r.Expiration, r.TokenType = oidc.FromTime(t.expiry), oidc.BearerToken
	return nil
}

package oidc

import (
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth"
)

// WithClock is Options with another clock for sessions.
type WithClock struct {
	Options
	Now func() time.Time
}

func (o WithClock) Build(env auth.Env) (auth.Method, error) {
	m, err := o.Options.Build(env)
	if err == nil {
		m.(*method).now = o.Now
	}
	return m, err
}

// ClaimsOf returns the claims of an ID token.
func ClaimsOf(token string) map[string]any {
	s := session{IDToken: token}
	_ = s.readClaims()
	claims := s.identity.Map()
	delete(claims, "scope")
	return claims
}

package oidc

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/identity"
)

const (
	purposeSession = "session"
	purposeLogin   = "login"
)

// session is what the cookie holds. It is immutable. Edges of two versions read its JSON.
type session struct {
	ID         string    `json:"id"` // the nonce of the login
	Host       string    `json:"host"`
	Created    time.Time `json:"created"`
	Generation int       `json:"generation"` // the number of refreshes so far
	// From RefreshAt to Expiry, only the edge that got the tokens refreshes them. Two edges would
	// use the refresh token twice, which many providers take for theft.
	Edge      string    `json:"edge"`
	RefreshAt time.Time `json:"refresh_at"`
	Expiry    time.Time `json:"expiry"`

	IDToken      string `json:"id_token"`
	RefreshToken string `json:"refresh_token,omitempty"`
	AccessToken  string `json:"access_token,omitempty"` // only with forward_access_token
	Scope        string `json:"scope"`

	identity *identity.Identity
}

// readClaims sets the identity from an ID token that has been verified. Its scope is the one that
// the provider has granted, unless the token has its own.
func (s *session) readClaims() error {
	parts := strings.Split(s.IDToken, ".")
	if len(parts) != 3 {
		return errors.New("the ID token is not a JWT")
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return fmt.Errorf("decoding the ID token: %w", err)
	}
	if s.identity, err = identity.Parse(string(payload)); err != nil || s.identity.Member("scope").Kind() != identity.Absent {
		return err
	}
	scope, _ := json.Marshal(s.Scope) // cannot fail for a string
	_, members, _ := strings.Cut(string(payload), "{")
	s.identity, err = identity.Parse(`{"scope":` + string(scope) + "," + members)
	return err
}

// setLifetime sets the times for tokens that are valid for so long from now.
func (s *session) setLifetime(now time.Time, lifetime time.Duration) {
	s.RefreshAt = now.Add(lifetime * 3 / 4).UTC()
	// A forwarded access token must still be valid when it arrives.
	s.Expiry = now.Add(lifetime - min(lifetime/10, 10*time.Second)).UTC()
}

// isDue reports whether an edge should refresh the tokens.
func (s *session) isDue(edge string, now time.Time) bool {
	return s.RefreshToken != "" && (!now.Before(s.Expiry) || s.Edge == edge && !now.Before(s.RefreshAt))
}

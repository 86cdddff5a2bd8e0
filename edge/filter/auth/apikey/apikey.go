// Package apikey authenticates clients by keys, of which the edge knows only the hashes.
package apikey

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/identity"
)

// Generate returns a key with 256 random bits, and the entry that accepts it. The key's prefix
// lets scanners find leaked ones. The error says what is wrong with the description.
func Generate(description Key) (key string, _ Key, _ error) {
	var random [32]byte
	_, _ = rand.Read(random[:]) // it never fails
	key = "gfk_" + hex.EncodeToString(random[:])
	digest := auth.DigestOf(key)
	description.Hash = hashPrefix + hex.EncodeToString(digest[:])
	_, err := Options{Header: "X-API-Key", Keys: []Key{description}}.Build(auth.Env{})
	return key, description, err
}

type method struct {
	header, query string
	bearer        bool
	// The time of a look-up depends on the hash, which tells nothing about a valid key.
	keys map[auth.Digest]*entry
}

var _ auth.ForwardingMethod = (*method)(nil)

type entry struct {
	name, subject, scope string
	claims               map[string]string
	expires              time.Time
	identity             atomic.Pointer[identity.Identity] // built at the first use: most keys of a large file are idle
}

// Describe implements [auth.Method].
func (m *method) Describe() auth.Description {
	if m.bearer {
		return auth.Description{Scheme: "Bearer", CredentialHeader: "Authorization", CredentialParameter: m.query}
	}
	return auth.Description{Scheme: "ApiKey", CredentialHeader: m.header, CredentialParameter: m.query}
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	key, outcome := m.keyOf(r)
	if outcome != auth.Accepted {
		return auth.Result{Outcome: outcome}
	}
	switch e := m.keys[auth.DigestOf(key)]; {
	case e == nil:
		return auth.Result{Outcome: auth.Invalid, Reason: "the key is unknown"}
	case !time.Now().Before(e.expires):
		return auth.Result{Outcome: auth.Invalid, Reason: "the key " + e.name + " has expired"}
	default:
		return auth.Result{Outcome: auth.Accepted, Identity: e.identify()}
	}
}

// keyOf returns the request's key. A bearer token counts only without another key, because many
// clients send one for other reasons.
func (m *method) keyOf(r *filter.Request) (string, auth.Outcome) {
	key, outcome := auth.Credentials(&r.Request.Header, m.header, "")
	if m.query != "" {
		if other, found := auth.Parameter(r, m.query); outcome == auth.Missing {
			key, outcome = other, found
		} else if found != auth.Missing {
			return "", auth.Malformed
		}
	}
	if m.bearer && outcome == auth.Missing {
		return auth.Credentials(&r.Request.Header, "Authorization", "Bearer")
	}
	return key, outcome
}

func (e *entry) identify() *identity.Identity {
	id := e.identity.Load()
	if id == nil {
		claims := map[string]any{"sub": cmp.Or(e.subject, e.name), "api_key": e.name}
		if e.scope != "" {
			claims["scope"] = e.scope
		}
		for name, value := range e.claims {
			claims[name] = value
		}
		id, _ = identity.New(claims) // strings can always be encoded
		e.identity.Store(id)
	}
	return id
}

// Forward implements [auth.ForwardingMethod].
func (m *method) Forward(r *filter.Request, accepted bool) {
	r.Request.Header.DelLike(m.header)
	if accepted && m.bearer {
		r.Request.Header.DelLike("Authorization")
	}
}

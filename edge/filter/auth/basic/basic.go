// Package basic authenticates clients by user name and password (RFC 7617).
package basic

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"runtime"
	"strings"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/identity"
)

const (
	maxName     = 255 // bytes, as in htpasswd
	maxPassword = 72  // bytes; bcrypt ignores the rest
	maxEncoded  = 1024
	timeout     = 10 * time.Second
)

// verifier is the edge's budget for bcrypt, and its memory of right passwords. It outlives
// configurations, so that a new user in the file does not log the others out.
type verifier struct {
	queue   *auth.Queue
	known   *auth.Cache[*identity.Identity] // only right passwords get in, so wrong ones push none out
	salt    string
	compare func(hash, password []byte) error
}

func newVerifier() *verifier {
	return &verifier{
		queue: auth.NewQueue(max(runtime.GOMAXPROCS(0)/4, 1)), known: auth.NewCache[*identity.Identity](32 << 20),
		salt: rand.Text(), compare: bcrypt.CompareHashAndPassword,
	}
}

// digest returns the salted hash of texts that contain no NUL. It does not allocate.
func (v *verifier) digest(texts ...string) auth.Digest {
	b := append(make([]byte, 0, 512), v.salt...)
	for _, text := range texts {
		b = append(append(b, 0), text...)
	}
	return auth.DigestOf(exchange.View(b))
}

type method struct {
	*verifier
	hashes  map[string]string // by user
	decoys  []string          // all hashes
	forward bool
}

var _ auth.ForwardingMethod = (*method)(nil)

// Describe implements [auth.Method].
func (*method) Describe() auth.Description {
	return auth.Description{Scheme: "Basic", CredentialHeader: "Authorization"}
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	encoded, outcome := auth.Credentials(&r.Request.Header, "Authorization", "Basic")
	if outcome != auth.Accepted {
		return auth.Result{Outcome: outcome}
	}
	name, password, ok := decode(r, encoded)
	if !ok || len(m.decoys) == 0 {
		return auth.Result{Outcome: auth.Invalid, Reason: "the credentials are not NAME:PASSWORD in base64, or there are no users"}
	}
	if r.DryRun { // whoever may explain could otherwise guess passwords, past the route's limits
		id, _ := identity.New(map[string]any{"sub": name}) // a string can always be encoded
		return auth.Result{Outcome: auth.Accepted, Identity: id}
	}
	// An unknown user takes the same steps with the hash of a real one. It is always the same one,
	// so the time tells nothing even if the users' costs differ.
	choice := m.digest(name)
	decoy := m.decoys[binary.BigEndian.Uint32(choice[:])%uint32(len(m.decoys))]
	hash, exists := m.hashes[name]
	if !exists {
		hash = decoy
	}
	key := m.digest(name, hash, password)
	if id, ok := m.known.Get(exchange.View(key[:]), r.Start); ok && exists {
		return auth.Result{Outcome: auth.Accepted, Identity: id}
	}
	return m.verify(r, key, name, hash, password)
}

// verify runs bcrypt. Another authenticator may share the check, so only the caller decides whether the user exists.
func (m *method) verify(r *filter.Request, key auth.Digest, name, hash, password string) auth.Result {
	result := m.queue.Do(r, key, timeout, func(context.Context) auth.Result {
		if m.compare([]byte(hash), []byte(password)) != nil {
			return auth.Result{Outcome: auth.Invalid}
		}
		id, _ := identity.New(map[string]any{"sub": name}) // a string can always be encoded
		if m.hashes[name] == hash {
			// The key contains the hash, so the entry need never expire.
			m.known.Put(string(key[:]), id, id.Size(), time.Now().AddDate(10, 0, 0))
		}
		return auth.Result{Outcome: auth.Accepted, Identity: id}
	})
	switch _, exists := m.hashes[name]; {
	case result.Outcome != auth.Accepted && result.Outcome != auth.Invalid:
	case !exists: // the name is not logged: people type passwords there
		return auth.Result{Outcome: auth.Invalid, Reason: "the user is unknown"}
	case result.Outcome == auth.Invalid:
		result.Reason = "the password of " + name + " is wrong"
	}
	return result
}

// decode returns name and password in the request's memory.
func decode(r *filter.Request, encoded string) (name, password string, ok bool) {
	if len(encoded) > maxEncoded {
		return "", "", false
	}
	r.Text = append(r.Text, encoded...)
	start := len(r.Text)
	var err error
	r.Text, err = base64.StdEncoding.AppendDecode(r.Text, r.Text[start-len(encoded):])
	text := exchange.View(r.Text[start:])
	name, password, ok = strings.Cut(text, ":")
	// RFC 7617 forbids control characters. bcrypt would take "a\x00a" for "a".
	return name, password[:min(len(password), maxPassword)], ok && err == nil && len(name) <= maxName && !strings.ContainsFunc(text, isControl)
}

func isControl(c rune) bool { return c < ' ' || c == 0x7f }

// Forward implements [auth.ForwardingMethod].
func (m *method) Forward(r *filter.Request, accepted bool) {
	if accepted && !m.forward {
		r.Request.Header.Del(exchange.FieldAuthorization)
	}
}

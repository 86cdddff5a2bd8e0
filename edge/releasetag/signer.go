package releasetag

import (
	"cmp"
	"crypto/subtle"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Sign returns a tester's tag for a release. Only its Name and Owner matter. The error is [ErrNoKey].
func (k *Keys) Sign(release *federation.Release, expires time.Time) (Tag, error) {
	ring := k.ring.Load()
	if ring == nil {
		return Tag{}, ErrNoKey
	}
	return Tag{release.Name, k.For(release).sign(ring, kindTester, expires.Unix())}, nil
}

// decisionStep is what the expiry of decisions is rounded up to, in seconds. So all edges make the same
// signature for that long, and few signatures are in use.
const decisionStep = 30

// Signer signs and verifies for one release. It is safe for concurrent use.
type Signer struct {
	keys    *Keys
	subject string
	recent  [16]atomic.Pointer[decision] // by expiry
}

// decision is a signature that the first key of ring has made.
type decision struct {
	ring      *keyring
	expires   int64
	signature string
}

// For returns the signer of a release. Its signatures are void for another owner's release of the same name.
func (k *Keys) For(release *federation.Release) *Signer {
	// Documents from files become the default workspace when they move to etcd.
	return &Signer{keys: k, subject: cmp.Or(release.Owner, "default") + "\x00" + release.Name + "\x00"}
}

func (s *Signer) sign(ring *keyring, kind string, expires int64) string {
	head := fmt.Sprintf("%s%0*d.", kind, expiryDigits, expires)
	digits := mac(ring.keys[0], s.subject, head)
	return head + string(digits[:])
}

// Decision returns the signature which says that an edge has admitted a request to the release, or ""
// without a key. It allocates only for a new signature.
func (s *Signer) Decision(now time.Time) string {
	ring := s.keys.ring.Load()
	if ring == nil {
		return ""
	}
	expires := ((now.Unix()+int64(s.keys.opts.DecisionTTL/time.Second))/decisionStep + 1) * decisionStep
	d := s.slot(expires).Load()
	if d == nil || d.ring != ring || d.expires != expires {
		d = &decision{ring, expires, s.sign(ring, kindDecision, expires)}
		s.slot(expires).Store(d)
	}
	return d.signature
}

func (s *Signer) slot(expires int64) *atomic.Pointer[decision] {
	return &s.recent[expires/decisionStep%int64(len(s.recent))]
}

// Result is what a signature proves.
type Result uint8

// The results.
const (
	Invalid Result = iota // malformed, altered, or made for another release or with an unknown key
	Expired
	NoKey
	ValidTester   // from [Keys.Sign]
	ValidDecision // from [Signer.Decision]
)

// Verify checks a signature. It allocates only to remember a new valid decision.
func (s *Signer) Verify(signature string, now time.Time) Result {
	ring := s.keys.ring.Load()
	switch {
	case ring == nil:
		return NoKey
	case !IsSignature(signature):
		return Invalid
	}
	switch expires := expiryOf(signature); {
	case !s.isAuthentic(ring, signature, expires):
		return Invalid
	case now.Unix() >= expires:
		return Expired
	case strings.HasPrefix(signature, kindTester):
		return ValidTester
	}
	return ValidDecision
}

func (s *Signer) isAuthentic(ring *keyring, signature string, expires int64) bool {
	known := s.slot(expires).Load()
	if known != nil && known.ring == ring && subtle.ConstantTimeCompare([]byte(known.signature), []byte(signature)) == 1 {
		return true
	}
	at := len(signature) - macDigits
	for i, key := range ring.keys {
		if digits := mac(key, s.subject, signature[:at]); subtle.ConstantTimeCompare(digits[:], []byte(signature[at:])) != 1 {
			continue
		}
		// An old signature never replaces a newer one, so replays cannot empty the cache.
		if i == 0 && strings.HasPrefix(signature, kindDecision) && (known == nil || known.ring != ring || known.expires < expires) {
			s.slot(expires).Store(&decision{ring, expires, strings.Clone(signature)})
		}
		return true
	}
	return false
}

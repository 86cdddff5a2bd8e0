package jwt

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/identity"
)

const (
	// MaxTokenBytes is the size of the longest token that is read.
	MaxTokenBytes = 16 << 10
	// maxAttempts bounds the signature checks for a token that selects several keys.
	maxAttempts = 4
	// maxDate is the end of the year 9999. A later date is most likely in milliseconds.
	maxDate = 253402300799
)

// VerifierOptions say which tokens are acceptable.
type VerifierOptions struct {
	Keys *KeySet
	// Issuer must equal "iss", unless AnyIssuer is set.
	Issuer    string
	AnyIssuer bool
	// Audiences must include a value of "aud", unless AnyAudience is set.
	Audiences   []string
	AnyAudience bool
	// Algorithms are the allowed values of "alg". A key without an "alg" of its own gets the first
	// that fits it. Defaults to all that are supported.
	Algorithms []string
	// Types are the allowed values of "typ", where "" stands for none. Defaults to none, JWT, JOSE
	// and at+jwt, which leaves out tokens for other purposes, such as logout+jwt.
	Types []string
	// Leeway is the tolerance for clocks that differ.
	Leeway time.Duration
	// Required are the paths of claims that must be present, and neither null nor empty.
	Required []string
}

// Verifier checks tokens. Many goroutines may use it at once.
type Verifier struct {
	options VerifierOptions
	// headers are those of recent valid tokens. An issuer writes the same header for each key.
	headers    [8]atomic.Pointer[header]
	nextHeader atomic.Uint32
	buffers    sync.Pool
}

// NewVerifier returns a verifier. Without an issuer or audiences it accepts no token, unless the
// options waive them.
func NewVerifier(options VerifierOptions) *Verifier {
	if len(options.Algorithms) == 0 {
		options.Algorithms = algorithms
	}
	if len(options.Types) == 0 {
		options.Types = []string{"", "JWT", "JOSE", "at+jwt"}
	}
	return &Verifier{options: options, buffers: sync.Pool{New: func() any { return new([MaxTokenBytes * 2]byte) }}}
}

// verified is a token that has passed all checks.
type verified struct {
	identity *identity.Identity
	key      *key
	expires  time.Time // includes the leeway
}

// Verify returns the claims of a token that is valid at the time now. The error is a [Reason]. If
// the token's key is not known, Verify may wait for the key set to be fetched, for at most 2 s.
func (v *Verifier) Verify(ctx context.Context, token string, now time.Time) (*identity.Identity, error) {
	result, fetched, err := v.verifyOrFetch(token, now)
	if fetched != nil {
		ctx, cancel := context.WithTimeout(ctx, fetchWait)
		defer cancel()
		await(ctx, fetched)
		result, _, err = v.verify(token, now)
	}
	return result.identity, err
}

func await(ctx context.Context, fetched <-chan struct{}) {
	select {
	case <-fetched:
	case <-ctx.Done():
	}
}

// verifyOrFetch is like verify. If a newer key set may change the result, it also returns a
// channel that is closed when it is time to verify again.
func (v *Verifier) verifyOrFetch(token string, now time.Time) (verified, <-chan struct{}, error) {
	before := v.options.Keys.current.Load()
	result, keyMissing, err := v.verify(token, now)
	if !keyMissing {
		return result, nil, err
	}
	return result, v.options.Keys.lookUp(before), err
}

// verify never waits. keyMissing says that the token may be valid with a key that is not in the set.
func (v *Verifier) verify(token string, now time.Time) (result verified, keyMissing bool, err error) {
	if len(token) > MaxTokenBytes {
		return verified{}, false, ErrTooLarge
	}
	if strings.Count(token, ".") != 2 { // JWE has five parts
		return verified{}, false, ErrNotCompact
	}
	// The buffer holds the token, then its decoded payload and signature.
	buffer := v.buffers.Get().(*[MaxTokenBytes * 2]byte)
	defer v.buffers.Put(buffer)
	text := buffer[:copy(buffer[:], token)]
	first := strings.IndexByte(token, '.')
	second := first + 1 + strings.IndexByte(token[first+1:], '.')

	h := v.knownHeader(token[:first])
	known := h != nil
	if !known {
		if h, err = v.parseHeader(text[:first]); err != nil {
			return verified{}, false, err
		}
	}
	payload, payloadOK := decode(text[len(text):], text[first+1:second])
	signature, signatureOK := decode(payload[len(payload):], text[second+1:])
	if !payloadOK || !signatureOK {
		return verified{}, false, ErrEncoding
	}
	claims, err := identity.Parse(string(payload))
	if err != nil {
		return verified{}, false, jsonReason(err)
	}
	// The issuer is checked before the signature, so that a route with several issuers neither
	// looks up the keys of one at another, nor spends a signature check on each.
	if iss := claims.Member("iss"); !optional(iss, identity.String) || !v.options.AnyIssuer && (iss.Text() == "" || iss.Text() != v.options.Issuer) {
		return verified{}, false, ErrIssuer
	}
	k, err := v.checkSignature(h, text[:second], signature)
	if err != nil {
		return verified{}, errors.Is(err, ErrNoKeys) || errors.Is(err, ErrUnknownKey) || h.keyID == "", err
	}
	if !known { // only now, or strangers could push the issuer's headers out
		v.headers[v.nextHeader.Add(1)%uint32(len(v.headers))].Store(h)
	}
	expires, err := v.checkClaims(claims, now)
	if err != nil {
		return verified{}, false, err
	}
	return verified{identity: claims, key: k, expires: expires}, false, nil
}

func (v *Verifier) knownHeader(encoded string) *header {
	for i := range v.headers {
		if h := v.headers[i].Load(); h != nil && h.encoded == encoded {
			return h
		}
	}
	return nil
}

// checkSignature returns the key that has signed the input.
func (v *Verifier) checkSignature(h *header, input, signature []byte) (*key, error) {
	keys := v.options.Keys.current.Load()
	if keys == nil {
		return nil, ErrNoKeys
	}
	reason, attempts := ErrUnknownKey, 0
	for _, k := range *keys {
		switch {
		case !h.selects(k):
		case k.pinned(v.options.Algorithms) != h.algorithm:
			if attempts == 0 {
				reason = ErrKeyAlgorithm
			}
		case attempts == maxAttempts:
			return nil, reason
		case k.verify(h.algorithm, input, signature) == nil:
			return k, nil
		default:
			reason, attempts = ErrSignature, attempts+1
		}
	}
	return nil, reason
}

// checkClaims checks the registered claims except "iss" (RFC 7519, section 4.1) and the required
// ones. It returns when the token stops being acceptable.
func (v *Verifier) checkClaims(claims *identity.Identity, now time.Time) (expires time.Time, err error) {
	addressed, early := v.options.AnyAudience, false
	for name, value := range claims.Members() {
		switch name {
		case "sub", "jti":
			if value.Kind() != identity.String {
				return expires, ErrClaimType
			}
		case "aud":
			for audience := range value.Items() {
				if audience.Kind() != identity.String {
					return expires, ErrClaimType
				}
				addressed = addressed || slices.Contains(v.options.Audiences, audience.Text())
			}
		case "exp", "nbf", "iat":
			switch at, ok := date(value); {
			case !ok:
				return expires, ErrClaimType
			case name == "exp":
				expires = at.Add(v.options.Leeway)
			case at.After(now.Add(v.options.Leeway)):
				early = true
			}
		}
	}
	switch {
	case !addressed:
		return expires, ErrAudience
	case expires.IsZero():
		return expires, ErrNoExpiry
	case !now.Before(expires):
		return expires, ErrExpired
	case early:
		return expires, ErrNotYetValid
	}
	for _, path := range v.options.Required {
		if claims.Find(path).Empty() {
			return expires, ErrMissingClaim
		}
	}
	return expires, nil
}

// optional reports whether a value is absent or of a kind.
func optional(value identity.Value, kind identity.Kind) bool {
	return value.Kind() == identity.Absent || value.Kind() == kind
}

// date returns the time of a NumericDate.
func date(value identity.Value) (_ time.Time, ok bool) {
	whole, err := strconv.Atoi(value.Text())
	seconds := float64(whole)
	if err != nil { // rare, and slower
		seconds, err = strconv.ParseFloat(value.Text(), 64)
	}
	if value.Kind() != identity.Number || err != nil || seconds < 0 || seconds > maxDate {
		return time.Time{}, false
	}
	return time.UnixMilli(int64(seconds * 1000)), true
}

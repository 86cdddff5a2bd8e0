package jwt

import (
	"errors"

	"github.com/grayfed/grayfed/edge/identity"
)

// Reason is why a token is not accepted. It is for the log, never for the client, and has nothing
// of the token in it.
type Reason string

// Error returns the reason.
func (r Reason) Error() string { return string(r) }

// The errors of [Verifier.Verify]. All except ErrNoKeys are the token's fault.
const (
	ErrNoKeys       Reason = "jwt-keys-unavailable"
	ErrTooLarge     Reason = "jwt-too-large"
	ErrNotCompact   Reason = "jwt-not-three-parts"
	ErrEncoding     Reason = "jwt-invalid-base64"
	ErrJSON         Reason = "jwt-invalid-json"
	ErrDuplicate    Reason = "jwt-duplicate-member"
	ErrTooDeep      Reason = "jwt-nested-too-deeply"
	ErrHeader       Reason = "jwt-invalid-header"
	ErrKeyInToken   Reason = "jwt-brings-own-key"
	ErrExtension    Reason = "jwt-unsupported-extension"
	ErrAlgorithm    Reason = "jwt-algorithm-not-allowed"
	ErrKeyAlgorithm Reason = "jwt-algorithm-not-of-key"
	ErrType         Reason = "jwt-wrong-type"
	ErrUnknownKey   Reason = "jwt-unknown-key"
	ErrSignature    Reason = "jwt-invalid-signature"
	ErrClaimType    Reason = "jwt-invalid-claim"
	ErrIssuer       Reason = "jwt-wrong-issuer"
	ErrAudience     Reason = "jwt-wrong-audience"
	ErrNoExpiry     Reason = "jwt-without-expiry"
	ErrExpired      Reason = "jwt-expired"
	ErrNotYetValid  Reason = "jwt-not-yet-valid"
	ErrMissingClaim Reason = "jwt-missing-claim"
)

// jsonReason returns the reason for an error of [identity.Parse].
func jsonReason(err error) Reason {
	switch {
	case errors.Is(err, identity.ErrDuplicate):
		return ErrDuplicate
	case errors.Is(err, identity.ErrTooDeep):
		return ErrTooDeep
	case errors.Is(err, identity.ErrTooLarge):
		return ErrTooLarge
	}
	return ErrJSON
}

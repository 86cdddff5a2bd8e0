package jwt

import (
	"encoding/base64"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/identity"
)

// maxHeaderBytes limits the encoded header, which has no reason to be long without embedded keys.
const maxHeaderBytes = 2 << 10

// strictBase64 refuses padding, and unused bits that are not zero.
var strictBase64 = base64.RawURLEncoding.Strict()

// header is an acceptable JOSE header.
type header struct {
	encoded   string
	algorithm string
	keyID     string // may be empty
}

// refusedParameters are never followed or obeyed. Ignoring them would be safe here, but perhaps
// not in a service that gets the token next.
var refusedParameters = []struct {
	name   string
	reason Reason
}{
	{"jku", ErrKeyInToken}, {"x5u", ErrKeyInToken}, {"jwk", ErrKeyInToken}, {"x5c", ErrKeyInToken},
	{"crit", ErrExtension}, {"b64", ErrExtension}, {"zip", ErrExtension}, {"enc", ErrExtension},
}

// decode appends the bytes of one part of a token to buffer. Each value has only one accepted
// spelling, so that a list of revoked tokens elsewhere cannot be passed by another.
func decode(buffer, part []byte) ([]byte, bool) {
	decoded, err := strictBase64.AppendDecode(buffer, part)
	// The decoder skips line breaks.
	return decoded, err == nil && strictBase64.EncodedLen(len(decoded)-len(buffer)) == len(part)
}

func (v *Verifier) parseHeader(encoded []byte) (*header, error) {
	if len(encoded) > maxHeaderBytes {
		return nil, ErrTooLarge
	}
	text, ok := decode(nil, encoded)
	if !ok {
		return nil, ErrEncoding
	}
	fields, err := identity.Parse(string(text))
	if err != nil {
		return nil, jsonReason(err)
	}
	for _, parameter := range refusedParameters {
		if fields.Member(parameter.name).Kind() != identity.Absent {
			return nil, parameter.reason
		}
	}
	for _, name := range [...]string{"alg", "kid", "typ", "cty"} {
		if !optional(fields.Member(name), identity.String) {
			return nil, ErrHeader
		}
	}
	h := &header{encoded: string(encoded), algorithm: fields.Member("alg").Text(), keyID: fields.Member("kid").Text()}
	switch {
	case !slices.Contains(v.options.Algorithms, h.algorithm):
		return nil, ErrAlgorithm
	case sameMediaType(fields.Member("cty").Text(), "JWT"): // a nested token: RFC 7519, section 5.2
		return nil, ErrExtension
	case !slices.ContainsFunc(v.options.Types, func(t string) bool { return sameMediaType(t, fields.Member("typ").Text()) }):
		return nil, ErrType
	}
	return h, nil
}

// sameMediaType compares values of "typ" or "cty" as RFC 7515, section 4.1.9, says.
func sameMediaType(a, b string) bool {
	full := func(s string) string {
		if strings.Contains(s, "/") || s == "" {
			return s
		}
		return "application/" + s
	}
	a, b = full(a), full(b)
	return len(a) == len(b) && strings.EqualFold(a, b) // the lengths keep "ſ" from equalling "s"
}

// selects reports whether the header asks for a key. A "kid" is only ever compared. A key without
// an ID, as from a PEM file, answers to every ID that cannot be a path or a piece of a query.
func (h *header) selects(k *key) bool {
	if h.keyID == k.id || h.keyID == "" {
		return true
	}
	return k.id == "" && !strings.Contains(h.keyID, "..") && !strings.ContainsFunc(h.keyID, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("-_.:+=@", c)
	})
}

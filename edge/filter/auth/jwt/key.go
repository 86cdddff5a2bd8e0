package jwt

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/lestrrat-go/jwx/v3/jwk"
	"github.com/lestrrat-go/jwx/v3/jws/jwsbb"
)

// Limits of a key set. RFC 7518, section 3.3, sets the smallest RSA key. The largest bounds the
// work that one forged token causes, and is that of crypto/tls.
const (
	maxKeys    = 256
	minRSABits = 2048
	maxRSABits = 8192
)

// algorithms are the supported values of "alg". A key that names none gets the first that fits.
var algorithms = []string{
	"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512",
	"EdDSA", "Ed25519", "HS256", "HS384", "HS512",
}

var (
	errOtherUse    = errors.New("its use or key_ops is not to verify signatures")
	errNoAlgorithm = errors.New("none of the allowed algorithms fits")
)

// key verifies signatures.
type key struct {
	id        string // may be empty
	algorithm string // the key's own "alg"; may be empty
	material  any    // *rsa.PublicKey, *ecdsa.PublicKey, ed25519.PublicKey, or []byte for HMAC
	// withdrawn is set when the key leaves its set. Cached tokens of the key then count no more.
	withdrawn atomic.Bool
}

// fits reports whether the key has the type and the size that an algorithm needs.
func (k *key) fits(algorithm string) bool {
	switch m := k.material.(type) {
	case *rsa.PublicKey:
		return strings.HasPrefix(algorithm, "RS") || strings.HasPrefix(algorithm, "PS")
	case *ecdsa.PublicKey:
		bits := m.Params().BitSize
		return algorithm == "ES256" && bits == 256 || algorithm == "ES384" && bits == 384 || algorithm == "ES512" && bits == 521
	case ed25519.PublicKey:
		return algorithm == "EdDSA" || algorithm == "Ed25519"
	case []byte: // at least as long as the hash: RFC 7518, section 3.2
		return algorithm == "HS256" && len(m) >= 32 || algorithm == "HS384" && len(m) >= 48 || algorithm == "HS512" && len(m) >= 64
	}
	return false
}

// pinned returns the only algorithm that the key is used with (RFC 8725, section 3.1), or "" if
// none of the allowed ones fits. A token has no say in it.
func (k *key) pinned(allowed []string) string {
	for _, algorithm := range allowed {
		if algorithm == k.algorithm || k.algorithm == "" && k.fits(algorithm) {
			return algorithm
		}
	}
	return ""
}

// verify checks a signature with the key's pinned algorithm.
func (k *key) verify(algorithm string, input, signature []byte) error {
	if public, ok := k.material.(*rsa.PublicKey); ok && algorithm == "RS256" {
		// The check is so short that the reflection in jwsbb.Verify counts.
		return jwsbb.VerifyRSA(public, input, signature, crypto.SHA256, false)
	}
	return jwsbb.Verify(k.material, algorithm, input, signature)
}

// equal reports whether two public keys have the same ID, algorithm and material.
func (k *key) equal(other *key) bool {
	public, ok := k.material.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.id == other.id && k.algorithm == other.algorithm && public.Equal(other.material)
}

// String describes the key without its material.
func (k *key) String() string {
	switch m := k.material.(type) {
	case *rsa.PublicKey:
		return fmt.Sprintf("an RSA key of %d bits", m.N.BitLen())
	case *ecdsa.PublicKey:
		return "an EC key on " + m.Params().Name
	case ed25519.PublicKey:
		return "an Ed25519 key"
	case []byte:
		return fmt.Sprintf("an HMAC key of %d bytes", len(m))
	}
	return "a key of an unsupported type"
}

// check returns why the key is unusable, or nil.
func (k *key) check() error {
	if m, ok := k.material.(*rsa.PublicKey); ok {
		if bits := m.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return fmt.Errorf("it is %s, and %d to %d are needed", k, minRSABits, maxRSABits)
		}
		if m.E < 3 || m.E%2 == 0 || m.N.Bit(0) == 0 {
			return errors.New("its RSA modulus or exponent is invalid")
		}
	}
	switch {
	case k.pinned(algorithms) == "" && k.algorithm != "":
		return errors.New("its alg is not a supported signature algorithm")
	case k.pinned(algorithms) == "":
		return fmt.Errorf("no supported algorithm fits %s", k)
	case k.algorithm != "" && !k.fits(k.algorithm):
		return fmt.Errorf("its alg %s does not fit %s", k.algorithm, k)
	}
	return nil
}

// parseJWKS returns the usable keys of a JWK set, and why each other one was left out. HMAC keys
// are usable only in a set that is secret. No error quotes the set.
func parseJWKS(data []byte, secret bool) (keys []*key, skipped []error, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if json.Unmarshal(data, &set) != nil || set.Keys == nil {
		return nil, nil, errors.New(`the key set is not a JSON object with a list "keys"`)
	}
	if len(set.Keys) > maxKeys {
		return nil, nil, fmt.Errorf("the key set has %d keys, and at most %d are allowed", len(set.Keys), maxKeys)
	}
	for i, text := range set.Keys {
		switch k, err := parseJWK(text, secret); {
		case err == nil:
			keys = append(keys, k)
		case !errors.Is(err, errOtherUse): // Keycloak and others publish their encryption keys too
			skipped = append(skipped, fmt.Errorf("key %d is unusable: %w", i+1, err))
		}
	}
	return keys, skipped, nil
}

func parseJWK(text []byte, secret bool) (*key, error) {
	var fields struct {
		Type       string   `json:"kty"`
		ID         string   `json:"kid"`
		Algorithm  string   `json:"alg"`
		Use        string   `json:"use"`
		Operations []string `json:"key_ops"`
		Private    any      `json:"d"`
	}
	switch {
	case json.Unmarshal(text, &fields) != nil:
		return nil, errors.New("it is not a JWK")
	case fields.Use != "" && fields.Use != "sig", fields.Operations != nil && !slices.Contains(fields.Operations, "verify"):
		return nil, errOtherUse
	case fields.Private != nil:
		return nil, errors.New("it is a private key, and only the public key is needed")
	case fields.Type == "oct" && !secret:
		return nil, errors.New("it is an HMAC key, with which everybody who reads the set could sign")
	}
	k := &key{id: fields.ID, algorithm: fields.Algorithm}
	parsed, err := jwk.ParseKey(text)
	if err != nil || parsed.Validate() != nil || jwk.Export(parsed, &k.material) != nil {
		// The library's errors may quote the key.
		return nil, fmt.Errorf("it is not a valid key of type RSA (at least %d bits), EC, OKP or oct", minRSABits)
	}
	return k, k.check()
}

// parsePEM returns the public keys of PEM blocks. A certificate is only a container here: its
// issuer and its dates are not checked.
func parsePEM(data []byte) (keys []*key, err error) {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		k := new(key)
		switch block.Type {
		case "PUBLIC KEY":
			k.material, err = x509.ParsePKIXPublicKey(block.Bytes)
		case "RSA PUBLIC KEY":
			k.material, err = x509.ParsePKCS1PublicKey(block.Bytes)
		case "CERTIFICATE":
			var certificate *x509.Certificate
			if certificate, err = x509.ParseCertificate(block.Bytes); err == nil {
				k.material = certificate.PublicKey
			}
		default:
			err = errors.New("it is not a PUBLIC KEY, an RSA PUBLIC KEY or a CERTIFICATE")
		}
		if err == nil {
			err = k.check()
		}
		if err != nil {
			return nil, fmt.Errorf("key %d is unusable: %w", len(keys)+1, err)
		}
		keys = append(keys, k)
	}
	return keys, nil
}

// parseKeyFile returns the keys of a JWK set or of PEM blocks. An operator wrote the file and can
// mend it, so every unusable key is an error.
func parseKeyFile(data []byte, allowed []string) (keys []*key, err error) {
	var skipped []error
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		keys, skipped, err = parseJWKS(data, true)
	} else {
		keys, err = parsePEM(data)
	}
	switch {
	case err != nil:
		return nil, err
	case len(skipped) > 0:
		return nil, skipped[0]
	case len(keys) == 0:
		return nil, errors.New("there is no key for signatures")
	}
	for _, k := range keys {
		if k.pinned(allowed) == "" {
			return nil, fmt.Errorf("%w %s", errNoAlgorithm, strings.TrimSuffix(k.String()+" for "+k.algorithm, " for "))
		}
	}
	return keys, nil
}

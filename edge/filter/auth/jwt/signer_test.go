package jwt

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const issuer = "https://id.example.com"

// now is the time of the tests that choose their own.
var now = time.Unix(1800000000, 0)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func b64[T string | []byte](data T) string { return base64.RawURLEncoding.EncodeToString([]byte(data)) }

// signer makes tokens with the standard library alone, so that it shares no mistake with the verifier.
type signer struct {
	id, algorithm string
	key           any // a crypto.Signer, or []byte
}

// RSA keys are slow to make, so the tests share two.
var rsaKeys = sync.OnceValue(func() [2]*rsa.PrivateKey {
	return [2]*rsa.PrivateKey{must(rsa.GenerateKey(rand.Reader, 2048)), must(rsa.GenerateKey(rand.Reader, 2048))}
})

func newSigner(id, algorithm string) signer {
	s := signer{id: id, algorithm: algorithm}
	switch algorithm[:2] {
	case "RS", "PS":
		s.key = rsaKeys()[0]
	case "ES":
		curves := map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()}
		s.key = must(ecdsa.GenerateKey(curves[algorithm], rand.Reader))
	case "Ed":
		_, s.key, _ = ed25519.GenerateKey(nil)
	default:
		s.key = []byte(rand.Text() + rand.Text() + rand.Text())
	}
	return s
}

// impostor returns a signer with the same names and another key.
func (s signer) impostor() signer {
	other := newSigner(s.id, s.algorithm)
	if _, ok := other.key.(*rsa.PrivateKey); ok {
		other.key = rsaKeys()[1]
	}
	return other
}

func (s signer) signature(input string) []byte {
	if key, ok := s.key.(ed25519.PrivateKey); ok {
		return ed25519.Sign(key, []byte(input))
	}
	hash := map[string]crypto.Hash{"256": crypto.SHA256, "384": crypto.SHA384, "512": crypto.SHA512}[s.algorithm[2:]]
	h := hash.New()
	if key, ok := s.key.([]byte); ok {
		h = hmac.New(hash.New, key)
	}
	h.Write([]byte(input))
	switch key := s.key.(type) {
	case *rsa.PrivateKey:
		if s.algorithm[0] == 'P' {
			return must(rsa.SignPSS(rand.Reader, key, hash, h.Sum(nil), &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash}))
		}
		return must(rsa.SignPKCS1v15(nil, key, hash, h.Sum(nil)))
	case *ecdsa.PrivateKey:
		r, s, _ := ecdsa.Sign(rand.Reader, key, h.Sum(nil))
		size := (key.Params().BitSize + 7) / 8
		return append(r.FillBytes(make([]byte, size)), s.FillBytes(make([]byte, size))...)
	}
	return h.Sum(nil)
}

// seal signs two encoded parts.
func (s signer) seal(input string) string { return input + "." + b64(s.signature(input)) }

func (s signer) sign(header, claims string) string { return s.seal(b64(header) + "." + b64(claims)) }

// object returns a JSON object. Each pair of changes is a name and its JSON, or "" to remove it.
func object(members map[string]string, changes []string) string {
	for pair := range slices.Chunk(changes, 2) {
		members[pair[0]] = pair[1]
	}
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if members[name] != "" {
			texts = append(texts, `"`+name+`":`+members[name])
		}
	}
	return "{" + strings.Join(texts, ",") + "}"
}

func quoted(s string) string { return `"` + s + `"` }

func (s signer) header(changes ...string) string {
	return object(map[string]string{"alg": quoted(s.algorithm), "kid": quoted(s.id), "typ": `"JWT"`}, changes)
}

func claims(changes ...string) string {
	return object(map[string]string{"iss": quoted(issuer), "aud": `"api"`, "sub": `"alice"`, "exp": "9000000000"}, changes)
}

// token returns a valid token, unless the changes to its claims spoil it.
func (s signer) token(changes ...string) string { return s.sign(s.header(), claims(changes...)) }

func (s signer) jwk(changes ...string) string {
	members := map[string]string{"kid": s.id, "alg": s.algorithm}
	switch key := s.key.(type) {
	case *rsa.PrivateKey:
		members["kty"], members["n"], members["e"] = "RSA", b64(key.N.Bytes()), b64(big.NewInt(int64(key.E)).Bytes())
	case *ecdsa.PrivateKey:
		point := must(key.PublicKey.Bytes())[1:]
		members["kty"], members["crv"], members["x"], members["y"] = "EC", key.Params().Name, b64(point[:len(point)/2]), b64(point[len(point)/2:])
	case ed25519.PrivateKey:
		members["kty"], members["crv"], members["x"] = "OKP", "Ed25519", b64([]byte(key[32:]))
	case []byte:
		members["kty"], members["k"] = "oct", b64(key)
	}
	for name, value := range members {
		members[name] = quoted(value)
	}
	return object(members, changes)
}

func (s signer) der() []byte { return must(x509.MarshalPKIXPublicKey(s.key.(crypto.Signer).Public())) }

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func jwks(keys ...string) string { return fmt.Sprintf(`{"keys":[%s]}`, strings.Join(keys, ",")) }

// withFile returns valid settings with these keys.
func withFile(keys string) Options {
	return Options{Issuer: issuer, Audiences: []string{"api"}, CacheMiB: 64, File: filter.Secret{Name: "keys", Value: keys, Loaded: true}}
}

func testEnv() auth.Env { return auth.Env{Host: filter.NewHost(filter.HostOptions{}), Name: "sso"} }

func build(o Options) *method { return must(o.Build(testEnv())).(*method) }

func bearing(token string, at time.Time) *filter.Request {
	r := &filter.Request{Exchange: &exchange.Exchange{Start: at}}
	r.Request.Header.Add("Authorization", "Bearer "+token)
	return r
}

// expect fails unless the method refuses a token for this reason, or accepts it if that is "".
func (m *method) expect(t *testing.T, token string, at time.Time, want Reason) {
	t.Helper()
	if got := m.Authenticate(bearing(token, at)); got.Reason != string(want) || (got.Outcome == auth.Accepted) != (want == "") {
		t.Errorf("got outcome %d with reason %q, want %q", got.Outcome, got.Reason, want)
	}
}

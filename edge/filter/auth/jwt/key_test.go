package jwt

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

func TestKeyWithoutAlgorithmIsPinned(t *testing.T) {
	rs, ps := newSigner("a", "RS256"), newSigner("a", "PS256")
	certificate := must(x509.CreateCertificate(rand.Reader, new(x509.Certificate), new(x509.Certificate), rsaKeys()[0].Public(), rs.key))
	for _, keys := range []string{
		jwks(rs.jwk("alg", "")), pemOf("PUBLIC KEY", rs.der()), pemOf("CERTIFICATE", certificate),
		pemOf("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKeys()[0].PublicKey)),
	} {
		o := withFile(keys)
		build(o).expect(t, rs.token(), now, "")
		build(o).expect(t, ps.token(), now, ErrKeyAlgorithm)
		build(o).expect(t, signer{"a", "HS256", []byte(keys)}.token(), now, ErrKeyAlgorithm)
		o.Algorithms = []string{"ES256", "PS256", "RS256"}
		build(o).expect(t, ps.token(), now, "")
		build(o).expect(t, rs.token(), now, ErrKeyAlgorithm)
		build(o).expect(t, newSigner("a", "RS512").token(), now, ErrAlgorithm)
	}
}

func TestKeysWithoutID(t *testing.T) {
	var signers []signer
	var file string
	for range maxAttempts + 1 {
		s := newSigner("2026-01_a", "ES256")
		signers, file = append(signers, s), file+pemOf("PUBLIC KEY", s.der())
	}
	m, s := build(withFile(file)), signers[maxAttempts-1]
	m.expect(t, s.token(), now, "")
	m.expect(t, s.sign(s.header("kid", ""), claims()), now, "")
	m.expect(t, signers[maxAttempts].token(), now, ErrSignature)
	for _, kid := range attackIDs {
		m.expect(t, s.sign(s.header("kid", quoted(kid)), claims()), now, ErrUnknownKey)
	}
	s.id = "/a+b=" // base64, as Amazon Cognito has it
	build(withFile(jwks(s.jwk()))).expect(t, s.token(), now, "")
}

// unusableKeys returns keys that no set may use.
func unusableKeys() map[string]string {
	rs, es, ed, hs := newSigner("a", "RS256"), newSigner("a", "ES256"), newSigner("a", "EdDSA"), newSigner("a", "HS256")
	ones := func(n int) string { return quoted(b64(slices.Repeat([]byte{0xff}, n))) }
	return map[string]string{
		"short RSA": rs.jwk("n", ones(128)), "huge RSA": rs.jwk("n", ones(2048)), "exponent 1": rs.jwk("e", `"AQ"`), "no modulus": rs.jwk("n", ""),
		"RSA for ES256": rs.jwk("alg", `"ES256"`), "RSA for HS256": rs.jwk("alg", `"HS256"`), "P-256 for ES384": es.jwk("alg", `"ES384"`),
		"alg none": es.jwk("alg", `"none"`), "off the curve": es.jwk("y", quoted(b64(strings.Repeat("y", 32)))), "private": ed.jwk("d", ones(32)),
		"X25519": ed.jwk("crv", `"X25519"`, "alg", ""), "short Ed25519": ed.jwk("x", ones(31)), "unknown type": es.jwk("kty", `"AKP"`),
		"for encryption": rs.jwk("use", `"enc"`), "for wrapping": rs.jwk("key_ops", `["wrapKey"]`), "no operation": rs.jwk("key_ops", "[]"),
		"short HMAC": hs.jwk("k", ones(31)), "short for HS512": hs.jwk("k", ones(63), "alg", `"HS512"`), "empty HMAC": hs.jwk("k", `""`, "alg", ""),
		"null": "null", "number": "1",
	}
}

func TestUnusableKeyDoesNotSpoilASet(t *testing.T) {
	good, bad := newSigner("good", "ES256").jwk("use", `"sig"`, "key_ops", `["verify"]`), unusableKeys()
	bad["HMAC in public"] = newSigner("a", "HS256").jwk()
	for name, key := range bad {
		if keys, _, err := parseJWKS([]byte(jwks(key, good)), false); err != nil || len(keys) != 1 || keys[0].id != "good" {
			t.Errorf("%s: got %v, %v", name, keys, err)
		}
	}
}

func TestInvalidSettings(t *testing.T) {
	s := newSigner("a", "RS256")
	file := func(keys string) func(*Options) { return func(o *Options) { o.File.Value = keys } }
	url := func(url string) func(*Options) { return func(o *Options) { o.File, o.URL = filter.Secret{}, url } }
	weak := signer{key: must(rsa.GenerateKey(rand.Reader, 1024))}
	cases := map[string][]func(*Options){
		"": {url(""), url("https://id.example.com/keys"), url("http://127.0.0.1:1/keys"), func(o *Options) { o.File = filter.Secret{Name: "not-loaded"} }},
		"issuer": {
			func(o *Options) { o.Issuer = "" }, func(o *Options) { o.AnyIssuer = true },
			func(o *Options) { url("")(o); o.Issuer = "http://id.example.com" },
		},
		"any_issuer":    {func(o *Options) { url("")(o); o.Issuer, o.AnyIssuer = "", true }},
		"audiences":     {func(o *Options) { o.Audiences = nil }, func(o *Options) { o.AnyAudience = true }, func(o *Options) { o.Audiences = []string{""} }},
		"jwks_url":      {url("http://id.example.com/keys"), url("http://127.0.0.1.evil.test/"), url("file:///etc/passwd")},
		"ca":            {func(o *Options) { url("")(o); o.CA = filter.Secret{Name: "ca", Loaded: true} }},
		"algorithms":    {func(o *Options) { o.Algorithms = []string{"ES256"} }, func(o *Options) { o.Algorithms = []string{"PS256"} }},
		"algorithms[0]": {func(o *Options) { o.Algorithms = []string{"none"} }, func(o *Options) { url("")(o); o.Algorithms = []string{"HS256"} }},
		"header":        {func(o *Options) { o.Header = "a b" }, func(o *Options) { o.Header = "cookie" }},
		"cookie":        {func(o *Options) { o.Cookie = "a;b" }},
		"query":         {func(o *Options) { o.Query = "a&b" }},
		"jwks_file": {
			func(o *Options) { o.URL = "https://id.example.com/keys" }, file(""), file("a bare secret that is long enough for HS256"), file("{"), file(jwks()),
			file(pemOf("PUBLIC KEY", weak.der())), file(pemOf("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(s.key)))),
		},
	}
	for _, key := range unusableKeys() {
		cases["jwks_file"] = append(cases["jwks_file"], file(jwks(key)))
	}
	for field, changes := range cases {
		for i, change := range changes {
			o := withFile(jwks(s.jwk()))
			change(&o)
			_, err := o.Build(testEnv())
			wrong, _ := errors.AsType[federation.FieldErrors](err)
			if field == "" && err != nil || field != "" && (len(wrong) != 1 || wrong[0].Field != field) {
				t.Errorf("%s %d: got %v", field, i, err)
			}
			if text := fmt.Sprint(err); strings.Contains(text, "____") || strings.Contains(text, "bare secret") {
				t.Errorf("the error quotes a key: %v", err)
			}
		}
	}
}

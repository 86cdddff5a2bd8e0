package jwt

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter/auth"
)

// FuzzMutatedToken changes valid tokens, as text or below their encoding. Nothing but the original
// may pass, although it is in the cache.
func FuzzMutatedToken(f *testing.F) {
	var keys, tokens []string
	for i, algorithm := range []string{"RS256", "PS256", "ES256", "EdDSA", "HS256"} {
		s := newSigner(algorithm, algorithm)
		keys, tokens = append(keys, s.jwk()), append(tokens, s.token())
		for part := range uint8(4) {
			f.Add(uint8(i), part, uint16(8), uint8(5), "none")
			f.Add(uint8(i), part, uint16(0), uint8(0), "")
		}
	}
	m := build(withFile(jwks(keys...)))
	f.Fuzz(func(t *testing.T, which, part uint8, at uint16, cut uint8, insert string) {
		splice := func(s string) string {
			from := int(at) % (len(s) + 1)
			return s[:from] + insert + s[min(from+int(cut), len(s)):]
		}
		original := tokens[int(which)%len(tokens)]
		token := splice(original)
		if parts := strings.Split(original, "."); part%4 < 3 {
			parts[part%4] = b64(splice(string(must(base64.RawURLEncoding.DecodeString(parts[part%4])))))
			token = strings.Join(parts, ".")
		}
		m.expect(t, original, now, "")
		if accepted := m.Authenticate(bearing(token, now)).Outcome == auth.Accepted; accepted != (strings.TrimLeft(token, " ") == original) {
			t.Fatalf("accepted is %v for %q", accepted, token)
		}
	})
}

// FuzzSignedToken signs what the fuzzer writes, to reach the checks behind the signature. What passes
// must be valid to encoding/json too.
func FuzzSignedToken(f *testing.F) {
	s := newSigner("key-1", "HS256")
	m := corpusMethod(s)
	f.Add(s.header(), claims())
	f.Add(s.header("crit", `["b64"]`, "cty", `"x"`), claims("aud", `["a","\u0061pi"]`, "nbf", "1.8e9", "iat", "1800000060", "exp", "1799999941"))
	f.Fuzz(func(t *testing.T, headerText, claimsText string) {
		if _, err := m.verifier.Verify(t.Context(), s.sign(headerText, claimsText), now); err != nil {
			return
		}
		var h, c map[string]any
		_, _ = json.Unmarshal([]byte(headerText), &h), json.Unmarshal([]byte(claimsText), &c)
		audiences, _ := c["aud"].([]any)
		exp, _ := c["exp"].(float64)
		nbf, _ := c["nbf"].(float64)
		if h["alg"] != "HS256" || h["crit"] != nil || h["jku"] != nil || h["jwk"] != nil || c["iss"] != issuer ||
			c["aud"] != "api" && !slices.Contains(audiences, "api") || exp <= float64(now.Unix()-60) || nbf >= float64(now.Unix()+61) {
			t.Fatalf("accepted %s %s", headerText, claimsText)
		}
	})
}

// FuzzKeySet checks that no key set from an issuer causes a panic, or yields a key that anybody can sign with.
func FuzzKeySet(f *testing.F) {
	for _, algorithm := range []string{"RS256", "ES256", "ES512", "EdDSA", "HS256"} {
		f.Add([]byte(jwks(newSigner("a", algorithm).jwk("use", `"sig"`, "key_ops", `["verify"]`))))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		keys, _, _ := parseJWKS(data, false)
		v := NewVerifier(VerifierOptions{Keys: fixedKeys(keys)})
		for _, k := range keys {
			if _, secret := k.material.([]byte); secret {
				t.Fatal("an HMAC key in a public set")
			}
			for _, size := range []int{0, 64, 132, 256} {
				_, _ = v.checkSignature(&header{algorithm: k.pinned(algorithms)}, nil, make([]byte, size))
			}
		}
	})
}

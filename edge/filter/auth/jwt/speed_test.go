package jwt

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

// userToken returns an access token as providers write them, of about 800 bytes.
func userToken(s signer, user int) string {
	changes := []string{
		"sub", fmt.Sprintf(`"f81d4fae-7dec-11d0-a765-%012d"`, user), "jti", fmt.Sprintf(`"%016x"`, user), "iat", "1700000000", "nbf", "1700000000",
		"aud", `["api","account"]`, "azp", `"shop"`, "scope", `"openid profile orders.read"`, "email", fmt.Sprintf(`"user%d@example.com"`, user),
		"realm_access", `{"roles":["user","buyer"]}`,
	}
	if s.algorithm == "ES256" { // its signature is shorter
		changes = append(changes, "name", `"Alice Liddell"`, "preferred_username", `"alice"`, "email_verified", "true", "acr", `"1"`,
			"sid", `"0b7e4c52-8f3a-4d19-b6e2-91c5a7d3f048"`, "auth_time", "1700000000", "groups", `["staff","oxford"]`)
	}
	return s.token(changes...)
}

// pipeline returns a function that serves one request on the HTTP/1 path, without codecs. The token is
// copied to a buffer first, where a codec would have read it.
func pipeline(t testing.TB, o *Options) func(token string) {
	edge, prepare, x := gatewaytest.Pipeline(t, func(c *gateway.Config, _ *gatewaytest.Options) {
		if o != nil {
			c.Routes[0].Filters = protectedBy(*o)
		}
	})
	buffer := []byte("Bearer ")
	return func(token string) {
		prepare(x)
		buffer = append(buffer[:len("Bearer ")], token...)
		x.Request.Header.Append(exchange.Field{Name: "Authorization", Value: exchange.View(buffer), ID: exchange.FieldAuthorization, Valid: true})
		edge.Serve(x)
		if x.Response.Status != 200 {
			t.Fatalf("status %d", x.Response.Status)
		}
		x.CloseResponse()
		edge.Done(x, nil)
	}
}

func TestCachedTokenDoesNotAllocate(t *testing.T) {
	s := newSigner("key-1", "RS256")
	o, token := withFile(jwks(s.jwk())), userToken(s, 1)
	serve := pipeline(t, &o)
	if n := testing.AllocsPerRun(100, func() { serve(token) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// compare runs two functions in turns, and returns their typical times in nanoseconds. It takes the
// median of the differences within a turn, which a busy machine disturbs least.
func compare(b *testing.B, batch int, floor, subject func(i int)) (floorTime, subjectTime float64) {
	var times [2][]float64
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		if n%batch != 0 {
			continue
		}
		for side, run := range [...]func(int){floor, subject} {
			start := time.Now()
			for i := range batch {
				run(n + i)
			}
			times[side] = append(times[side], float64(time.Since(start))/float64(batch))
		}
	}
	for i, floor := range times[0] {
		times[1][i] -= floor
	}
	slices.Sort(times[0])
	slices.Sort(times[1])
	b.ReportMetric(0, "ns/op") // it would be the sum of both
	middle := len(times[0]) / 2
	return times[0][middle], times[0][middle] + times[1][middle]
}

// BenchmarkCached measures what the filter auth adds to a request whose token is in the cache, with
// the headers for sub and scope. The goal is at most 1000 added-ns, and no allocation.
func BenchmarkCached(b *testing.B) {
	s := newSigner("key-1", "ES256")
	o := withFile(jwks(s.jwk()))
	for _, users := range []int{1, 1000, 10000} {
		b.Run(fmt.Sprint("users=", users), func(b *testing.B) {
			public, protected, tokens := pipeline(b, nil), pipeline(b, &o), make([]string, users)
			for i := range tokens {
				tokens[i] = userToken(s, i)
				protected(tokens[i])
			}
			const stride = 7919 // a prime, so that the processor cannot guess the next user
			floor, with := compare(b, 200, func(i int) { public(tokens[(i*stride+users/2)%users]) }, func(i int) { protected(tokens[i*stride%users]) })
			b.ReportMetric(floor, "public-ns")
			b.ReportMetric(with-floor, "added-ns")
			b.ReportMetric(1000, "goal-ns")
			b.ReportMetric(float64(len(tokens[0])), "token-bytes")
		})
	}
}

// BenchmarkUncached compares the whole check of a token with only the hash and the signature check of
// package crypto. The goal is a ratio of at least 0.9. With a cache, the token is also put into the full cache.
func BenchmarkUncached(b *testing.B) {
	for _, name := range []string{"ES256", "ES256+cache", "RS256", "RS256+cache"} {
		b.Run(name, func(b *testing.B) {
			algorithm, caching := strings.CutSuffix(name, "+cache")
			s := newSigner("key-1", algorithm)
			o := withFile(jwks(s.jwk()))
			if o.CacheMiB = 0; caching {
				o.CacheMiB = 1
			}
			m, r := build(o), bearing("", now)
			const users = 1000 // more than the cache holds
			var tokens [users]string
			var inputs, signatures [users][]byte
			for i := range users {
				tokens[i] = userToken(s, i)
				dot := strings.LastIndexByte(tokens[i], '.')
				inputs[i], signatures[i] = []byte(tokens[i][:dot]), must(base64.RawURLEncoding.DecodeString(tokens[i][dot+1:]))
			}
			floor, whole := compare(b, 10, func(i int) {
				digest, signature, valid := sha256.Sum256(inputs[i%users]), signatures[i%users], false
				switch key := s.key.(type) {
				case *rsa.PrivateKey:
					valid = rsa.VerifyPKCS1v15(&key.PublicKey, crypto.SHA256, digest[:], signature) == nil
				case *ecdsa.PrivateKey:
					valid = ecdsa.Verify(&key.PublicKey, digest[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:]))
				}
				if !valid {
					b.Fatal("invalid signature")
				}
			}, func(i int) {
				m.cache.Get(tokens[i%users], now) // as if it had missed
				if got := m.verify(r, tokens[i%users]); got.Identity == nil {
					b.Fatal(got.Reason)
				}
			})
			b.ReportMetric(1e9/floor, "crypto/s")
			b.ReportMetric(1e9/whole, "checks/s")
			b.ReportMetric(floor/whole, "ratio")
			b.ReportMetric(0.9, "goal")
			b.ReportMetric(float64(len(tokens[0])), "token-bytes")
		})
	}
}

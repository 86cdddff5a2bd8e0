package oidc

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

// offline returns a method that never calls its provider, and the cookie of a valid session.
func offline(t testing.TB) (*method, string) {
	m := methodtest.Build(t, Options{
		Issuer: "https://id.test", ClientID: "c", CookieSecret: methodtest.Secret(strings.Repeat("s", minSecret)), Scopes: []string{"openid"},
		CallbackPath: "/callback", LogoutPath: "/logout", SessionLifetime: time.Hour, ForwardAccessToken: true,
	}).(*method)
	m.provider.current.Store(&endpoints{Authorization: "https://id.test/authorize"})
	s := &session{
		ID: "id", Host: "users.test", Created: time.Now(), AccessToken: "token",
		IDToken: "header." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"ada"}`)) + "." + strings.Repeat("s", 1000),
	}
	s.setLifetime(time.Now(), time.Hour)
	return m, string(m.cookieName) + "0=1." + m.sealer.seal(purposeSession, s)
}

// usualRequest returns a function that takes a request with a known session through all hooks.
func usualRequest(t testing.TB) func() {
	m, cookie := offline(t)
	r, line := methodtest.Request("192.0.2.1"), "a=1; "+cookie+"; b=2"
	return func() {
		r.Reset()
		r.Authority, r.Path = "users.test", "/"
		r.Request.Header.Reset()
		r.Request.Header.Add("Cookie", line)
		if result := m.Authenticate(r); result.Outcome != auth.Accepted {
			t.Fatal(result.Reason)
		}
		m.Forward(r, true)
		m.Respond(r)
	}
}

func TestTheUsualRequestDoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(100, usualRequest(t)); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkSession compares the usual request with the decryption that the cache saves.
func BenchmarkSession(b *testing.B) {
	b.Run("cached", func(b *testing.B) {
		b.ReportAllocs()
		for request := usualRequest(b); b.Loop(); {
			request()
		}
	})
	b.Run("decrypted", func(b *testing.B) {
		m, cookie := offline(b)
		_, sealed, _ := strings.Cut(cookie, ".")
		for b.Loop() {
			if s := new(session); !m.sealer.open(purposeSession, sealed, s) || s.readClaims() != nil {
				b.Fatal("not opened")
			}
		}
	})
}

func TestRenewalsAreBounded(t *testing.T) {
	table, now := newRenewals(filter.NewHost(filter.HostOptions{})), time.Now()
	const n = 3 * maxRenewals
	for i := range n {
		table.end(fmt.Sprint(i), now.Add(time.Duration(i)), now.Add(time.Hour))
	}
	if len(table.entries) != maxRenewals {
		t.Errorf("%d entries", len(table.entries))
	}
	for i := n - 100; i < n; i++ {
		if table.lookUp(&session{ID: fmt.Sprint(i)}, now).ended == nil {
			t.Errorf("the recent entry %d is lost", i)
		}
	}
}

// FuzzRequest checks that only the sealed session passes, that no cookie of the edge reaches the
// upstream, and that redirects go to the provider or to the site.
func FuzzRequest(f *testing.F) {
	m, cookie := offline(f)
	name, sealed, _ := strings.Cut(cookie, "=1.")
	name = strings.TrimSuffix(name, "0")
	state := m.sealer.seal(purposeLogin, login{Browser: "b", Target: "//evil.test", Expiry: time.Now().Add(time.Hour).Unix()})
	// The sealed texts differ between the processes of the fuzzer, so inputs have placeholders.
	expand := strings.NewReplacer("$N", name, "$A", sealed[:100], "$B", sealed[100:], "$S", state).Replace
	f.Add("/", "a=1", "$N0=1.$A$B")
	f.Add("/", "", "a=b;$N0=2.$A;\t$N1=$B; __Host-$N9")
	f.Add("/", "", "$N0=1.$S")
	f.Add("/callback", "state=$S&code=1", "$Nlogin=b")
	f.Add("/callback", "state=$S&error=x", "$Nlogin=c")
	f.Add("/callback", "state=$A$B", "$Nlogin=b")
	f.Add("/logout", "", "$N0=9.")
	f.Fuzz(func(t *testing.T, path, query, line string) {
		r := methodtest.Request("192.0.2.1", "Cookie: "+expand(line), "Sec-Fetch-Mode: navigate", "Sec-Fetch-Site: none")
		r.Path, r.Request.Query, r.DryRun = path, expand(query), true
		result := m.Authenticate(r)
		if result.Outcome == auth.Accepted && (!strings.Contains(line, "$A") || !strings.Contains(line, "$B")) {
			t.Error("accepted")
		}
		for _, f := range result.Header {
			if to, err := url.Parse(f.Value); f.Name == "Location" && (err != nil || to.Host != "id.test" && to.Host != "users.test") {
				t.Errorf("redirect to %q", f.Value)
			}
		}
		if m.Forward(r, false); m.cookieName.read(r) != (cookies{}) {
			t.Errorf("the upstream gets %q", field(r, "Cookie"))
		}
	})
}

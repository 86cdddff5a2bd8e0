package jwt

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeIssuer answers without a network, so that a test can use the clock of synctest.
type fakeIssuer struct {
	handler atomic.Pointer[http.HandlerFunc]
	calls   atomic.Int32
	log     bytes.Buffer // read it after the set has stopped
}

func (f *fakeIssuer) RoundTrip(r *http.Request) (*http.Response, error) {
	f.calls.Add(1)
	w := httptest.NewRecorder()
	(*f.handler.Load())(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (f *fakeIssuer) answer(h http.HandlerFunc) *fakeIssuer { f.handler.Store(&h); return f }

func text(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) }
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// start returns a method whose keys come from the issuer, and a function that stops it.
func (f *fakeIssuer) start(t *testing.T, o KeySetOptions) (*method, func()) {
	o.Client, o.Log = &http.Client{Transport: f}, slog.New(slog.NewTextHandler(&f.log, nil))
	if o.Issuer == "" {
		o.URL = issuer + "/keys"
	}
	m := build(Options{Issuer: issuer, Audiences: []string{"api"}, CacheMiB: 1})
	m.verifier.options.Keys = NewKeySet(o)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.verifier.options.Keys.Run(ctx) })
	stop := func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return m, stop
}

func TestKeyThatLeavesTakesItsTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stays, leaves, replaced := newSigner("a", "ES256"), newSigner("b", "ES256"), newSigner("c", "ES256")
		f := new(fakeIssuer).answer(text(jwks(stays.jwk(), leaves.jwk(), replaced.jwk())))
		m, _ := f.start(t, KeySetOptions{})
		tokens := []string{stays.token(), leaves.token(), replaced.token()}
		for _, token := range tokens {
			m.expect(t, token, now, "")
		}
		f.answer(text(jwks(stays.jwk(), replaced.impostor().jwk())))
		time.Sleep(5*time.Minute + time.Second)
		if hit, ok := m.cache.Get(tokens[0], now); !ok || hit.key.withdrawn.Load() {
			t.Error("the token of an unchanged key has left the cache")
		}
		m.expect(t, tokens[1], now, ErrUnknownKey)
		m.expect(t, tokens[2], now, ErrSignature)
	})
}

func TestUnknownKeysShareRareLookUps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newSigner("old", "EdDSA"), newSigner("next", "EdDSA")
		f := new(fakeIssuer).answer(text(jwks(old.jwk())))
		m, _ := f.start(t, KeySetOptions{})
		m.expect(t, old.token(), now, "")
		m.expect(t, next.token("iss", `"another"`), now, ErrIssuer)

		f.answer(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second)
			text(jwks(old.jwk(), next.jwk()))(w, r)
		})
		var clients sync.WaitGroup
		for range 50 {
			clients.Go(func() { m.expect(t, next.token(), now, "") })
		}
		if clients.Wait(); f.calls.Load() != 2 {
			t.Errorf("%d fetches, want the first and one look-up", f.calls.Load())
		}

		for i, start := 0, time.Now(); time.Since(start) < time.Minute; i++ {
			m.expect(t, old.sign(old.header("kid", fmt.Sprintf(`"%d"`, i)), claims()), now, ErrUnknownKey)
			time.Sleep(100 * time.Millisecond)
		}
		if n := f.calls.Load() - 2; n != 6 {
			t.Errorf("%d look-ups in a minute, want 6", n)
		}
	})
}

func TestLastGoodSetIsKept(t *testing.T) {
	s, evil := newSigner("a", "ES256"), newSigner("evil", "ES256")
	redirect := func(to string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/evil" {
				text(jwks(evil.jwk()))(w, r)
			} else {
				http.Redirect(w, r, to, http.StatusFound)
			}
		}
	}
	for name, handler := range map[string]http.HandlerFunc{
		"silence": hang, "nothing": text(""), "HTML": text("<html>"), "no list": text("{}"), "empty set": text(jwks()),
		"only unusable keys": text(jwks(newSigner("a", "HS256").jwk())),
		"too long":           text(jwks(evil.jwk()) + strings.Repeat(" ", maxResponseBytes)),
		"too many keys":      text(jwks(strings.Repeat("{},", maxKeys) + evil.jwk())),
		"status 500": func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			text(jwks(evil.jwk()))(w, r)
		},
		"redirect loop": redirect("/keys"), "redirect to plain": redirect("http://id.example.com/evil"), "redirect to loopback": redirect("http://127.0.0.1/evil"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := new(fakeIssuer).answer(text(jwks(s.jwk())))
				var failures atomic.Int32
				m, stop := f.start(t, KeySetOptions{Fetched: func(err error) {
					if err != nil {
						failures.Add(1)
					}
				}})
				synctest.Wait()
				f.answer(handler)
				time.Sleep(10 * time.Minute)
				m.expect(t, s.token(), now, "")
				m.expect(t, evil.token(), now, ErrUnknownKey)

				f.answer(redirect("/evil"))
				time.Sleep(fetchTimeout + lastRetry)
				m.expect(t, s.token(), now, ErrUnknownKey)
				if stop(); failures.Load() == 0 || failures.Load() > 40 || !strings.Contains(f.log.String(), "keeping the previous one") {
					t.Errorf("%d failures, and the log: %s", failures.Load(), &f.log)
				}
			})
		})
	}
}

func TestWithoutKeysRequestsWaitBrieflyAndFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f, start := newSigner("a", "ES256"), new(fakeIssuer).answer(hang), time.Now()
		m, _ := f.start(t, KeySetOptions{})
		if m.expect(t, s.token(), now, ErrNoKeys); time.Since(start) != fetchWait {
			t.Errorf("waited %v", time.Since(start))
		}
		m.expect(t, "garbage", now, ErrNotCompact)
		f.answer(text(jwks(s.jwk())))
		time.Sleep(fetchTimeout)
		if id, err := m.verifier.Verify(t.Context(), s.token(), now); err != nil || id.Claim("sub") != "alice" {
			t.Errorf("got %v", err)
		}
	})
}

func TestSavedSetServesAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newSigner("old", "ES256"), newSigner("next", "ES256")
		o := KeySetOptions{File: filepath.Join(t.TempDir(), "jwks", "a.json")}
		restart := func(h http.HandlerFunc, s signer, want Reason) {
			t.Helper()
			m, stop := new(fakeIssuer).answer(h).start(t, o)
			m.expect(t, s.token(), now, want)
			stop()
		}
		restart(text(jwks(old.jwk())), old, "")
		restart(hang, old, "")
		restart(text(jwks(next.jwk())), old, ErrUnknownKey) // an issuer that answers has the last word
		restart(text("down"), next, "")
		if err := os.Chtimes(o.File, time.Time{}, time.Now().Add(-maxSavedAge-time.Second)); err != nil {
			t.Fatal(err)
		}
		restart(text("down"), next, ErrNoKeys)
	})
}

func TestDiscovery(t *testing.T) {
	s := newSigner("a", "ES256")
	for document, want := range map[[2]string]Reason{
		{issuer, "https://keys.example.com/"}: "", {"https://evil.test", "https://keys.example.com/"}: ErrNoKeys,
		{issuer, "http://keys.example.com/"}: ErrNoKeys, {issuer, "http://127.0.0.1/"}: ErrNoKeys, {issuer, ""}: ErrNoKeys,
	} {
		synctest.Test(t, func(t *testing.T) {
			m, _ := new(fakeIssuer).answer(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.String() == issuer+"/.well-known/openid-configuration" {
					fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, document[0], document[1])
				} else {
					fmt.Fprint(w, jwks(s.jwk()))
				}
			}).start(t, KeySetOptions{Issuer: issuer})
			m.expect(t, s.token(), now, want)
		})
	}
}

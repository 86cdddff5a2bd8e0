package oidc_test

import (
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

// awaitRefresh sends requests until one gets a new cookie. An early refresh may end after the
// request that has begun it.
func (c client) awaitRefresh() (response gatewaytest.Response) {
	c.T.Helper()
	gatewaytest.Eventually(c.T, "refreshed", func() bool { response = c.fetch(200); return len(response.Cookies()) > 0 })
	return response
}

func TestRefresh(t *testing.T) {
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	s.SetClaims("ada", map[string]any{"email": "new@example.com"})
	s.RotateKey()
	s.advance(40 * time.Minute)
	if got := c.fetch(200); len(got.Cookies()) > 0 || got.Header.Get("Cache-Control") != "public, max-age=60" {
		t.Errorf("before a refresh is due: %v", got.Header)
	}
	s.expectTokenCalls(1)
	s.advance(10 * time.Minute)
	if h := c.awaitRefresh().Header; !slices.Equal(h["Cache-Control"], []string{"no-store"}) || h.Get("CDN-Cache-Control") != "" {
		t.Errorf("a cache may keep the cookie: %v", h)
	}
	if got := c.fetch(200); len(got.Cookies()) > 0 {
		t.Errorf("the cookie is set again: %v", got.Header)
	}
	methodtest.Expect(t, c.at(s.newEdge()).fetch(200).Text, "X-Email: new@example.com")
	s.expectTokenCalls(2)

	// A refresh need not return an ID token.
	s.change(authtest.TokenPath, func(a map[string]any) { delete(a, "id_token"); a["expires_in"] = "3600" })
	s.advance(untilExpired)
	methodtest.Expect(t, c.fetch(200).Text, "X-Email: new@example.com")
	s.changeIDToken(map[string]any{"sub": "root"})
	s.advance(untilExpired)
	c.fetch(401)
	c.warned("sub is not the user")
}

func TestRequestsShareOneRefresh(t *testing.T) {
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	late, tooLate := c.snapshot(), c.snapshot()
	s.advance(untilExpired)
	release := s.holdTokens()
	var requests sync.WaitGroup
	for range 20 {
		tab := c.snapshot()
		requests.Go(func() { tab.fetch(200) })
	}
	s.awaitTokenCalls(2)
	s.keys["session_lifetime"] = "48h"
	c.reload()
	requests.Go(func() { c.fetch(200) })
	release()
	requests.Wait()
	c.fetch(200)
	s.advance(30 * time.Second)
	late.fetch(200)
	s.expectTokenCalls(2)

	s.advance(time.Minute)
	tooLate.fetch(401)
	c.fetch(200)
}

func TestAClientThatLeavesKeepsItsSession(t *testing.T) {
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	s.advance(untilExpired)
	release := s.holdTokens()
	conn := c.Dial()
	conn.Send("GET / HTTP/1.1\r\nHost: app.test\r\n" + c.cookieLine() + "\r\n\r\n")
	s.awaitTokenCalls(2)
	conn.Close()
	c.logged("client-gone")
	s.advance(30 * time.Minute)
	release()
	c.fetch(200)
	s.expectTokenCalls(2)
	s.advance(untilExpired)
	c.at(s.newEdge()).fetch(200) // with the refresh token that it nearly lost
}

func TestOnlyOneEdgeRefreshesValidTokens(t *testing.T) {
	s := newSite(t, authtest.Options{})
	edges := []*edge{s.newEdge(), s.newEdge(), s.newEdge()}
	c := edges[0].newClient().logIn("ada")
	for round := range 3 {
		s.advance(untilDue)
		old := c.snapshot()
		for _, e := range edges[1:] {
			c.at(e).fetch(200)
		}
		s.expectTokenCalls(1 + round)
		c.awaitRefresh()
		old.at(edges[1]).fetch(200)
		s.expectTokenCalls(2 + round)
	}

	// After the expiry two edges can race. The loser must not harm the winner's cookie.
	s.advance(untilExpired)
	loser := c.snapshot().at(edges[2])
	c.at(edges[1]).fetch(200)
	if got := loser.fetch(401).Cookies(); len(got) > 0 {
		t.Errorf("the loser sets %v", got)
	}
	c.at(edges[2]).fetch(200)
}

func TestAProviderThatIsDownEndsNoSession(t *testing.T) {
	t.Parallel()
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	s.Intercept(authtest.Down)
	s.advance(untilDue)
	for range 10 {
		c.fetch(200)
	}
	c.warned("purpose=refresh")
	if calls := s.Calls(authtest.TokenPath); calls > 6 {
		t.Errorf("%d calls without a pause", calls)
	}
	s.advance(untilExpired)
	c.fetch(503)
	c.visit("/").Expect(t, 503, "")
	if got := gatewaytest.Counters(t, c.metrics); !slices.Contains(got, "grayfed_auth_requests_total{authenticator=sso,outcome=unavailable} 2") {
		t.Errorf("metrics %v", got)
	}

	// Nor does a wrong client secret, which is no fault of the user.
	s.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		http.Error(w, `{"error":"invalid_client"}`, http.StatusUnauthorized)
	})
	s.advance(time.Minute)
	c.fetch(503)
	s.Intercept(nil)
	s.advance(time.Minute)
	c.fetch(200)

	release := s.holdTokens()
	s.advance(untilDue)
	c.fetch(200) // while the provider hangs
	release()
	c.awaitRefresh()
}

func TestARefreshTokenSurvivesMissingKeys(t *testing.T) {
	t.Parallel()
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	s.change(authtest.KeysPath, func(set map[string]any) { clear(set) })
	s.advance(untilExpired)
	c.at(s.newEdge()).fetch(503)
	s.Intercept(nil)
	c.fetch(200)
}

func TestARevokedUserLosesTheSession(t *testing.T) {
	s := newSite(t, authtest.Options{})
	e := s.newEdge()
	ada, bob := e.newClient().logIn("ada"), e.newClient().logIn("bob")
	s.Revoke("ada")
	s.advance(untilDue)
	gatewaytest.Eventually(t, "sent to the login", func() bool { return ada.visit("/").StatusCode == http.StatusFound })
	ada.fetch(401)
	s.expectTokenCalls(3)
	bob.awaitRefresh()
}

func TestASlowResponseDoesNotUndoALogout(t *testing.T) {
	s := newSite(t, authtest.Options{})
	arrived, release := make(chan struct{}), make(chan struct{})
	s.mux.HandleFunc("/slow", func(http.ResponseWriter, *http.Request) { close(arrived); <-release })
	c := s.newEdge().newClient().logIn("ada")
	s.advance(untilExpired)
	var slow sync.WaitGroup
	slow.Go(func() { c.visit("/slow") })
	<-arrived
	c.visit("/oauth2/logout", sameOrigin)
	close(release)
	slow.Wait()
	if got := c.cookies(); len(got) > 0 {
		t.Errorf("cookies after the logout: %v", got)
	}
}

package oidc

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
)

const (
	// loginTimeout is how long a user may stay at the provider. A later return starts over.
	loginTimeout = 15 * time.Minute
	// maxLogins is how many codes are redeemed at once. Strangers can make the edge try.
	maxLogins = 64
	// browserIDLength is that of [rand.Text].
	browserIDLength = 26
)

// login is a login in progress. It travels sealed in the parameter state, so any number of tabs
// share one small cookie, whose value is Browser.
type login struct {
	Browser string `json:"b"`
	Seed    string `json:"s"`
	Target  string `json:"t"`
	Expiry  int64  `json:"e"` // in Unix seconds
}

func (l *login) nonce() string    { return digest("nonce " + l.Seed) }
func (l *login) verifier() string { return digest("verifier " + l.Seed) }

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

var (
	replyLogIn    = &filter.LocalReply{Status: http.StatusFound, Reason: "login"}
	replyLoggedIn = &filter.LocalReply{Status: http.StatusSeeOther, Reason: "logged-in"}
)

// startLogin returns the result for a request without a usable session. Only a page is sent to
// the provider; the filter answers anything else with 401.
func (m *method) startLogin(r *filter.Request, outcome auth.Outcome, why error) auth.Result {
	if !isNavigation(r) {
		return auth.Result{Outcome: outcome, Reason: why.Error()}
	}
	e, result := m.endpointsFor(r, targetOf(r))
	if e == nil {
		// Not Unavailable: the route may be open to guests, or have other methods.
		result.Outcome = outcome
		return result
	}
	l := login{Browser: m.cookieName.read(r).browser, Seed: rand.Text(), Target: targetOf(r), Expiry: m.now().Add(loginTimeout).Unix()}
	var cookies []exchange.Field
	if len(l.Browser) != browserIDLength || strings.ContainsFunc(l.Browser, isNotVisible) {
		l.Browser = rand.Text()
		cookies = append(cookies, m.cookieName.set(r, browserSuffix, l.Browser, 0))
	}
	query := url.Values{
		"response_type": {"code"}, "client_id": {m.ClientID}, "redirect_uri": {originOf(r) + m.CallbackPath},
		"scope": {strings.Join(m.Scopes, " ")}, "state": {m.sealer.seal(purposeLogin, l)}, "nonce": {l.nonce()},
		"code_challenge": {digest(l.verifier())}, "code_challenge_method": {"S256"},
	}
	for name, value := range m.Parameters {
		query.Set(name, value)
	}
	result = redirect(replyLogIn, withQuery(e.Authorization, query), cookies...)
	result.Outcome, result.Reason = outcome, why.Error()
	return result
}

// endpointsFor returns the provider's endpoints, or else nil and the reply.
func (m *method) endpointsFor(r *filter.Request, target string) (*endpoints, auth.Result) {
	if m.provider.current.Load() == nil && !r.DryRun {
		if reply := awaitClose(r, shortWait, m.provider.tried); reply != nil {
			return nil, auth.Result{Outcome: auth.Answered, Reply: reply}
		}
	}
	if e := m.provider.current.Load(); e != nil {
		return e, auth.Result{}
	}
	return nil, failure(r, http.StatusServiceUnavailable, textUnavailable, target, errUndiscovered)
}

const textUnavailable = "The login provider cannot be used at the moment."

// finishLogin answers the callback. current is the browser's session, if it has one.
func (m *method) finishLogin(r *filter.Request, browser string, current *session) auth.Result {
	query, err := url.ParseQuery(r.Request.Query)
	auth.RemoveParameter(r, "code") // for the access log
	var l login
	if err != nil || r.Request.Method != http.MethodGet || len(query["state"]) != 1 || len(query["code"]) > 1 || len(query["iss"]) > 1 ||
		!m.sealer.open(purposeLogin, query.Get("state"), &l) {
		return failure(r, http.StatusBadRequest, "This is not the answer to a login that began here.", "/", errors.New("the callback has no valid state"))
	}
	back := redirect(replyLoggedIn, originOf(r)+l.Target)
	switch {
	case current != nil && current.ID == l.nonce():
		return back // a reload; a second use of the code would revoke the tokens
	case browser == "":
		// Starting over would never end in a browser that blocks cookies.
		return failure(r, http.StatusBadRequest, "The login began in another browser, or this one does not accept cookies.", l.Target, errors.New("the callback has no login cookie"))
	case subtle.ConstantTimeCompare([]byte(browser), []byte(l.Browser)) != 1 || m.now().Unix() > l.Expiry:
		// Tabs that open at the same moment overwrite each other's cookie. The page starts a new
		// login if it needs one, and somebody else's code is never redeemed.
		back.Reply, back.Reason = replyLogIn, "the login is too old or belongs to another login cookie, starting over"
		return back
	}
	e, result := m.endpointsFor(r, l.Target)
	if e == nil {
		return result
	}
	switch code := query.Get("error"); {
	case query.Get("iss") != m.Issuer && (query.Has("iss") || e.SendsIssuer): // RFC 9207
		return failure(r, http.StatusBadRequest, "The answer is from another login provider.", l.Target, fmt.Errorf("the callback has iss %.200q", query.Get("iss")))
	case code != "" || query.Get("code") == "":
		err := fmt.Errorf("the callback has error %.40q, description %.200q", code, query.Get("error_description"))
		if code == "" || len(code) > 40 || strings.Trim(code, "abcdefghijklmnopqrstuvwxyz_") != "" {
			code = "no code"
		}
		return failure(r, http.StatusForbidden, "The login provider has answered: "+code+".", l.Target, err)
	case r.DryRun:
		return back
	}
	return m.createSession(r, e, &l, query.Get("code"))
}

func (m *method) createSession(r *filter.Request, e *endpoints, l *login, code string) auth.Result {
	s := &session{ID: l.nonce(), Host: hostOf(r), Created: m.now().UTC(), Edge: m.renewals.edge, Scope: strings.Join(m.Scopes, " ")}
	form := url.Values{"grant_type": {"authorization_code"}, "code": {code}, "code_verifier": {l.verifier()}, "redirect_uri": {originOf(r) + m.CallbackPath}}
	err := errBusy
	reply := r.Wait(callTimeout, func(ctx context.Context) {
		select {
		case m.logins <- struct{}{}:
			defer func() { <-m.logins }()
			// A client that leaves must neither free the slot early nor look like a failing provider.
			err = m.redeem(context.WithoutCancel(ctx), e, s, form)
		case <-ctx.Done():
		}
	})
	switch {
	case reply != nil:
		return auth.Result{Outcome: auth.Answered, Reply: reply}
	case errors.Is(err, errRefused):
		return failure(r, http.StatusForbidden, "The login provider has not confirmed the login.", l.Target, err)
	case errors.Is(err, errTooLarge):
		return failure(r, http.StatusBadGateway, "The account's data is too large for a cookie.", l.Target, err)
	case err != nil:
		return failure(r, http.StatusBadGateway, textUnavailable, l.Target, err)
	}
	return redirect(replyLoggedIn, originOf(r)+l.Target, m.cookieName.setSession(r, m.sealer.seal(purposeSession, s), m.SessionLifetime)...)
}

func redirect(reply *filter.LocalReply, to string, cookies ...exchange.Field) auth.Result {
	return auth.Result{Outcome: auth.Answered, Reply: reply, Header: append(cookies, noStore, exchange.Field{Name: "Location", Value: to})}
}

var noStore = exchange.Field{Name: "Cache-Control", Value: "no-store"}

// failure returns a page that says why a login has failed. It links to the next attempt, because
// a redirect might never end. Only the log gets err.
func failure(r *filter.Request, status int, text, target string, err error) auth.Result {
	result := page(status, "login-failed", "The login has failed", text, "Try again", originOf(r)+target)
	result.Reason = err.Error()
	return result
}

func page(status int, reason, title, text, linkText, link string) auth.Result {
	body := fmt.Appendf(nil, "<!DOCTYPE html>\n<html lang=\"en\"><title>%s</title><h1>%[1]s</h1><p>%s</p><p><a href=\"%s\">%s</a></p></html>\n",
		title, html.EscapeString(text), html.EscapeString(link), linkText)
	return auth.Result{
		Outcome: auth.Answered, Reply: &filter.LocalReply{Status: status, Reason: reason, Detail: text, Body: body},
		Header: []exchange.Field{noStore, {Name: "Content-Type", Value: "text/html; charset=utf-8"}, {Name: "Content-Security-Policy", Value: "default-src 'none'; frame-ancestors 'none'"}},
	}
}

package oidc

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
)

// maxHint is the longest ID token that goes into a logout URL. Servers often refuse URLs above 8 KB.
const maxHint = 6000

var (
	replyLogOut    = &filter.LocalReply{Status: http.StatusSeeOther, Reason: "logged-out"}
	replyLoggedOut = &filter.LocalReply{Status: http.StatusNoContent, Reason: "logged-out"}
)

// logOut answers the logout path. shown is nil if the browser has no session.
func (m *method) logOut(r *filter.Request, shown *session) auth.Result {
	if !isDeliberate(r) {
		result := page(http.StatusForbidden, "logout-refused", "Log out?", "The request did not come from this site.", "Log out", originOf(r)+m.LogoutPath)
		result.Reason = "the logout is neither a navigation nor a POST from this origin"
		return result
	}
	e, _ := m.endpointsFor(r, "/") // without them the session still ends here
	hint := ""
	if shown != nil && !r.DryRun {
		latest := m.renewals.lookUp(shown, m.now()).latest
		m.renewals.end(shown.ID, m.now(), m.endOf(shown))
		if hint = cmp.Or(latest.IDToken, shown.IDToken); e != nil && e.Revocation != "" && latest.RefreshToken != "" {
			m.revoke(r, e, latest.RefreshToken)
		}
	}
	result := m.afterLogout(r, e, hint)
	result.Header = append(result.Header, m.cookieName.setSession(r, "", 0)...)
	result.Header = append(result.Header, m.cookieName.set(r, browserSuffix, "", 0))
	return result
}

// revoke revokes a refresh token (RFC 7009), also if the provider is slow or the client leaves.
func (m *method) revoke(r *filter.Request, e *endpoints, token string) {
	done := make(chan struct{})
	queued := m.renewals.enqueue(func(ctx context.Context) {
		defer close(done)
		m.provider.record("revocation", m.post(ctx, e, e.Revocation, url.Values{"token": {token}, "token_type_hint": {"refresh_token"}}, nil))
	})
	if !queued {
		m.provider.record("revocation", errBusy)
		return
	}
	_ = awaitClose(r, shortWait, done) // the reply to a client that has left does not matter
}

// afterLogout returns where the browser goes. e may be nil.
func (m *method) afterLogout(r *filter.Request, e *endpoints, hint string) auth.Result {
	to := m.AfterLogout
	if strings.HasPrefix(to, "/") {
		to = originOf(r) + to
	}
	switch mode := field(r, "Sec-Fetch-Mode"); {
	case mode != "" && mode != "navigate": // a script cannot follow a redirect to the provider
		return auth.Result{Outcome: auth.Answered, Reply: replyLoggedOut, Header: []exchange.Field{noStore}}
	case e != nil && e.EndSession != "":
		query := url.Values{"client_id": {m.ClientID}}
		if hint != "" && len(hint) <= maxHint {
			query.Set("id_token_hint", hint)
		}
		if to != "" {
			query.Set("post_logout_redirect_uri", to)
		}
		return redirect(replyLogOut, withQuery(e.EndSession, query))
	case to != "":
		return redirect(replyLogOut, to)
	}
	// A redirect to a protected page would log the user in again at once.
	return page(http.StatusOK, "logged-out", "You are logged out", "You may still be logged in at the login provider.", "Log in", originOf(r)+"/")
}

package jwt

import (
	"net/url"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
)

// checked is the token that a method with a cookie has accepted. The authenticators of several
// issuers may read the same cookie.
type checked struct{ token string }

// token returns the request's token. Two different ones are malformed, because the upstream might
// read the one that was not checked.
func (m *method) token(r *filter.Request) (token string, outcome auth.Outcome) {
	const prefix = "Bearer "
	token, outcome = auth.Credentials(&r.Request.Header, m.options.Header, m.scheme)
	if m.scheme == "" && len(token) > len(prefix) && exchange.EqualFold(token[:len(prefix)], prefix) {
		token = token[len(prefix):]
	}
	found := func(value string, o auth.Outcome) {
		if outcome == auth.Missing {
			token, outcome = value, o
		} else if o == auth.Malformed || o == auth.Accepted && value != token {
			outcome = auth.Malformed
		}
	}
	if m.options.Cookie != "" {
		for pair := range r.Request.Header.Cookies {
			if value, ok := cookieValue(pair, m.options.Cookie); ok && value != "" {
				found(value, auth.Accepted)
			}
		}
	}
	if m.options.Query != "" {
		found(auth.Parameter(r, m.options.Query))
	}
	return token, outcome
}

// cookieValue returns the value of a cookie if it has this name.
func cookieValue(pair, name string) (string, bool) {
	key, value, _ := strings.Cut(pair, "=")
	if strings.Contains(key, "%") { // some servers decode names
		key, _ = url.PathUnescape(key)
	}
	return strings.Trim(value, " \t"), strings.Trim(key, " \t") == name
}

// Forward implements [auth.ForwardingMethod]. The upstream gets no token that was not checked.
func (m *method) Forward(r *filter.Request, accepted bool) {
	o, header := &m.options, &r.Request.Header
	if accepted && o.StripToken {
		header.DelLike(o.Header)
	} else if accepted && (o.Cookie != "" || o.Query != "") {
		if _, outcome := auth.Credentials(header, o.Header, m.scheme); outcome != auth.Accepted {
			header.DelLike(o.Header) // the token came from elsewhere, and this may be one in a strange spelling
		}
	}
	if o.Cookie == "" {
		return
	}
	keep := filter.State[checked](r).token
	if accepted && o.StripToken {
		keep = ""
	}
	r.RemoveCookies(func(pair string) bool {
		value, ok := cookieValue(pair, o.Cookie)
		return ok && value != keep
	})
}

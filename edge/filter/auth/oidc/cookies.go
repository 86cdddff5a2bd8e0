package oidc

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

const (
	// Browsers drop a cookie of more than 4096 bytes, so a session is split into parts.
	partSize = 3900
	maxParts = 4
	// hostPrefix makes browsers refuse the cookie from subdomains and from plain HTTP.
	hostPrefix = "__Host-"
	// browserSuffix ends the name of the cookie that identifies a browser during logins.
	browserSuffix = "login"
)

// cookieName is how the names of one authenticator's cookies begin.
type cookieName string

func newCookieName(workspace, authenticator string) cookieName {
	sum := sha256.Sum256([]byte(workspace + "/" + authenticator))
	return cookieName(fmt.Sprintf("grayfed-%x-", sum[:4]))
}

// cookies are those of one authenticator in a request. They point into its buffers.
type cookies struct {
	// parts are the sealed session. The first begins with their number and ".", because a
	// browser may still have the last part of a longer session.
	parts   [maxParts]string
	browser string
}

func (n cookieName) read(r *filter.Request) (c cookies) {
	isSecure := secure(r)
	for pair := range r.Request.Header.Cookies {
		rest, hasPrefix, own := n.cut(pair)
		if !own || hasPrefix != isSecure {
			continue
		}
		switch suffix, value, _ := strings.Cut(rest, "="); {
		case suffix == browserSuffix:
			c.browser = value
		case len(suffix) == 1 && suffix[0]-'0' < maxParts:
			c.parts[suffix[0]-'0'] = value
		}
	}
	return c
}

// cut returns the rest of a cookie that begins with n.
func (n cookieName) cut(pair string) (rest string, hasPrefix, own bool) {
	rest, hasPrefix = strings.CutPrefix(pair, hostPrefix)
	rest, own = strings.CutPrefix(rest, string(n))
	return rest, hasPrefix, own
}

// sealed joins the parts of the session.
func (c *cookies) sealed() string {
	count, first, _ := strings.Cut(c.parts[0], ".")
	if len(count) != 1 || count[0]-'1' >= maxParts {
		return ""
	}
	return first + strings.Join(c.parts[1:count[0]-'0'], "")
}

// remove takes the authenticator's cookies out of a request, and leaves the others as they are.
func (n cookieName) remove(r *filter.Request) {
	r.RemoveCookies(func(pair string) bool {
		_, _, own := n.cut(pair)
		return own
	})
}

// set returns the field that sets a cookie. An empty value deletes it. With a maxAge of 0, it
// lasts until the browser is closed.
func (n cookieName) set(r *filter.Request, suffix, value string, maxAge time.Duration) exchange.Field {
	// With Strict, browsers would not send the cookie on the way back from the provider.
	text := string(n) + suffix + "=" + value + "; Path=/; HttpOnly; SameSite=Lax"
	if value == "" || maxAge > 0 {
		text += "; Max-Age=" + strconv.Itoa(int(maxAge.Seconds()))
	}
	if secure(r) {
		text = hostPrefix + text + "; Secure"
	}
	return exchange.Field{Name: "Set-Cookie", Value: text}
}

// setSession returns the fields that store a sealed session, and delete the parts that it does
// not need. An empty session deletes all.
func (n cookieName) setSession(r *filter.Request, sealed string, maxAge time.Duration) (fields []exchange.Field) {
	if sealed != "" {
		sealed = strconv.Itoa((len(sealed)+len("1.")+partSize-1)/partSize) + "." + sealed
	}
	for i := range maxParts {
		part := sealed[:min(len(sealed), partSize)]
		if sealed = sealed[len(part):]; part == "" {
			maxAge = 0
		}
		fields = append(fields, n.set(r, strconv.Itoa(i), part, maxAge))
	}
	return fields
}

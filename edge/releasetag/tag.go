// Package releasetag signs and verifies release tags, with HMAC-SHA256.
//
// A signature has the form of a release's name, and follows the name that it signs:
//
//	x-release-tag: v2-beta,signed.1798253661.9f86d081884c7d659a2feaa0c55ad015
//
// So it travels wherever a tag does. [Keys.Sign] makes such a tag for a tester. [Signer.Decision] makes
// the short-lived signature, beginning with "edge.", by which edges accept each other's decisions.
//
// To give a release the rule "signed only" in code, set its Access to &federation.Access{Signed: true}.
package releasetag

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// Parameter is the name of a link's query parameter, and of the cookie that the link sets.
	Parameter = "grayfed-tag"
	// Off is the value of [Parameter] that removes the cookie.
	Off = "off"
	// MaxLifetime limits a tester's tag, because a single tag cannot be revoked.
	MaxLifetime = 30 * 24 * time.Hour
)

// A signature is a kind, the expiry in Unix seconds, a dot, and the first 128 bits of the HMAC (RFC 2104,
// section 5). Those are hexadecimal, because chat programs cut a link that ends with "-" or "_".
const (
	kindTester   = "signed."
	kindDecision = "edge."
	expiryDigits = 10
	macDigits    = 32
	tailLength   = expiryDigits + 1 + macDigits
)

// MinSignatureLength is the length of the shortest signature.
const MinSignatureLength = len(kindDecision) + tailLength

// IsSignature reports whether an element of a tag is a signature and not a name. It verifies nothing.
func IsSignature(element string) bool {
	kind := element[:max(0, len(element)-tailLength)]
	return (kind == kindTester || kind == kindDecision) && element[len(kind)+expiryDigits] == '.'
}

// Tag is a tester's signed tag.
type Tag struct{ Release, Signature string }

// Header returns the value for x-release-tag.
func (t Tag) Header() string { return t.Release + "," + t.Signature }

// Token returns the value for [Parameter]. It needs no escaping in a URL or a cookie.
func (t Tag) Token() string { return t.Release + "." + t.Signature }

// Expires returns the time that the signature names.
func (t Tag) Expires() time.Time { return time.Unix(expiryOf(t.Signature), 0).UTC() }

// ParseToken is the reverse of [Tag.Token]. It verifies nothing, and does not allocate.
func ParseToken(token string) (t Tag, ok bool) {
	dot := len(token) - len(kindTester) - tailLength - 1
	if dot < 0 || token[dot] != '.' || !federation.ValidName(token[:dot]) || !IsSignature(token[dot+1:]) {
		return t, false
	}
	return Tag{token[:dot], token[dot+1:]}, true
}

// Link returns the URL of a page with [Parameter] set to a token, or to [Off].
func Link(page, token string) (string, error) {
	u, err := url.Parse(page)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return "", fmt.Errorf("found %s, allowed a URL with http or https, without a password", federation.Quote(page))
	}
	if _, u.RawQuery, _ = CutParameter(u.RawQuery); u.RawQuery != "" {
		u.RawQuery += "&"
	}
	if u.RawQuery += Parameter + "=" + token; u.Path == "" {
		u.Path = "/"
	}
	return u.String(), nil
}

// CutParameter returns the last value of [Parameter] in a query, and the query without that parameter.
func CutParameter(query string) (token, rest string, found bool) {
	if !strings.Contains(query, Parameter+"=") {
		return "", query, false
	}
	var others []string
	for pair := range strings.SplitSeq(query, "&") {
		if value, ok := strings.CutPrefix(pair, Parameter+"="); ok {
			token, found = value, true
		} else {
			others = append(others, pair)
		}
	}
	return token, strings.Join(others, "&"), found
}

// expiryOf returns the expiry of a signature, or 0 if that is no number.
func expiryOf(signature string) (seconds int64) {
	for _, c := range []byte(signature[len(signature)-tailLength:][:expiryDigits]) {
		if c < '0' || c > '9' {
			return 0
		}
		seconds = 10*seconds + int64(c-'0')
	}
	return seconds
}

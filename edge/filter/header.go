package filter

import (
	"fmt"
	"slices"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// MaxHeaderName is the longest name of a header in a document, in bytes.
const MaxHeaderName = 128

// No document may change these fields. The codecs own hopFields. Upstreams can believe ownFields
// only because nothing but the edge sets them.
var (
	hopFields = [...]string{
		"connection", "content-length", "expect", "http2-settings", "keep-alive", "proxy-authenticate",
		"proxy-authentication-info", "proxy-authorization", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade",
	}
	ownFields = [...]string{
		"cdn-loop", "forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-gray-decision",
		"x-gray-explain", "x-gray-hop", "x-gray-probe", "x-ratelimit-remaining", "x-real-ip", "x-release-tag", "x-request-id",
	}
)

// HeaderRule returns "" if a filter may set or remove a header. Otherwise it describes those that it may.
func HeaderRule(name string) string {
	resembles := func(reserved string) bool { return exchange.Lookalike(reserved, name) }
	switch {
	case !codec.IsToken(name) || len(name) > MaxHeaderName:
		return fmt.Sprintf("a field's name: 1 to %d letters, digits, or any of !#$%%&'*+-.^_`|~", MaxHeaderName)
	case resembles("host"):
		return "other fields; rewrite.host changes the host"
	case slices.ContainsFunc(hopFields[:], resembles):
		return "no field that frames a message or belongs to one connection"
	case slices.ContainsFunc(ownFields[:], resembles):
		return "no field that the edge itself sets"
	}
	return ""
}

// RemoveHeaders removes fields in every spelling from the request's header and trailer. It keeps names.
func (r *Request) RemoveHeaders(names []string) {
	for _, name := range names {
		r.Request.Header.DelLike(name)
	}
	if r.Request.Body == nil || len(names) == 0 {
		return
	}
	body := State[trailerFilter](r)
	if body.Body.Body != nil { // another filter has called this
		body = new(trailerFilter)
	}
	*body = trailerFilter{Body{r.Request.Body}, names}
	r.Request.Body = body
}

// RemoveCookies removes the cookies for which remove returns true; see [exchange.Fields.Cookies]. If
// there are such cookies, the others are joined into one field.
func (r *Request) RemoveCookies(remove func(pair string) bool) {
	header, start, found := &r.Request.Header, len(r.Text), false
	for pair := range header.Cookies {
		if remove(pair) {
			found = true
		} else {
			r.Text = append(append(r.Text, "; "...), pair...)
		}
	}
	switch {
	case !found:
		r.Text = r.Text[:start]
	case len(r.Text) == start:
		header.Del(exchange.FieldCookie)
	default:
		header.Set(exchange.FieldCookie, exchange.View(r.Text[start+len("; "):]))
	}
}

type trailerFilter struct {
	Body
	names []string
}

// Trailer implements [exchange.Body].
func (t *trailerFilter) Trailer() *exchange.Fields {
	trailer := t.Body.Trailer()
	for i := 0; trailer != nil && i < len(t.names); i++ {
		trailer.DelLike(t.names[i])
	}
	return trailer
}

// FieldOf returns the path of a mapping's key for a [federation.FieldError].
func FieldOf(mapping, key string) string {
	if !federation.ValidName(key) {
		key = federation.Quote(key)
	}
	return mapping + "." + key
}

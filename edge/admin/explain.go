package admin

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/federation"
)

// Limits of an explained request, like those of a real one.
const (
	maxExplainHeaders = 100
	maxExplainText    = 8 << 10
)

func (s *Server) postExplain(r *request) (any, error) {
	data, err := s.readBody(r)
	if err != nil {
		return nil, err
	}
	var query api.ExplainRequest
	wrong, err := decodeStrict(data, &query)
	if err != nil {
		return nil, err
	}
	query.Method = cmp.Or(query.Method, http.MethodGet)
	if wrong = addFieldErrors(wrong, validateExplain(&query)); len(wrong) > 0 {
		return nil, invalidFields(wrong, "")
	}
	answer := s.opts.Explainer.Explain(query)
	answer.Steps, answer.Next = notNil(answer.Steps), notNil(answer.Next)
	return answer, nil
}

// validateExplain rejects requests that the codecs would reject. An invalid release tag is not an
// error here: the explanation reports it.
func validateExplain(r *api.ExplainRequest) federation.FieldErrors {
	var wrong federation.FieldErrors
	bad := func(field, found, allowed string) {
		wrong = append(wrong, federation.FieldError{Field: field, Found: found, Allowed: allowed})
	}
	if !codec.IsToken(r.Method) {
		bad("method", federation.Quote(r.Method), "a method such as GET")
	}
	if !isVisible(r.Path) || r.Path != "*" && !strings.HasPrefix(r.Path, "/") || strings.ContainsAny(r.Path, "?#") {
		bad("path", federation.Quote(r.Path), "a path that begins with /, percent-encoded, without query")
	}
	for _, text := range []struct{ field, value string }{{"host", r.Host}, {"query", r.Query}} {
		if text.value != "" && !isVisible(text.value) {
			bad(text.field, federation.Quote(text.value), fmt.Sprintf("printable ASCII without spaces, at most %d bytes", maxExplainText))
		}
	}
	if !isFieldValue(r.Tag) {
		bad("release_tag", federation.Quote(r.Tag), "a header value without control characters")
	}
	if r.ClientIP != "" {
		if ip, err := netip.ParseAddr(r.ClientIP); err != nil || ip.Zone() != "" {
			bad("client_ip", federation.Quote(r.ClientIP), "an IP address")
		}
	}
	if len(r.Headers) > maxExplainHeaders {
		bad("headers", fmt.Sprintf("%d fields", len(r.Headers)), fmt.Sprintf("at most %d", maxExplainHeaders))
		return wrong
	}
	seen := make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		value, lower := r.Headers[name], strings.ToLower(name)
		switch {
		case !codec.IsToken(name):
			bad("headers", "name "+federation.Quote(name), "a valid header name")
		case seen[lower]:
			bad("headers."+shorten(lower), "the name again", "each name once, in any letter case")
		case lower == "x-release-tag" && r.Tag != "":
			bad("release_tag", federation.Quote(r.Tag)+" and the header x-release-tag", "one of the two")
		case !isFieldValue(value):
			bad("headers."+shorten(lower), federation.Quote(value), "a header value without control characters")
		}
		seen[lower] = true
	}
	return wrong
}

// isVisible reports whether text is printable ASCII without spaces, and neither empty nor too long.
func isVisible(text string) bool {
	return text != "" && len(text) <= maxExplainText && !strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
}

// isFieldValue reports whether text has no control characters except tab (RFC 9110, 5.5).
func isFieldValue(text string) bool {
	return len(text) <= maxExplainText && codec.IsFieldValue(codec.TrimSpace(text))
}

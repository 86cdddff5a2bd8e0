package rewrite

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// variable is a ${name} in a header value.
type variable struct {
	name  string
	value func(*filter.Request, *filter.Route) string
}

// requestVariables are known before the first attempt. Host and path are those before a rewrite.
var requestVariables = []variable{
	{"request_id", func(r *filter.Request, _ *filter.Route) string { return r.ID }},
	{"client_ip", func(r *filter.Request, _ *filter.Route) string { return r.Client }},
	{"method", func(r *filter.Request, _ *filter.Route) string { return r.Request.Method }},
	{"scheme", func(r *filter.Request, _ *filter.Route) string { return r.Request.Scheme }},
	{"host", func(r *filter.Request, _ *filter.Route) string {
		host, _ := exchange.SplitAuthority(r.Authority)
		return host
	}},
	{"path", func(r *filter.Request, _ *filter.Route) string { return r.Path }},
	{"route", func(_ *filter.Request, route *filter.Route) string { return route.ID }},
	{"service", func(_ *filter.Request, route *filter.Route) string { return route.Service }},
	{"release", func(r *filter.Request, _ *filter.Route) string { return r.Release }},
	{"zone", func(_ *filter.Request, route *filter.Route) string { return route.Zone }},
	{"edge", func(_ *filter.Request, route *filter.Route) string { return route.Edge }},
}

// variables are known for a response.
var variables = slices.Concat(requestVariables, []variable{
	{"instance", func(r *filter.Request, _ *filter.Route) string { return cmp.Or(r.Instance, &noInstance).ID }},
	{"instance_zone", func(r *filter.Request, _ *filter.Route) string { return cmp.Or(r.Instance, &noInstance).Zone }},
})

var noInstance federation.Instance

// template is a text with references to variables or captures.
type template struct {
	pieces []piece
	tail   string // the text after the last reference
}

// piece is literal text, followed by the variable or capture with that index.
type piece struct {
	text  string
	index int
}

// constant returns the text of a template without references.
func (t template) constant() (text string, ok bool) { return t.tail, len(t.pieces) == 0 }

// append appends the text, with each reference replaced by its value.
func (t template) append(dst []byte, value func(index int) string) []byte {
	for _, p := range t.pieces {
		dst = append(append(dst, p.text...), value(p.index)...)
	}
	return append(dst, t.tail...)
}

// reference matches what follows the dollar sign in $1 or ${name}.
var reference = regexp.MustCompile(`^(?:([1-9])|\{([^}]+)\})`)

// parseTemplate parses a text. lookup returns the index for a name. An error describes what
// is allowed.
func parseTemplate(text string, lookup func(name string) (int, error)) (t template, err error) {
	for {
		literal, rest, found := strings.Cut(text, "$")
		if t.tail += literal; !found {
			return t, nil
		}
		if strings.HasPrefix(rest, "$") {
			t.tail, text = t.tail+"$", rest[1:]
			continue
		}
		match := reference.FindStringSubmatch(rest)
		if match == nil {
			return t, errors.New("${name}, or $$ for a dollar sign")
		}
		index, err := lookup(match[1] + match[2])
		if err != nil {
			return t, err
		}
		if len(t.pieces) == MaxReferences {
			return t, fmt.Errorf("at most %d of ${name}", MaxReferences)
		}
		t.pieces, t.tail, text = append(t.pieces, piece{t.tail, index}), "", rest[len(match[0]):]
	}
}

// parseValue parses a header value that may use the known variables.
func parseValue(text string, known []variable) (template, error) {
	unprintable := func(c rune) bool { return c < ' ' || c > '~' }
	if text == "" || len(text) > MaxValueLength || strings.ContainsFunc(text, unprintable) || strings.TrimSpace(text) != text {
		return template{}, fmt.Errorf("1 to %d bytes of printable ASCII, no space at either end", MaxValueLength)
	}
	return parseTemplate(text, func(name string) (int, error) {
		var names []string
		for i, v := range known {
			if v.name == name {
				return i, nil
			}
			names = append(names, v.name)
		}
		return 0, fmt.Errorf("the variables %s, and $$ for a dollar sign", words(names))
	})
}

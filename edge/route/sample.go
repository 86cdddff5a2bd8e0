package route

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"regexp/syntax"
	"slices"
	"strings"
)

// Sample is an example of a request.
type Sample struct {
	Method, Host string
	Path, Query  string            // as a client sends them, without "?"
	Header       map[string]string // by lower-case name
}

// Sample returns an example of a request that the route matches. Its Host is empty if the route
// matches any.
func (c *Compiled) Sample() Sample {
	s := Sample{Method: http.MethodGet, Host: c.host, Path: SamplePath(c.Path), Header: make(map[string]string)}
	if len(c.Methods) > 0 {
		s.Method = c.Methods[0]
	}
	if c.wildcard {
		s.Host = "any." + c.host
	}
	for _, m := range c.headers {
		if !m.absent {
			s.Header[m.name] = m.sample()
		}
	}
	query := make(url.Values)
	for _, m := range c.query {
		if !m.absent {
			query.Set(m.name, m.sample())
		}
	}
	s.Query = query.Encode()
	return s
}

// sample returns a value that the matcher accepts.
func (m *matcher) sample() string {
	if m.regex != nil {
		if parsed, err := syntax.Parse(m.regex.String(), syntax.Perl); err == nil {
			return sampleOf(parsed)
		}
	}
	return cmp.Or(m.exact, "1")
}

// String returns "GET example.com/users?page=1 x-tenant:acme".
func (s Sample) String() string {
	text := s.Method + " " + s.Host + s.Path
	if s.Query != "" {
		text += "?" + s.Query
	}
	for _, name := range slices.Sorted(maps.Keys(s.Header)) {
		text += " " + name + ":" + s.Header[name]
	}
	return text
}

// MatchSample is [Table.Match] for a sample. It also returns the normalised path. A path that
// cannot be normalised has no route.
func (t *Table) MatchSample(s Sample) (index int, path string, result Result) {
	path, _, err := NormalisePath(nil, s.Path)
	if err != nil {
		return -1, "", NoRoute
	}
	index, _, result = t.Match(&Input{Method: s.Method, Host: s.Host, Path: path, Query: s.Query, Header: func(name string) (string, bool) {
		value, present := s.Header[name]
		return value, present
	}})
	return index, path, result
}

// SamplePath returns an example of a path that a valid pattern matches. A variable becomes its
// name. An expression becomes a short match, or stays as it is if none is found. "/**" becomes
// one more segment, and the pattern "" becomes "/".
func SamplePath(path string) string {
	p, err := parsePattern(path)
	if err != nil || path == "" {
		return "/"
	}
	parts, _ := splitPattern(path[1:])
	var sample strings.Builder
	for i := range p.segments {
		s := &p.segments[i]
		sample.WriteByte('/')
		switch s.kind {
		case segmentLiteral:
			sample.WriteString(s.text)
		case segmentAny:
			sample.WriteString(strings.Trim(parts[i], "{}"))
		default:
			text := parts[i]
			if parsed, err := syntax.Parse(s.text, syntax.Perl); err == nil {
				if found := sampleOf(parsed); s.match(found) {
					text = found
				}
			}
			sample.WriteString(text)
		}
	}
	if p.rest {
		sample.WriteString("/more")
	}
	return sample.String()
}

// sampleOf returns a short text that an expression matches. It ignores anchors and word
// boundaries.
func sampleOf(e *syntax.Regexp) string {
	switch e.Op {
	case syntax.OpLiteral:
		return string(e.Rune)
	case syntax.OpCharClass:
		return string(sampleRune(e.Rune))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "x"
	case syntax.OpCapture, syntax.OpPlus, syntax.OpAlternate:
		return sampleOf(e.Sub[0])
	case syntax.OpRepeat:
		return strings.Repeat(sampleOf(e.Sub[0]), e.Min)
	case syntax.OpConcat:
		var text strings.Builder
		for _, sub := range e.Sub {
			text.WriteString(sampleOf(sub))
		}
		return text.String()
	default: // may be empty
		return ""
	}
}

// sampleRune prefers what people expect in a path.
func sampleRune(ranges []rune) rune {
	for _, want := range "1ax" {
		for i := 0; i+1 < len(ranges); i += 2 {
			if ranges[i] <= want && want <= ranges[i+1] {
				return want
			}
		}
	}
	if len(ranges) == 0 {
		return 'x'
	}
	return ranges[0]
}

// CanBeginWith reports whether a path that a valid pattern matches can begin
// with these segments.
func CanBeginWith(path string, segments []string) bool {
	p, err := parsePattern(path)
	if err != nil {
		return false
	}
	for i, text := range segments {
		if i >= len(p.segments) {
			return p.rest
		}
		if !p.segments[i].match(text) {
			return false
		}
	}
	return true
}

package route

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unsafe"
)

// Access says who may use a route.
type Access struct {
	// Workspace is the route's, and ServiceWorkspace that of its Service document, if there is one.
	Workspace, ServiceWorkspace string
	// Protected means that the route needs credentials, or admits only some addresses. Public means that it needs none on purpose.
	Protected, Public bool
	// Optional means that a protected route also admits requests without credentials.
	Optional bool
	// AllowList means that the route admits only some addresses.
	AllowList bool
}

// Replaces reports whether a route may take the requests of a protected one: it needs credentials, or
// the same kinds of proof as the other.
func (a *Access) Replaces(other *Access) bool {
	return a.Protected && (!a.Optional || other.Optional && (a.AllowList || !other.AllowList))
}

// Protection finds the protected route that a request has missed on its way to a wider one. A request
// misses a route by spelling the path in a way that only the upstream takes for the same. If the wider
// route needs no credentials, a request also misses a route by its method, headers or query. Routes of
// different workspaces do not affect each other. A Protection is immutable.
type Protection struct {
	table  *Table
	access []Access // by table's index
	// loose has the routes of workspaces with protected routes, for paths from [foldPath]. In it,
	// protected routes match by host and path alone.
	loose   *Table
	indexes []int       // in table, by loose's index
	folded  []*Compiled // the routes of loose, by table's index
	// exact is true for a route that needs no check if the request's path is folded already, by table's index.
	exact []bool
}

// NewProtection returns the protection of a table's routes, or nil if none is protected. It keeps access.
func NewProtection(t *Table, access []Access) *Protection {
	protects, unfolded := make(map[string]bool), make(map[string]bool) // by workspace
	for i, a := range access {
		if a.Protected {
			protects[a.Workspace] = true
			unfolded[a.Workspace] = unfolded[a.Workspace] || !t.routes[i].pattern.isFolded()
		}
	}
	if len(protects) == 0 {
		return nil
	}
	p := &Protection{table: t, access: access, folded: make([]*Compiled, len(access)), exact: make([]bool, len(access))}
	var routes []*Compiled
	for i, c := range t.routes {
		if protects[access[i].Workspace] {
			loose := *c
			loose.pattern, loose.anyRequest = c.pattern.folded(), access[i].Protected
			routes, p.indexes, p.folded[i] = append(routes, &loose), append(p.indexes, i), &loose
			p.exact[i] = access[i].Protected && !access[i].Optional && !unfolded[access[i].Workspace]
		}
	}
	p.loose, _ = NewCompiledTable(routes, nil) // they fit into t
	return p
}

// ProtectionCheck is the reusable memory of [Protection.Missed]. The zero value is ready for use.
type ProtectionCheck struct {
	p       *Protection
	matched int
	path    string
	loose   Input
	buf     []byte
}

// Missed returns the index of the protected route that covers a request, although the request has matched
// another route. It returns -1 if there is none. It does not allocate for the usual request.
func (p *Protection) Missed(in *Input, matched int, c *ProtectionCheck) int {
	plain := isFolded(in.Path)
	if p.folded[matched] == nil || p.exact[matched] && plain {
		return -1
	}
	skip := c.loose.skip
	if skip == nil {
		skip = c.skip
	}
	c.p, c.matched, c.path, c.loose = p, matched, in.Path, *in
	c.loose.skip = skip
	missed, open := -1, reading(0)
	if !plain {
		open = ambiguities(in.Path)
	}
	for how := reading(0); how <= open && missed < 0; how++ {
		if how&^open != 0 {
			continue
		}
		if !plain {
			c.loose.Path, c.buf = foldPath(c.buf, in.Path, how)
		}
		if index, _, result := p.loose.Match(&c.loose); result == Matched && p.indexes[index] != matched && p.access[p.indexes[index]].Protected {
			missed = p.indexes[index]
		}
	}
	c.p = nil
	return missed
}

// skip reports whether a route of the loose table has no say about the request.
func (c *ProtectionCheck) skip(looseIndex int) bool {
	index := c.p.indexes[looseIndex]
	route, matched := c.p.table.routes[index], c.p.table.routes[c.matched]
	access, matchedAccess := &c.p.access[index], &c.p.access[c.matched]
	bothGuard := matchedAccess.Replaces(access)
	switch {
	case access.Workspace != matchedAccess.Workspace:
		return true
	case index == c.matched:
		return false
	case !access.Protected: // it opens other spellings of its path only at its own service
		return route.Service != matched.Service && !route.pattern.match(c.path)
	case !route.sharesMethod(matched): // a public GET next to a protected POST
		return true
	case bothGuard && len(route.Methods) > 0 && !slices.Contains(route.Methods, c.loose.Method):
		return true
	case !route.pattern.match(c.path): // it has not seen this spelling
	case !bothGuard:
		return (matchedAccess.Public || matchedAccess.Optional) && route.samePlace(matched)
	case !strings.Contains(c.path, "..") || c.p.folded[c.matched].pattern.match(c.loose.Path):
		return true // the path does not climb out of the matched route
	}
	// Another spelling matters only to the same service, and may have a route of its own.
	return route.Service != matched.Service || c.p.folded[index].samePlace(c.p.folded[c.matched])
}

// samePlace reports whether two routes have the same host and path.
func (c *Compiled) samePlace(other *Compiled) bool {
	return c.host == other.host && c.wildcard == other.wildcard && c.pattern.rest == other.pattern.rest &&
		slices.EqualFunc(c.pattern.segments, other.pattern.segments, func(a, b segment) bool { return a.kind == b.kind && a.text == b.text })
}

func (p *pattern) match(path string) bool {
	rest, more := strings.CutPrefix(path, "/")
	for i := range p.segments {
		if !more {
			return false
		}
		var text string
		if text, rest, more = strings.Cut(rest, "/"); !p.segments[i].match(text) {
			return false
		}
	}
	return p.rest || !more
}

// isFolded reports whether the pattern is spelled like a path from [foldPath].
func (p *pattern) isFolded() bool {
	for i, s := range p.segments {
		switch {
		case s.kind == segmentLiteral && (!isFolded(s.text) || s.text == "" && i > 0):
			return false
		case s.kind == segmentRegex && (!isFolded(strings.TrimPrefix(s.regex.String(), `\A`)) || strings.Contains(s.regex.String(), "[:upper:]")):
			return false
		}
	}
	return true
}

// folded returns the pattern for paths from [foldPath].
func (p *pattern) folded() *pattern {
	folded := &pattern{rest: p.rest}
	for i, s := range p.segments {
		switch {
		case s.kind == segmentRegex:
			s.set, s.regex = nil, regexp.MustCompile("(?i)"+s.regex.String())
		case s.kind == segmentLiteral && (s.text != "" || i > 0):
			path, _ := foldPath(nil, "/"+s.text, 0)
			for text := range strings.FieldsFuncSeq(path, func(c rune) bool { return c == '/' }) {
				folded.segments = append(folded.segments, segment{kind: segmentLiteral, text: text})
			}
			continue
		}
		folded.segments = append(folded.segments, s)
	}
	return folded
}

// reading is a way in which a server may understand a path. The zero value drops what follows ";" in a
// segment, as Tomcat does, then takes %2F for a slash, and then resolves dot segments. No reading
// covers the others, because a dot segment removes a different segment in each.
type reading uint8

const (
	keepsEscapedSlashes reading = 1 << iota // as Express does
	keepsParameters                         // as nginx does
	keepsDotSegments                        // as Flask does
	decodesFirst                            // %2F ends parameters, as with nginx in front of Tomcat
)

// ambiguities returns the bits of a reading that make a difference to a path.
func ambiguities(path string) (open reading) {
	if strings.Contains(path, "%2F") {
		open |= keepsEscapedSlashes
	}
	if strings.Contains(path, ";") || strings.Contains(path, "%3B") {
		open |= keepsParameters
	}
	if open == keepsEscapedSlashes|keepsParameters {
		open |= decodesFirst
	}
	if open != 0 && strings.Contains(path, "..") {
		open |= keepsDotSegments
	}
	return open
}

// foldPath returns a normalised path in a reading. Each reading ignores letter case and a final slash, as
// Express and ASP.NET do, and decodes escapes such as %3A, as most servers do. The result points into buf.
func foldPath(buf []byte, path string, how reading) (string, []byte) {
	buf = buf[:0]
	start, inParameters := 0, false // start is where the current segment's slash is
	endSegment := func() {
		switch string(buf[start:]) {
		case "/", "/.":
			buf = buf[:start]
		case "/..":
			if how&keepsDotSegments == 0 {
				buf = buf[:max(bytes.LastIndexByte(buf[:start], '/'), 0)]
			}
		}
	}
	for i := 0; i < len(path); i++ {
		c := path[i]
		if c == '%' && i+2 < len(path) && (!inParameters || how&decodesFirst != 0) {
			if decoded := unhex(path[i+1])<<4 | unhex(path[i+2]); pathBytes[decoded] == bytePlain || decoded == '/' && how&keepsEscapedSlashes == 0 {
				c, i = decoded, i+2
			}
		}
		switch {
		case c == '/':
			endSegment()
			start, inParameters, buf = len(buf), false, append(buf, '/')
		case c == ';' && how&keepsParameters == 0 || inParameters:
			inParameters = true
		case 'A' <= c && c <= 'Z':
			buf = append(buf, c+'a'-'A')
		default:
			buf = append(buf, c)
		}
	}
	if endSegment(); len(buf) == 0 {
		buf = append(buf, '/')
	}
	return unsafe.String(&buf[0], len(buf)), buf
}

func isFolded(path string) bool {
	for i := range len(path) {
		if c := path[i]; c == ';' || c == '%' || 'A' <= c && c <= 'Z' {
			return false
		}
	}
	return len(path) <= 1 || path[len(path)-1] != '/'
}

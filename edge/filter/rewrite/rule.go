// Package rewrite changes the path and host that an upstream sees, and the header fields of
// requests and responses.
package rewrite

import (
	"strings"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// Limits of a rule. They bound the cost of a request.
const (
	MaxPathLength  = 2048     // bytes of a prefix or replacement
	MaxRegexLength = 512      // bytes of an expression
	MaxReferences  = 16       // captures or variables in one text
	MaxHeaders     = 64       // fields in each of Set, Add and Remove
	MaxValueLength = 1024     // bytes of a field's value, before variables are replaced
	MaxResult      = 64 << 10 // bytes of a path built from captures, which may be repeated
)

// Rule is the rewrites of a route. The zero value changes nothing.
type Rule struct {
	Path     Path
	Host     Host
	Request  Headers // applied after the forwarding headers are set
	Response Headers // also applied to local replies
}

var _ filter.Config = Rule{}

// Path rewrites the normalised path (see route.NormalisePath). At most one field is set. If
// the result is not normalised, the request gets 400. The query, paths that do not match,
// and the "*" of OPTIONS stay unchanged.
type Path struct {
	// StripPrefix removes whole segments: "/api" turns "/api/users" into "/users" and "/api"
	// into "/", and leaves "/apis" alone.
	StripPrefix string
	// ReplacePrefix replaces whole segments. If From is "/", To is put before every path.
	ReplacePrefix *Replacement
	// Regex replaces a path that the RE2 expression From matches completely. In To, $1 to $9,
	// ${12} and ${name} are captures, and $$ is a dollar sign. A match allocates once.
	Regex *Replacement
}

// Replacement replaces From with To.
type Replacement struct{ From, To string }

// Headers are changes to header fields. Each name may occur once, in any letter case. In
// requests, Set and Remove also remove lookalikes such as "x_user_id".
type Headers struct {
	// Set replaces the fields of a name. If the value is empty, as ${release} is for the
	// baseline, it only removes them.
	Set    []Header
	Add    []Header // an empty value adds nothing
	Remove []string
}

// Header is a field. Value may contain variables as ${name}; $$ is a dollar sign.
type Header struct{ Name, Value string }

// Empty reports whether there are no changes.
func (h *Headers) Empty() bool { return len(h.Set)+len(h.Add)+len(h.Remove) == 0 }

// Empty reports whether paths stay unchanged.
func (p *Path) Empty() bool { return *p == Path{} }

// Empty reports whether the rule changes nothing.
func (r Rule) Empty() bool {
	return r.Path.Empty() && r.Host == HostKeep && r.Request.Empty() && r.Response.Empty()
}

// Compile implements [filter.Config]. The error is a [federation.FieldErrors] with all
// problems, under the keys that documents use, such as "request_headers.set.X-Team".
func (r Rule) Compile(route filter.Route, _ []filter.Filter) (filter.Filter, error) {
	var wrong problems
	w := &rewriter{route: route, host: r.Host}
	w.compilePath(&wrong, &r.Path)
	validateHost(&wrong, r.Host)
	w.request = compileHeaders(&wrong, "request_headers", &r.Request, requestVariables)
	w.response = compileHeaders(&wrong, "response_headers", &r.Response, variables)
	if len(wrong) > 0 {
		return nil, federation.FieldErrors(wrong)
	}
	return w, nil
}

// Validate returns the error of Compile.
func (r Rule) Validate() error {
	_, err := r.Compile(filter.Route{}, nil)
	return err
}

// problems collects what is wrong with a rule.
type problems federation.FieldErrors

func (p *problems) add(field, found, allowed string) {
	*p = append(*p, federation.FieldError{Field: field, Found: found, Allowed: allowed})
}

// join returns the path of a key below field.
func join(field, name string) string {
	if !federation.ValidName(name) {
		name = federation.Quote(name)
	}
	return field + "." + name
}

func words(list []string) string {
	return strings.Join(list[:len(list)-1], ", ") + " and " + list[len(list)-1]
}

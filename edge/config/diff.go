package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
)

// Ref names a document.
type Ref struct {
	Kind Kind   `json:"kind"`
	Name string `json:"name"`
}

// String returns "Route/api-v1-users".
func (r Ref) String() string { return string(r.Kind) + "/" + r.Name }

// Compare orders by kind and name.
func (r Ref) Compare(other Ref) int {
	if r.Kind != other.Kind {
		return cmp.Compare(r.Kind, other.Kind)
	}
	return strings.Compare(r.Name, other.Name)
}

// Changes lists the documents that differ between two sets, sorted by kind and name.
type Changes struct {
	Added   []Ref `json:"added,omitempty"`
	Changed []Ref `json:"changed,omitempty"`
	Removed []Ref `json:"removed,omitempty"`
}

// Diff compares two sets; a nil set is empty. A route also counts as changed if another
// document changed its meaning, for example by declaring its upstream as a service.
func Diff(older, newer *Documents) (c Changes) {
	before, after := withoutShared(cmp.Or(older, &Documents{}), cmp.Or(newer, &Documents{}))
	for ref, doc := range after {
		if old := before[ref]; old == nil {
			c.Added = append(c.Added, ref)
		} else if old != doc && old.digest != doc.digest {
			c.Changed = append(c.Changed, ref)
		}
	}
	if len(before)+len(c.Added) > len(after) {
		for ref := range before {
			if after[ref] == nil {
				c.Removed = append(c.Removed, ref)
			}
		}
	}
	for _, refs := range [][]Ref{c.Added, c.Changed, c.Removed} {
		slices.SortFunc(refs, Ref.Compare)
	}
	return c
}

// content returns the document as JSON that does not depend on how or where it was written.
func (doc *decoded) content() string {
	switch {
	case doc.service != nil:
		return encode([]any{doc.service.Service, doc.service.policy, doc.service.sharedWith})
	case doc.release != nil && doc.release.Steps == nil && doc.release.Ready == nil:
		return encode(doc.release.Release)
	case doc.release != nil:
		spec := *doc.release.Spec
		spec.Workspace = ""
		return encode(spec)
	case doc.certificate != nil:
		return encode(doc.certificate)
	case doc.authenticator != nil:
		return encode([]any{doc.authenticator.key, doc.authenticator.Method, doc.authenticator.ClaimsToHeaders})
	}
	r := *doc.route
	m := r.canonicalMatchers()
	r.Host, r.Methods, r.Headers, r.Query = m.Host, m.Methods, m.Headers, m.Query
	r.Rewrite.Request, r.Rewrite.Response = canonicalHeaders(r.Rewrite.Request), canonicalHeaders(r.Rewrite.Response)
	r.Workspace, r.File, r.Line, r.Upstream.Text = "", "", 0, ""
	return encode(r)
}

// canonicalMatchers returns the fields that decide which requests the route gets.
func (r *Route) canonicalMatchers() route.Route {
	return route.Route{
		Host: strings.ToLower(r.Host), Path: r.Path, Priority: r.Priority,
		Methods: slices.Compact(slices.Sorted(slices.Values(r.Methods))),
		Headers: canonicalList(r.Headers, func(m *route.Match) { m.Name = strings.ToLower(m.Name) }),
		Query:   canonicalList(r.Query, func(*route.Match) {}),
	}
}

// canonicalHeaders sorts the changes. Each name occurs only once, so their order has no effect.
func canonicalHeaders(h rewrite.Headers) rewrite.Headers {
	lower := func(h *rewrite.Header) { h.Name = strings.ToLower(h.Name) }
	h.Set, h.Add = canonicalList(h.Set, lower), canonicalList(h.Add, lower)
	h.Remove = canonicalList(h.Remove, func(name *string) { *name = strings.ToLower(*name) })
	return h
}

// canonicalList returns a normalised and sorted copy of a list, or nil if it is empty.
func canonicalList[T any](list []T, normalise func(*T)) (sorted []T) {
	for _, item := range list {
		normalise(&item)
		sorted = append(sorted, item)
	}
	slices.SortFunc(sorted, func(a, b T) int { return cmp.Compare(encode(a), encode(b)) })
	return sorted
}

// encode returns a value as JSON, with map keys sorted.
func encode(value any) string {
	text, err := json.Marshal(value)
	if err != nil { // plain structs, maps and text always encode
		return fmt.Sprintf("%+v", value)
	}
	return string(text)
}

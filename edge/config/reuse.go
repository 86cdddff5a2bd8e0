package config

import (
	"cmp"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// source is a document as [Merge] got it, and its meaning.
type source struct {
	Ref
	workspace, text string
	doc             *decoded
}

// differing returns the parts of two lists between their equal beginning and their equal end, and
// where these parts start.
func differing[A, B any](a []A, b []B, equal func(*A, *B) bool) (start int, restA []A, restB []B) {
	for len(a) > 0 && len(b) > 0 && equal(&a[0], &b[0]) {
		start, a, b = start+1, a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && equal(&a[len(a)-1], &b[len(b)-1]) {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return start, a, b
}

// maxReplaced is the most routes that replaceRoutes takes out and puts in. Each moves the others.
const maxReplaced = 200

// replaceRoutes is [Merge] for the usual change, in which a few neighbouring routes differ. It does
// not read the other documents: among thousands, each of them would miss the CPU cache. It returns
// nil for any other change, and if there is a problem.
func (d *Documents) replaceRoutes(documents []Document) *Documents {
	// Unchanged strings are mostly the same memory, which makes comparing them cheap.
	start, removed, added := differing(d.sources, documents, func(s *source, d *Document) bool {
		return s.text == d.Text && s.Ref == d.Ref && s.workspace == d.Workspace
	})
	if d.links == nil || len(documents) == 0 || len(removed)+len(added) > maxReplaced ||
		slices.ContainsFunc(added, func(d Document) bool { return d.Kind != KindRoute }) ||
		slices.ContainsFunc(removed, func(s source) bool { return !d.isSelfContained(s.doc) }) {
		return nil
	}
	b := &setBuilder{links: *d.links, count: len(d.sources) - len(removed), warnings: slices.Clone(d.linkWarnings), set: *d}
	b.matchers, b.protocols, b.shadowed = maps.Clone(b.matchers), maps.Clone(b.protocols), maps.Clone(b.shadowed)
	set := &b.set
	set.byRef, set.Digests, set.Routes, set.secretUsers = maps.Clone(d.byRef), maps.Clone(d.Digests), nil, slices.Clip(d.secretUsers)
	set.URLRoutes, set.Warnings, set.StaleSecrets, set.resolved = slices.Clone(d.URLRoutes), nil, nil, nil
	routes, compiled := slices.Clone(d.Routes), slices.Clone(d.compiled)
	position := func(id string) int {
		n, _ := slices.BinarySearchFunc(routes, id, func(r *Route, id string) int { return cmp.Compare(r.ID, id) })
		return n
	}
	for _, s := range removed {
		b.unlinkRoute(s.doc)
		n := position(s.Name)
		routes, compiled = slices.Delete(routes, n, n+1), slices.Delete(compiled, n, n+1)
	}
	sources := make([]source, len(added))
	for i := range added {
		sources[i] = b.add(&added[i], d)
	}
	if b.problems != nil {
		return nil
	}
	for _, r := range set.Routes {
		n := position(r.ID)
		routes, compiled = slices.Insert(routes, n, r), slices.Insert(compiled, n, r.compiled)
	}
	set.Routes, set.compiled, set.sources = routes, compiled, slices.Concat(d.sources[:start], sources, d.sources[start+len(removed):])
	next, err := b.seal(d.Table)
	if err != nil || next.checkClaims(sources, d) != nil {
		return nil
	}
	return next
}

// isSelfContained reports whether a document is a route that unlinkRoute can remove without a trace.
func (d *Documents) isSelfContained(doc *decoded) bool {
	return doc.route != nil && doc.warnings == nil && doc.secrets == nil && !d.links.shadowed[doc.route.matchers]
}

// unlinkRoute undoes link. The scheme of a URL upstream stays, so a later change of it counts as a
// problem, and is checked with all documents.
func (b *setBuilder) unlinkRoute(doc *decoded) {
	delete(b.set.byRef, doc.Ref)
	delete(b.matchers, doc.route.matchers)
	b.set.URLRoutes = slices.DeleteFunc(b.set.URLRoutes, func(r *Route) bool { return r == doc.route })
	b.digest = b.digest.Sub(doc.digest)
	if b.set.Digests[doc.workspace] = b.set.Digests[doc.workspace].Sub(doc.textDigest); b.set.Digests[doc.workspace] == (federation.Fingerprint{}) {
		delete(b.set.Digests, doc.workspace)
	}
}

// withoutShared returns the documents of two sets by name. If both are from [Merge], it leaves out
// the documents that they share at their beginning and end, unless that saves little.
func withoutShared(older, newer *Documents) (before, after map[Ref]*decoded) {
	_, a, b := differing(older.sources, newer.sources, func(a, b *source) bool { return a.doc == b.doc })
	if 2*len(b) >= len(newer.sources) {
		return older.byRef, newer.byRef
	}
	index := func(sources []source) map[Ref]*decoded {
		byRef := make(map[Ref]*decoded, len(sources))
		for _, s := range sources {
			byRef[s.Ref] = s.doc
		}
		return byRef
	}
	return index(a), index(b)
}

package config

import "slices"

// source is a document as [Merge] got it, and its meaning.
type source struct {
	Ref
	text string
	doc  *decoded
}

// reuser finds the documents of an earlier set. Most come in the same order again, and their
// strings are the same memory. Comparing those reads no text, which among thousands of documents
// would miss the CPU cache each time.
type reuser struct {
	rest  []source // after the last document that was found
	byRef map[Ref]*decoded
}

// find returns the earlier document with the name and the text of d, or nil.
func (r *reuser) find(d *Document) *decoded {
	if len(r.rest) > 0 && r.rest[0].Ref == d.Ref && r.rest[0].text == d.Text {
		doc := r.rest[0].doc
		r.rest = r.rest[1:]
		return doc
	}
	doc := r.byRef[d.Ref]
	if doc == nil || doc.text != d.Text {
		return nil
	}
	if n := slices.IndexFunc(r.rest, func(s source) bool { return s.doc == doc }); n >= 0 {
		r.rest = r.rest[n+1:]
	} else {
		r.rest = nil // the order has changed, and searching again would take quadratic time
	}
	return doc
}

// withoutShared returns the documents of two sets by name. If both are from [Merge], it leaves out
// the documents that they share at their beginning and end, unless that saves little.
func withoutShared(older, newer *Documents) (before, after map[Ref]*decoded) {
	a, b := older.sources, newer.sources
	for len(a) > 0 && len(b) > 0 && a[0].doc == b[0].doc {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1].doc == b[len(b)-1].doc {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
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

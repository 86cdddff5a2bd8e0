package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// Document is one document of a workspace, as text.
type Document struct {
	Ref
	Workspace string
	// Text is a valid file by itself, and ends with a line feed.
	Text string
	// File and Line say where [Split] found Text. They are empty for a stored document.
	File string
	Line int

	field string     // "[2]" for an item of a list in File
	node  *yaml.Node // in File, if Text is not a part of File
}

// Merge returns the documents of several workspaces as one set. It checks what [ParseDocuments]
// checks, and that no workspace takes the names, services or requests of another. Of two
// documents with the same name, the later one is rejected. The error is a [Problems].
//
// previous may be an earlier result. Only the documents that differ from it are decoded.
func Merge(documents []Document, previous *Documents) (*Documents, error) {
	b := newSetBuilder(mode{}, len(documents))
	b.set.sources = make([]source, 0, len(documents))
	var reusable reuser
	if previous != nil {
		reusable, b.previousTable = reuser{previous.sources, previous.byRef}, previous.Table
		b.set.Routes = slices.Grow(b.set.Routes, len(previous.Routes))
	}
	var newRoutes []*decoded
	for _, kind := range allKinds() {
		for i := range documents {
			d := &documents[i]
			if d.Kind != kind {
				continue
			}
			b.count++
			if doc := reusable.find(d); doc != nil && b.isCurrent(doc, d) {
				b.claimName(doc)
				b.link(doc)
				b.set.sources = append(b.set.sources, source{d.Ref, d.Text, doc})
			} else if doc := b.parse(d); doc != nil {
				b.claimName(doc.decoded)
				b.readSpec(doc)
				b.link(doc.decoded)
				b.set.sources = append(b.set.sources, source{d.Ref, d.Text, doc.decoded})
				if doc.route != nil {
					newRoutes = append(newRoutes, doc.decoded)
				}
			}
		}
	}
	for i := 0; b.count < len(documents) && i < len(documents); i++ {
		if d := &documents[i]; !slices.Contains(allKinds(), d.Kind) {
			b.problems.add(Problem{File: d.storedName(), Found: "kind " + federation.Quote(string(d.Kind)), Allowed: "the kinds that this version knows"})
		}
	}
	set, err := b.finish()
	if err == nil && len(set.Digests) > 1 {
		err = set.checkClaims(newRoutes)
	}
	if err != nil {
		return nil, err
	}
	return set, nil
}

// isCurrent reports whether decoding d would give doc again, which has the same text.
func (b *setBuilder) isCurrent(doc *decoded, d *Document) bool {
	return doc.workspace == d.Workspace && !slices.ContainsFunc(doc.lookups, func(l lookup) bool {
		now := b.services[l.name]
		return now != l.found && (now == nil || l.found == nil || now.contract != l.found.contract)
	})
}

// storedName returns the name under which the problems of a stored document are reported.
func (d *Document) storedName() string { return d.Workspace + "/" + d.String() }

// parse reads the kind and name of a document. It returns nil after a problem.
func (b *setBuilder) parse(d *Document) *draft {
	m, file, field, node := b.mode, d.File, d.field, d.node
	if file == "" { // an earlier version may have stored it
		m.acceptOldNames, file = true, d.storedName()
	}
	if node == nil {
		var isItem bool
		if node, isItem = parseOne(d.Text, d.Line); node == nil {
			b.problems.add(Problem{File: file, Line: d.Line, Found: "text that is not one document", Allowed: "YAML or JSON"})
			return nil
		} else if isItem && field == "" {
			field = itemField("", 0)
		}
	}
	doc := readDraft(m.root(file, field, node, &b.problems))
	if doc != nil && doc.Ref != d.Ref {
		b.problems.add(doc.name.problem(doc.String(), d.String()+", as which it is stored"))
		return nil
	}
	if doc != nil {
		// A copy, so that an unchanged document does not keep its first chunk in memory.
		doc.workspace, doc.text, doc.textDigest = d.Workspace, strings.Clone(d.Text), federation.FingerprintOf("", 0, []byte(d.Text))
	}
	return doc
}

// workspaces is a sorted list of names, in which "*" stands for all.
type workspaces []string

func (w workspaces) includes(name string) bool {
	return slices.Contains(w, name) || slices.Contains(w, "*")
}

func (o *object) sharedWith(into *workspaces) *key {
	valid := func(name string) bool { return name == "*" || federation.ValidName(name) }
	k := o.texts("shared_with", (*[]string)(into), maxList).check(valid, `a workspace's name, or "*"`)
	*into = slices.Compact(slices.Sorted(slices.Values(*into)))
	return k
}

// checkClaims rejects routes that take requests from a route of another workspace, or lose
// requests to one, unless the losing route allows it. A route without host and path allows it
// always, because it exists for the requests that no other route wants.
func (d *Documents) checkClaims(routes []*decoded) error {
	var problems Problems
	for _, doc := range slices.Backward(routes) {
		r := doc.route
		for i := range d.Table.Overlapping(r.compiled) {
			other := d.Routes[i]
			winner, loser := r, other
			if other.Workspace != r.Workspace && other.compiled.Precedes(r.compiled) {
				winner, loser = other, r
			}
			isFallback := loser.compiled.MatchesAnyHostAndPath() && !winner.compiled.MatchesAnyHostAndPath()
			if other.Workspace == r.Workspace || isFallback || loser.SharedWith.includes(winner.Workspace) {
				continue
			}
			problems.add(doc.name.problem(
				fmt.Sprintf("a route for requests that route %s of workspace %s matches too (%s)", federation.Quote(other.ID), other.Workspace, other.compiled.Sample()),
				fmt.Sprintf("another host, path or method, or shared_with: [%s] in route %s", winner.Workspace, federation.Quote(loser.ID))))
			break
		}
	}
	return problems.sorted()
}

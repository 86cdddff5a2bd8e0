package config

import (
	"cmp"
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
// checks, and that no workspace takes the names, services or requests of another. The error is
// a [Problems].
//
// previous may be an earlier result. Only the documents that differ from it are decoded.
func Merge(documents []Document, previous *Documents) (*Documents, error) {
	previous = cmp.Or(previous, &Documents{})
	if set := previous.replaceRoutes(documents); set != nil {
		return set, nil
	}
	b := newSetBuilder(mode{}, len(documents))
	b.set.sources = make([]source, len(documents))
	for _, kind := range allKinds() {
		for i := range documents {
			if documents[i].Kind == kind {
				b.set.sources[i] = b.add(&documents[i], previous)
			}
		}
	}
	for i := 0; b.count < len(documents) && i < len(documents); i++ {
		if d := &documents[i]; !slices.Contains(allKinds(), d.Kind) {
			b.problems.add(Problem{File: d.storedName(), Found: "kind " + federation.Quote(string(d.Kind)), Allowed: "the kinds that this version knows"})
		}
	}
	set, err := b.finish(previous.Table)
	if err == nil {
		err = set.checkClaims(set.sources, previous)
	}
	if err != nil {
		return nil, err
	}
	return set, nil
}

// add links a document, and decodes it unless previous has it already.
func (b *setBuilder) add(d *Document, previous *Documents) source {
	b.count++
	s := source{d.Ref, d.Workspace, d.Text, previous.byRef[d.Ref]}
	if s.doc != nil && b.isCurrent(s.doc, d) {
		b.claimName(s.doc, previous)
		b.link(s.doc)
	} else if doc := b.parse(d); doc != nil {
		s.doc = doc.decoded
		b.claimName(s.doc, previous)
		b.readSpec(doc)
		b.link(s.doc)
	}
	return s
}

// isCurrent reports whether decoding d would give doc again.
func (b *setBuilder) isCurrent(doc *decoded, d *Document) bool {
	if doc.route != nil && slices.ContainsFunc(doc.route.authenticators, func(a *decoded) bool { return b.authenticators[a.Name] != a }) {
		return false
	}
	return doc.text == d.Text && doc.workspace == d.Workspace && !slices.ContainsFunc(doc.lookups, func(l lookup) bool {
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

// checkClaims rejects the new routes among sources that take requests from a route of another workspace, or lose
// requests to one, unless the losing route allows it. A route without host and path allows it
// always, because it exists for the requests that no other route wants.
func (d *Documents) checkClaims(sources []source, previous *Documents) error {
	var problems Problems
	for n := 0; len(d.Digests) > 1 && n < len(sources); n++ {
		doc := sources[n].doc
		r := doc.route
		if r == nil || previous.byRef[doc.Ref] == doc {
			continue
		}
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

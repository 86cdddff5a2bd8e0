package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// APIVersion is the version of the documents' format.
const APIVersion = "grayfed/v1"

// Kind is the type of a document.
type Kind string

// The kinds of documents.
const (
	KindRoute   Kind = "Route"
	KindService Kind = "Service"
	KindRelease Kind = "Release"
)

// Documents is a valid set of documents. It is immutable.
type Documents struct {
	Routes   []Route                  // sorted by id
	Services []*federation.Service    // sorted by name
	Releases []*federation.Release    // sorted by name
	Policies map[string]ServicePolicy // by service name; see [Documents.Policy]
	// Hash identifies the content with 32 hexadecimal digits. It does not depend on file
	// names, order or comments.
	Hash  string
	Files []File // the input, sorted by name
	// Warnings are legal but probably unintended. Problem.Allowed says what would be better.
	Warnings []Problem
}

// File is a file's content, and the name under which its problems are reported.
type File struct {
	Name string `json:"name"`
	Data []byte `json:"data"`
}

// ParseDocuments reads a set of documents. One problem rejects the whole set. The error
// is a [Problems].
//
// A file holds YAML documents separated by "---". Each is either a mapping with apiVersion,
// kind, metadata and spec, or a list of such mappings and bare routes. A bare route is the
// spec of a Route with its name in the key id.
func ParseDocuments(files []File) (*Documents, error) { return parseDocuments(files, nil) }

// parseDocuments is ParseDocuments with warnings about the files' folder.
func parseDocuments(files []File, warnings []Problem) (*Documents, error) {
	return (&setBuilder{set: Documents{Warnings: warnings}}).build(files)
}

// setBuilder reads a set of documents in two passes. The first finds each document's kind
// and name. The second reads the specs, services first, so that the others can refer to them.
type setBuilder struct {
	mode
	onRead func(*document) // optional; called after each spec

	set                Documents
	problems, warnings Problems
	pending            map[Kind][]*document
	names              map[Ref]*key
	count              int // of documents, including unreadable ones
	services           map[string]*service
	protocols          map[string]federation.Protocol // of URL upstreams, by host:port
	matchers           map[string]*key                // names of routes, by what they match
}

// document is a document whose kind and name have been read.
type document struct {
	Ref
	root, nameKey *key
	spec          *object // nil if it is missing or not a mapping
}

func (b *setBuilder) build(files []File) (*Documents, error) {
	b.pending, b.names, b.services = map[Kind][]*document{}, map[Ref]*key{}, map[string]*service{}
	b.protocols, b.matchers, b.set.Policies = map[string]federation.Protocol{}, map[string]*key{}, map[string]ServicePolicy{}
	for _, file := range files {
		b.addFile(file)
	}
	b.readSpecs(KindService, b.readService)
	b.readSpecs(KindRelease, b.readRelease)
	b.readSpecs(KindRoute, b.readRoute)
	if err := b.problems.sorted(); err != nil {
		return nil, err
	}
	d := b.set
	slices.SortFunc(d.Routes, func(a, b Route) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(d.Services, func(a, b *federation.Service) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Releases, func(a, b *federation.Release) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortStableFunc(b.warnings, comparePositions)
	d.Files = slices.SortedFunc(slices.Values(files), func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	d.Warnings, d.Hash = slices.Concat(d.Warnings, b.warnings), d.hash()
	return &d, nil
}

func (b *setBuilder) addFile(file File) {
	roots, problems := parseYAML(file)
	b.problems.add(problems...)
	b.count += len(problems)
	// An editor that truncates a file before writing it must not remove its documents.
	if len(roots)+len(problems) == 0 {
		b.problems.add(Problem{File: file.Name, Found: "no document", Allowed: atLeastOneDocument})
	}
	for _, root := range roots {
		if root = resolve(root); root.Kind != yaml.SequenceNode {
			b.addDocument(b.root(file.Name, "", root, &b.problems))
			continue
		}
		for i, item := range root.Content {
			b.addDocument(b.root(file.Name, itemField("", i), item, &b.problems))
		}
	}
}

func (b *setBuilder) addDocument(root *key) {
	const allowed = "a document (apiVersion, kind, metadata, spec) or a list of routes"
	b.count++
	doc := &document{root: root}
	switch o := root.open(); {
	case o == nil:
	case isDocument(root.node):
		doc.decodeEnvelope(o)
	case root.field != "": // in a list
		doc.Kind, doc.spec, doc.nameKey = KindRoute, o, o.identifier("id", &doc.Name)
	case isBootstrap(root.node):
		root.reject("the settings of edge.yaml", allowed)
	default:
		root.reject("a mapping without apiVersion and kind", allowed)
	}
	if doc.spec == nil || doc.Kind == "" {
		return
	}
	b.pending[doc.Kind] = append(b.pending[doc.Kind], doc)
	if first := b.names[doc.Ref]; first != nil {
		doc.nameKey.reject(fmt.Sprintf("%s %s again", doc.Kind, federation.Quote(doc.Name)), "one (first at "+first.location()+")")
	} else if doc.Name != "" {
		b.names[doc.Ref] = doc.nameKey
	}
}

// isDocument distinguishes a document from a bare route.
func isDocument(n *yaml.Node) bool { return hasAnyKey(n, "apiVersion", "kind") }

// isBootstrap distinguishes edge.yaml from documents.
func isBootstrap(n *yaml.Node) bool {
	return !isDocument(n) && hasAnyKey(n, "zone", "documents", "listen", "admin", "etcd", "gossip")
}

var nameMeanings = map[Kind]string{
	KindRoute:   "Names the route; unique in a set of documents.",
	KindService: "Names the service, as its instances register.",
	KindRelease: "Names the release: the value of x-release-tag that selects it.",
}

// decodeEnvelope reads everything except the content of spec.
func (doc *document) decodeEnvelope(o *object) {
	o.choice("apiVersion", new(string), APIVersion).required(APIVersion).doc("The version of the document's format.")
	kinds := []string{string(KindRoute), string(KindService), string(KindRelease)}
	o.choice("kind", (*string)(&doc.Kind), kinds...).required(oneOf(kinds)).doc("The type of the document.")
	doc.nameKey = o.key // until there is a name
	o.optional("metadata", "Holds the document's name.", func(o *object) {
		doc.nameKey = o.identifier("name", &doc.Name).doc(nameMeanings[doc.Kind])
		o.planned("labels", "annotations", "namespace")
	}).required("a mapping with name")
	spec := o.declare("spec", form{is: aMapping}).doc("The content of the document.")
	if doc.Kind == KindService || spec.required("a mapping").node != nil {
		doc.spec = spec.open()
	}
	o.d.rejected[join(spec.field, "id")] = true // Route.Validate must not report the name again
	o.planned("status")
	o.rejectUnknown()
}

func (b *setBuilder) readSpecs(kind Kind, read func(*document)) {
	for i, doc := range b.pending[kind] {
		read(doc)
		doc.spec.rejectUnknown()
		if b.onRead != nil {
			b.onRead(doc)
		}
		// Keys and nodes take far more memory than the result. Only the name is needed later.
		b.pending[kind][i], doc.root.d.nodes, doc.root.d.rejected = nil, nil, nil
	}
}

// warn reports something that is legal but probably unintended.
func (b *setBuilder) warn(k *key, found, better string) {
	b.warnings.add(k.d.problem(k.position(), k.field, found, better))
}

// rejectUndeclared reports a service that no document declares, and suggests similar names.
// It reports nothing if a document without a readable name could be the missing one.
func (b *setBuilder) rejectUndeclared(k *key, name, allowed string) {
	if k.accepted() && len(b.names) == b.count && len(b.problems) < maxProblems {
		similar := federation.Similar(name, slices.Collect(maps.Keys(b.services)))
		k.reject("service "+federation.Quote(name)+", which no document declares", suggest(similar, allowed))
	}
}

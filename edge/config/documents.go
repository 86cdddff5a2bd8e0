package config

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// APIVersion is the version of the documents' format.
const APIVersion = "grayfed/v1"

// Kind is the type of a document.
type Kind string

// The kinds of documents.
const (
	KindRoute         Kind = "Route"
	KindService       Kind = "Service"
	KindRelease       Kind = "Release"
	KindCertificate   Kind = "Certificate"
	KindAuthenticator Kind = "Authenticator"
)

// allKinds returns the kinds in the order in which they are read: services and authenticators
// come first, so that the others can refer to them.
func allKinds() []Kind {
	return []Kind{KindService, KindAuthenticator, KindRelease, KindRoute, KindCertificate}
}

// Documents is a valid set of documents. It is immutable.
type Documents struct {
	Routes       []*Route                 // sorted by id
	Table        *route.Table             // of Routes, with the same indexes
	URLRoutes    []*Route                 // those of Routes whose upstream is a URL, in any order
	Services     []*federation.Service    // sorted by name
	Releases     []*federation.Release    // sorted by name
	Specs        []*rollout.Spec          // of Releases, with the same indexes
	Certificates []*Certificate           // sorted by name
	Policies     map[string]ServicePolicy // by service name; see [Documents.Policy]
	// Hash identifies the content with 32 hexadecimal digits. It does not depend on file
	// names, order or comments.
	Hash string
	// Digests identify the texts that [Merge] decoded, by workspace. Unlike Hash, they are the
	// same in every version of grayfed.
	Digests map[string]federation.Fingerprint
	Files   []File // the input of [ParseDocuments], sorted by name
	// Warnings are legal but probably unintended. Problem.Allowed says what would be better.
	Warnings []Problem
	// StaleSecrets names the secrets that cannot be used, so that their previous values stay.
	// See [Documents.WithSecrets].
	StaleSecrets Problems

	byRef        map[Ref]*decoded
	compiled     []*route.Compiled // of Routes
	sources      []source          // the argument of Merge
	links        *links            // of Merge
	linkWarnings Problems          // those of Warnings that seal does not find again
	secretUsers  []*decoded
	resolved     map[secretUser]*resolved
	secrets      map[secretName]secretValue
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
	b := newSetBuilder(mode{}, 0)
	b.set.Warnings = warnings
	return b.build(files)
}

// setBuilder reads a set of documents in three steps. It finds each document's kind and name,
// decodes the spec, and links the result with the other documents.
type setBuilder struct {
	mode
	onRead func(*draft) // optional; called after each spec

	set      Documents
	problems Problems
	warnings Problems
	pending  map[Kind][]*draft
	count    int // of documents, including unreadable ones
	links
}

// links is what documents are checked against when they are added to a set.
type links struct {
	digest         federation.Fingerprint
	services       map[string]*service
	authenticators map[string]*decoded
	protocols      map[string]*Route                   // a route to each URL upstream, by host:port
	matchers       map[federation.Fingerprint]*decoded // routes, by what they match
	shadowed       map[federation.Fingerprint]bool     // the keys of matchers that several routes have
	covering       map[string][]*federation.Release    // releases, by service
	hosts          map[string][]certifiedHost          // by what follows the first label
	hasAllowList   bool                                // a route has one, or had one before replaceRoutes
}

func newSetBuilder(m mode, size int) *setBuilder {
	return &setBuilder{
		mode: m, pending: map[Kind][]*draft{},
		links: links{
			services: map[string]*service{}, authenticators: map[string]*decoded{},
			protocols: map[string]*Route{}, matchers: make(map[federation.Fingerprint]*decoded, size),
			shadowed: map[federation.Fingerprint]bool{}, covering: map[string][]*federation.Release{}, hosts: map[string][]certifiedHost{},
		},
		set: Documents{Policies: map[string]ServicePolicy{}, Digests: map[string]federation.Fingerprint{}, byRef: make(map[Ref]*decoded, size)},
	}
}

// decoded is what one document means. It depends only on the document's text, the services in
// lookups and a route's authenticators, so that [Merge] can reuse it. It is immutable once the spec is read.
type decoded struct {
	Ref
	workspace  string
	text       string // empty unless it comes from Merge
	name       place
	digest     federation.Fingerprint // of the content
	textDigest federation.Fingerprint
	warnings   Problems
	lookups    []lookup
	secrets    []secretUse

	// One of these is set.
	route         *Route
	service       *service
	release       *release
	certificate   *Certificate
	authenticator *authenticator
}

// lookup is a service that a document has looked for. found is nil if there was none.
type lookup struct {
	name  string
	found *service
}

// draft is a document whose kind and name have been read.
type draft struct {
	*decoded
	root, nameKey *key
	spec          *object // nil if it is missing or not a mapping
}

func (b *setBuilder) build(files []File) (*Documents, error) {
	for _, file := range files {
		b.addFile(file)
	}
	for _, kind := range allKinds() {
		for i, doc := range b.pending[kind] {
			b.readSpec(doc)
			b.link(doc.decoded)
			b.pending[kind][i] = nil // keys and nodes take far more memory than the result
		}
	}
	b.set.Files = slices.SortedFunc(slices.Values(files), func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	return b.finish(nil)
}

// finish returns the set after all documents have been linked.
func (b *setBuilder) finish(previous *route.Table) (*Documents, error) {
	if err := b.problems.sorted(); err != nil {
		return nil, err
	}
	d := &b.set
	slices.SortFunc(d.Routes, func(a, b *Route) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(d.Services, func(a, b *federation.Service) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Releases, func(a, b *federation.Release) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Specs, func(a, b *rollout.Spec) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Certificates, func(a, b *Certificate) int { return cmp.Compare(a.Name, b.Name) })
	d.compiled = make([]*route.Compiled, len(d.Routes))
	for i, r := range d.Routes {
		d.compiled[i] = r.compiled
	}
	return b.seal(previous)
}

// seal builds the route table of a sorted set. A previous table makes that faster.
func (b *setBuilder) seal(previous *route.Table) (_ *Documents, err error) {
	d := b.set
	if err := checkSharedLimits(d.Routes); err != nil {
		return nil, err
	}
	if d.sources != nil {
		d.links = new(b.links)
	}
	if d.Table, err = route.NewCompiledTable(d.compiled, previous); err != nil {
		return nil, Problems{{Found: "routes that do not fit into one table (" + err.Error() + ")", Allowed: "fewer"}}
	}
	d.linkWarnings = b.warnings
	if len(b.authenticators) > 0 || b.hasAllowList {
		b.warnings = slices.Concat(b.warnings, d.protectionWarnings(), d.loginWarnings())
	}
	slices.SortStableFunc(b.warnings, comparePositions)
	d.Warnings, d.Hash = slices.Concat(d.Warnings, b.warnings), b.digest.String()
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
		for field, n := range documentNodes(root) {
			b.count++
			if doc := readDraft(b.root(file.Name, field, n, &b.problems)); doc != nil {
				b.pending[doc.Kind] = append(b.pending[doc.Kind], doc)
				b.claimName(doc.decoded, nil)
			}
		}
	}
}

// documentNodes returns the root of a YAML document or, if that is a list, its items, each with
// its field path.
func documentNodes(root *yaml.Node) iter.Seq2[string, *yaml.Node] {
	return func(yield func(string, *yaml.Node) bool) {
		if root = resolve(root); root.Kind != yaml.SequenceNode {
			yield("", root)
			return
		}
		for i, item := range root.Content {
			if !yield(itemField("", i), item) {
				return
			}
		}
	}
}

// readDraft reads a document's kind and name. It returns nil if the spec cannot be read.
func readDraft(root *key) *draft {
	const allowed = "a document (apiVersion, kind, metadata, spec) or a list of routes"
	doc := &draft{decoded: new(decoded), root: root}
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
		return nil
	}
	doc.name = doc.nameKey.place()
	return doc
}

// claimName rejects a document whose kind and name another one has. Between two workspaces, the one
// that had the name in previous keeps it.
func (b *setBuilder) claimName(doc *decoded, previous *Documents) {
	first := b.set.byRef[doc.Ref]
	switch {
	case first != nil && first.workspace != doc.workspace:
		if had := cmp.Or(previous, &Documents{}).byRef[doc.Ref]; had != nil && had.workspace == doc.workspace {
			first, doc = doc, first
		}
		b.problems.add(doc.name.problem(fmt.Sprintf("%s %s, which workspace %s has", doc.Kind, federation.Quote(doc.Name), first.workspace),
			"another name: names are unique across workspaces"))
	case first != nil:
		b.problems.add(doc.name.problem(fmt.Sprintf("%s %s again", doc.Kind, federation.Quote(doc.Name)), "one (first at "+first.name.location()+")"))
	case doc.Name != "":
		b.set.byRef[doc.Ref] = doc
	}
}

// isDocument distinguishes a document from a bare route.
func isDocument(n *yaml.Node) bool { return hasAnyKey(n, "apiVersion", "kind") }

// isBootstrap distinguishes edge.yaml from documents.
func isBootstrap(n *yaml.Node) bool {
	return !isDocument(n) && hasAnyKey(n, "zone", "documents", "listen", "admin", "etcd", "gossip")
}

var nameMeanings = map[Kind]string{
	KindRoute:         "Names the route; unique in a set of documents.",
	KindService:       "Names the service, as its instances register.",
	KindRelease:       "Names the release: the value of x-release-tag that selects it.",
	KindAuthenticator: "Names the authenticator, for the key auth of routes.",
	KindCertificate:   "Names the certificate; unique in a set of documents.",
}

// decodeEnvelope reads everything except the content of spec.
func (doc *draft) decodeEnvelope(o *object) {
	o.choice("apiVersion", new(string), APIVersion).required(APIVersion).doc("The version of the document's format.")
	kinds := []string{string(KindRoute), string(KindService), string(KindRelease), string(KindAuthenticator), string(KindCertificate)}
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

// readSpec decodes a document's spec.
func (b *setBuilder) readSpec(doc *draft) {
	switch doc.Kind {
	case KindService:
		doc.readService()
	case KindRelease:
		b.readRelease(doc)
	case KindRoute:
		b.readRoute(doc)
	case KindCertificate:
		doc.readCertificate()
	case KindAuthenticator:
		doc.readAuthenticator()
	}
	doc.spec.rejectUnknown()
	doc.digest = federation.FingerprintOf(doc.String(), 0, []byte(doc.content()))
	if b.onRead != nil {
		b.onRead(doc)
	}
}

// link adds a decoded document to the set, and checks it against those before it.
func (b *setBuilder) link(doc *decoded) {
	switch {
	case doc.route != nil:
		b.linkRoute(doc)
	case doc.release != nil:
		b.linkRelease(doc.release)
	case doc.certificate != nil:
		b.linkCertificate(doc)
	case doc.authenticator != nil:
		b.authenticators[doc.Name] = doc
	case b.set.byRef[doc.Ref] == doc: // a service, and not a duplicate
		b.services[doc.Name], b.set.Policies[doc.Name] = doc.service, doc.service.policy
		b.set.Services = append(b.set.Services, doc.service.Service)
	}
	b.warnings.add(doc.warnings...)
	b.digest, b.set.Digests[doc.workspace] = b.digest.Add(doc.digest), b.set.Digests[doc.workspace].Add(doc.textDigest)
	if doc.secrets != nil {
		b.set.secretUsers = append(b.set.secretUsers, doc)
	}
}

// findService returns a service that the document's workspace may use, or nil.
func (b *setBuilder) findService(doc *draft, name string) *service {
	s := b.services[name]
	if s != nil {
		name = s.Name // see readUpstream
	}
	doc.lookups = append(doc.lookups, lookup{name, s})
	if s == nil || s.workspace != doc.workspace && !s.sharedWith.includes(doc.workspace) {
		return nil
	}
	return s
}

// rejectUndeclared reports a service that findService did not find, and suggests similar names.
// It reports nothing if a document without a readable name could be the missing one.
func (b *setBuilder) rejectUndeclared(doc *draft, k *key, name, allowed string) {
	if s := b.services[name]; s != nil {
		k.reject(fmt.Sprintf("service %s of workspace %s", federation.Quote(name), s.workspace),
			fmt.Sprintf("services of workspace %s, or with shared_with: [%[1]s]", doc.workspace))
	} else if k.accepted() && len(b.set.byRef) == b.count && len(b.problems) < maxProblems {
		similar := federation.Similar(name, slices.Collect(maps.Keys(b.services)))
		k.reject("service "+federation.Quote(name)+", which no document declares", suggest(similar, allowed))
	}
}

// Position returns where a field such as "spec.baseline", or else its nearest parent, is in the text of
// a document from [Merge]. It is 0, 0 for other documents.
func (d *Documents) Position(ref Ref, field string) (line, column int) {
	doc := d.byRef[ref]
	if doc == nil {
		return 0, 0
	}
	n, _ := parseOne(doc.text, 0)
	for n != nil {
		line, column = n.Line, n.Column
		mapping := resolve(n)
		n = nil
		for pair := range slices.Chunk(mapping.Content, 2) {
			if rest, ok := strings.CutPrefix(field+".", pair[0].Value+"."); ok && len(pair) == 2 && n == nil {
				n, field = pair[1], strings.TrimSuffix(rest, ".")
			}
		}
	}
	return line, column
}

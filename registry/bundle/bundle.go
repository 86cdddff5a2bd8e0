// Package bundle stores the documents of workspaces in etcd: immutable bundles, one pointer and
// one history per workspace, encrypted secrets, and the reports of edges on what they run. It
// does not know what documents mean.
package bundle

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/grayfed/grayfed/federation"
)

// schema is the version of the stored formats. It changes only when older edges must not use
// what is stored; adding a field does not change it.
const schema = 1

const (
	// MaxDocument limits the text of one document, in bytes.
	MaxDocument = 256 << 10
	// MaxSize limits all chunks of a bundle together, in bytes.
	MaxSize = 64 << 20
	// A chunk ends after one in documentsPerChunk names, or when it has chunkSize bytes. So it
	// stays far below etcd's default request limit of 1.5 MiB.
	documentsPerChunk = 64
	chunkSize         = 128 << 10
	// maxChunks keeps the manifest below that limit too.
	maxChunks = 10_000
)

// ErrUnusable is wrapped by the errors for what is stored but broken, foreign or too new.
// Reading it again does not help.
var ErrUnusable = errors.New("cannot be used")

// Document is a named text.
type Document struct {
	Name string // "Route/users"
	Text string
}

// Bundle is the documents of one workspace. It is immutable. The zero value has no documents,
// and is not stored.
type Bundle struct {
	Hash string // SHA-256 of manifest
	// Digest is the sum of the fingerprints of the documents' texts.
	Digest   federation.Fingerprint
	manifest string
	chunks   []*chunk
}

// manifest is how a bundle is stored.
type manifest struct {
	Schema int `json:"schema"`
	owner
	Chunks []string `json:"chunks"`
}

// owner says where a bundle belongs.
type owner struct {
	Federation string `json:"federation"` // the prefix in etcd
	Workspace  string `json:"workspace"`
}

// chunk is a run of documents, sorted by name. Each is stored as a line "NAME LENGTH" and its
// text. Where chunks end depends on the names, so a change leaves all other chunks as they are.
type chunk struct {
	hash      string // SHA-256 of data
	data      string
	documents []Document // parts of data
	digest    federation.Fingerprint
}

func hashOf(data string) string {
	sum := sha256.Sum256([]byte(data))
	return hex.EncodeToString(sum[:])
}

// Short returns the beginning of a hash, for messages.
func Short(hash string) string { return hash[:min(len(hash), 12)] }

// Len returns the number of documents.
func (b *Bundle) Len() (n int) {
	for _, c := range b.chunks {
		n += len(c.documents)
	}
	return n
}

// Documents returns the documents, sorted by name.
func (b *Bundle) Documents() iter.Seq[Document] {
	return func(yield func(Document) bool) {
		for _, c := range b.chunks {
			for _, d := range c.documents {
				if !yield(d) {
					return
				}
			}
		}
	}
}

// build returns the bundle of documents that are sorted by name. It shares equal chunks with base.
func build(of owner, documents []Document, base *Bundle) (*Bundle, error) {
	b, m := new(Bundle), manifest{Schema: schema, owner: of}
	if len(documents) == 0 {
		return b, nil
	}
	known := make(map[string]*chunk, len(base.chunks)) // by first name
	for _, c := range base.chunks {
		known[c.documents[0].Name] = c
	}
	start, size, total := 0, 0, 0
	for i, d := range documents {
		if len(d.Text) > MaxDocument {
			return nil, fmt.Errorf("%s has %d bytes, allowed %d", d.Name, len(d.Text), MaxDocument)
		}
		if size += len(d.Name) + len(d.Text); size < chunkSize && i < len(documents)-1 && !endsChunk(d.Name) {
			continue
		}
		c := known[documents[start].Name]
		if c == nil || !slices.Equal(c.documents, documents[start:i+1]) {
			var err error
			if c, err = newChunk(documents[start : i+1]); err != nil {
				return nil, err
			}
		}
		b.add(c)
		m.Chunks = append(m.Chunks, c.hash)
		start, size, total = i+1, 0, total+len(c.data)
	}
	if total > MaxSize || len(b.chunks) > maxChunks {
		return nil, fmt.Errorf("the workspace has %d MiB of documents in %d chunks, allowed %d MiB in %d", total>>20, len(b.chunks), MaxSize>>20, maxChunks)
	}
	data, err := json.Marshal(m)
	b.manifest, b.Hash = string(data), hashOf(string(data))
	return b, err
}

func (b *Bundle) add(c *chunk) { b.chunks, b.Digest = append(b.chunks, c), b.Digest.Add(c.digest) }

func endsChunk(name string) bool {
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never fails
	return h.Sum32()>>8%documentsPerChunk == 0
}

func newChunk(documents []Document) (*chunk, error) {
	var data strings.Builder
	for _, d := range documents {
		fmt.Fprintf(&data, "%s %d\n%s", d.Name, len(d.Text), d.Text)
	}
	return parseChunk(hashOf(data.String()), data.String())
}

func parseChunk(hash, data string) (*chunk, error) {
	if hashOf(data) != hash {
		return nil, fmt.Errorf("the content of chunk %s does not have that hash", Short(hash))
	}
	c := &chunk{hash: hash, data: data}
	for rest := data; rest != "" || c.documents == nil; {
		head, body, _ := strings.Cut(rest, "\n")
		name, digits, _ := strings.Cut(head, " ")
		length, err := strconv.Atoi(digits)
		if err != nil || length < 0 || length > min(len(body), MaxDocument) || !utf8.ValidString(rest[:len(rest)-len(body)+length]) {
			return nil, fmt.Errorf("chunk %s is not a list of documents", Short(hash))
		}
		c.documents, rest = append(c.documents, Document{name, body[:length]}), body[length:]
		c.digest = c.digest.Add(federation.FingerprintOf("", 0, []byte(body[:length])))
	}
	return c, nil
}

// reader returns stored manifests or chunks by hash. It omits those that do not exist.
type reader func(hashes []string) (map[string]string, error)

// load returns the bundle with a hash. It reads only the chunks that known lacks.
func load(of owner, hash string, known *Bundle, readManifests, readChunks reader) (*Bundle, error) {
	switch hash {
	case known.Hash:
		return known, nil
	case "":
		return new(Bundle), nil
	}
	unusable := func(err error) error { return fmt.Errorf("bundle %s %w: %w", Short(hash), ErrUnusable, err) }
	found, err := readManifests([]string{hash})
	if err != nil {
		return nil, err
	}
	b := &Bundle{Hash: hash, manifest: found[hash]}
	m, err := parseManifest(of, hash, b.manifest)
	if err != nil {
		return nil, unusable(err)
	}
	chunks := make(map[string]*chunk, len(m.Chunks))
	for _, c := range known.chunks {
		chunks[c.hash] = c
	}
	size := 0
	for batch := range slices.Chunk(slices.DeleteFunc(slices.Clone(m.Chunks), func(h string) bool { return chunks[h] != nil }), maxOperations) {
		if found, err = readChunks(batch); err != nil {
			return nil, err
		}
		for _, h := range batch {
			if size += len(found[h]); found[h] == "" {
				return nil, unusable(fmt.Errorf("its chunk %s does not exist", Short(h)))
			} else if size > MaxSize {
				return nil, unusable(fmt.Errorf("it has more than %d MiB", MaxSize>>20))
			} else if chunks[h], err = parseChunk(h, found[h]); err != nil {
				return nil, unusable(err)
			}
		}
	}
	last := ""
	for _, h := range m.Chunks {
		for _, d := range chunks[h].documents {
			if d.Name <= last {
				return nil, unusable(errors.New("its documents are not sorted by name"))
			}
			last = d.Name
		}
		b.add(chunks[h])
	}
	return b, nil
}

func parseManifest(of owner, hash, data string) (m manifest, err error) {
	switch {
	case data == "":
		return m, errors.New("it does not exist")
	case hashOf(data) != hash:
		return m, errors.New("its content does not have that hash")
	}
	if err := decode([]byte(data), &m); err != nil {
		return m, err
	}
	if m.owner != of {
		return m, fmt.Errorf("it belongs to workspace %.64q of federation %.64q", m.Workspace, m.Federation)
	}
	if len(m.Chunks) > maxChunks {
		return m, fmt.Errorf("it has %d chunks, allowed %d", len(m.Chunks), maxChunks)
	}
	return m, nil
}

// decode reads JSON that has this version's schema.
func decode(data []byte, into any) error {
	var head struct {
		Schema int `json:"schema"`
	}
	switch err := json.Unmarshal(data, &head); {
	case err != nil || head.Schema < 1:
		return errors.New("it is not in grayfed's format")
	case head.Schema > schema:
		return fmt.Errorf("a newer version of grayfed wrote it (schema %d, this version reads %d)", head.Schema, schema)
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("it is malformed: %w", err)
	}
	return nil
}

// ValidTime reports whether a time can be stored. Go parses some times that it cannot write again.
func ValidTime(t time.Time) bool {
	_, err := t.MarshalJSON()
	return err == nil && t.Year() < 9000
}

// encode returns a struct as JSON with the schema as its first member.
func encode(value any) string {
	data, _ := json.Marshal(value) // plain structs with valid times always encode
	return `{"schema":` + strconv.Itoa(schema) + "," + string(data[1:])
}

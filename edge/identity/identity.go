// Package identity holds the claims of an authenticated client.
//
// A claim is named by a path: the name of a member, or else names joined by dots, such as
// "realm_access.roles". All methods accept a nil Identity, which has no claims. None of them
// allocates, except Map.
package identity

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unsafe"
)

// Identity is a JSON object of claims. It is immutable, so many requests can share it.
type Identity struct {
	// subject and scope are those claims if they are strings. Nearly every request reads them, and with
	// many users each look into nodes or text would miss the processor's cache.
	subject, scope string
	near           [96]byte // holds their bytes if they fit

	text  string      // the JSON, followed by the values of its strings that have escapes
	nodes []node      // all values, in the order of the text
	parts []*Identity // see Join
}

func (i *Identity) read(s span) string { return i.text[s.start:s.end] }

// New returns the identity with these claims, which must be encodable as JSON.
func New(claims map[string]any) (*Identity, error) {
	text, err := json.Marshal(claims)
	if err != nil {
		return nil, fmt.Errorf("encode claims: %w", err)
	}
	return Parse(string(text))
}

// Join makes i the combination of several identities, which it keeps. The first one that has a
// claim decides it. Join exists so that a request can combine identities without allocating.
func (i *Identity) Join(parts []*Identity) { *i = Identity{parts: parts} }

// Member returns the claim that has exactly this name. It does not look into joined identities.
func (i *Identity) Member(name string) Value {
	if i == nil || len(i.nodes) == 0 {
		return Value{}
	}
	return Value{of: i}.member(name)
}

// Members yields the name and the value of each claim. It does not look into joined identities.
func (i *Identity) Members() iter.Seq2[string, Value] {
	return func(yield func(string, Value) bool) {
		for n := 1; i != nil && n < len(i.nodes) && yield(i.read(i.nodes[n].name), Value{i, n}); {
			n = int(i.nodes[n].next)
		}
	}
}

// Find returns the claim at a path. A claim that is null counts as absent.
func (i *Identity) Find(path string) Value {
	if i == nil {
		return Value{}
	}
	for _, part := range i.parts {
		if v := part.Find(path); v.Text() != "" {
			return v
		}
	}
	if len(i.nodes) == 0 {
		return Value{}
	}
	if v := (Value{of: i}).find(path); v.Kind() != Null {
		return v
	}
	return Value{}
}

// Claim returns the value of a string, or the JSON of any other value. It returns "" if the claim
// is absent or null.
func (i *Identity) Claim(path string) string {
	if path == "sub" && i != nil && i.subject != "" {
		return i.subject
	}
	return i.Find(path).Text()
}

// Has reports whether a claim is value, or is an array with that item.
func (i *Identity) Has(path, value string) bool {
	for item := range i.Find(path).Items() {
		if item.Text() == value {
			return value != ""
		}
	}
	return false
}

// Values calls yield for each item of an array, or once for any other claim that is present,
// until yield returns false. The values are those that Claim would return.
func (i *Identity) Values(path string, yield func(string) bool) {
	if path == "sub" && i != nil && i.subject != "" {
		yield(i.subject)
		return
	}
	claim := i.Find(path)
	if claim.Text() == "" {
		return
	}
	for item := range claim.Items() {
		if !yield(item.Text()) {
			return
		}
	}
}

// Scopes calls yield for each scope until it returns false. Scopes are in the claim "scope"
// (RFC 8693), or else in "scp", as an array or separated by spaces.
func (i *Identity) Scopes(yield func(string) bool) {
	if i != nil && i.scope != "" {
		words(i.scope, yield)
		return
	}
	claim := i.Find("scope")
	if claim.Text() == "" {
		claim = i.Find("scp")
	}
	for item := range claim.Items() {
		if !words(item.Text(), yield) {
			return
		}
	}
}

// words calls yield for each word between spaces, and reports whether it has reached the end.
func words(rest string, yield func(string) bool) bool {
	for rest != "" {
		var word string
		if word, rest, _ = strings.Cut(rest, " "); word != "" && !yield(word) {
			return false
		}
	}
	return true
}

// Map returns a new map of all claims, with the types of encoding/json.
func (i *Identity) Map() map[string]any {
	claims := make(map[string]any)
	if i == nil {
		return claims
	}
	for _, part := range slices.Backward(i.parts) {
		for name, value := range part.Map() {
			claims[name] = value
		}
	}
	if len(i.nodes) > 0 {
		_ = json.Unmarshal([]byte(i.read(i.nodes[0].text)), &claims) // it only fails for a number beyond float64
	}
	return claims
}

// Size returns about how many bytes of memory the identity holds.
func (i *Identity) Size() int {
	if i == nil {
		return 0
	}
	return int(unsafe.Sizeof(*i)) + len(i.text) + cap(i.nodes)*int(unsafe.Sizeof(node{}))
}

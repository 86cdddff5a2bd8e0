// Package identity holds the claims of an authenticated client.
//
// A claim is named by a path: the name of a member, or else names joined by dots, such as
// "realm_access.roles". All methods accept a nil Identity, which has no claims. None of them
// allocates, except Map.
package identity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Identity is a JSON object of claims. It is immutable, so many requests can share it.
type Identity struct {
	text   string
	claims map[string]claim
	parts  []*Identity // see Join
}

type claim struct {
	text  string
	items []string // of an array
}

// Parse reads a JSON object. It keeps text.
func Parse(text string) (*Identity, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &members); err != nil || members == nil {
		return nil, errors.New("the claims are not a JSON object")
	}
	i := &Identity{text: text, claims: make(map[string]claim)}
	i.index("", members)
	return i, nil
}

func (i *Identity) index(prefix string, members map[string]json.RawMessage) {
	for name, raw := range members {
		c := claim{text: textOf(raw)}
		var items []json.RawMessage
		var inner map[string]json.RawMessage
		if json.Unmarshal(raw, &items) == nil {
			for _, item := range items {
				c.items = append(c.items, textOf(item))
			}
		} else if json.Unmarshal(raw, &inner) == nil {
			i.index(prefix+name+".", inner)
		}
		if _, taken := i.claims[prefix+name]; !taken || prefix == "" {
			i.claims[prefix+name] = c
		}
	}
}

func textOf(raw []byte) (text string) {
	if json.Unmarshal(raw, &text) != nil {
		return string(bytes.TrimSpace(raw))
	}
	return text
}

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

func (i *Identity) find(path string) claim {
	if i == nil {
		return claim{}
	}
	for _, part := range i.parts {
		if c := part.find(path); c.text != "" {
			return c
		}
	}
	return i.claims[path]
}

// Claim returns the value of a string, or the JSON of any other value. It returns "" if the claim
// is absent or null.
func (i *Identity) Claim(path string) string { return i.find(path).text }

// Has reports whether a claim is value, or is an array with that item.
func (i *Identity) Has(path, value string) bool {
	c := i.find(path)
	return value != "" && (c.items == nil && c.text == value || slices.Contains(c.items, value))
}

// Values calls yield for each item of an array, or once for any other claim that is present,
// until yield returns false. The values are those that Claim would return.
func (i *Identity) Values(path string, yield func(string) bool) {
	c := i.find(path)
	if c.text != "" && c.text != "[]" && c.items == nil {
		yield(c.text)
	}
	for _, item := range c.items {
		if !yield(item) {
			return
		}
	}
}

// Scopes calls yield for each scope until it returns false. Scopes are in the claim "scope"
// (RFC 8693), or else in "scp", as an array or separated by spaces.
func (i *Identity) Scopes(yield func(string) bool) {
	path := "scope"
	if i.Claim(path) == "" {
		path = "scp"
	}
	i.Values(path, func(rest string) bool {
		for rest != "" {
			var scope string
			if scope, rest, _ = strings.Cut(rest, " "); scope != "" && !yield(scope) {
				return false
			}
		}
		return true
	})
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
	_ = json.Unmarshal([]byte(i.text), &claims) // Parse has checked it
	return claims
}

// Size returns about how many bytes of memory the identity holds.
func (i *Identity) Size() int {
	if i == nil {
		return 0
	}
	return 2*len(i.text) + 100*len(i.claims)
}

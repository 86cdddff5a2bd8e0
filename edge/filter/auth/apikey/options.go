package apikey

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// Options are the settings of api_keys.
type Options struct {
	Keys   []Key         `key:"keys" max:"1000" doc:"Keys that are accepted; grayfed api-key makes one."`
	File   filter.Secret `key:"file" doc:"Secret with more keys, each a JSON object on a line of its own."`
	Header string        `key:"header" default:"X-API-Key" doc:"Header that carries the key."`
	Bearer bool          `key:"bearer" doc:"Also accepts the key as a bearer token in Authorization."`
	Query  string        `key:"query" otherwise:"the query is not read" doc:"Query parameter that may carry the key instead."`
}

// Key describes one key, without containing it.
type Key struct {
	Name    string            `key:"name" json:"name" required:"a name" doc:"The claim api_key; keys that replace each other may share it."`
	Hash    string            `key:"hash" json:"hash" required:"sha256: and 64 hexadecimal digits" doc:"SHA-256 of the key, as sha256: and 64 hexadecimal digits."`
	Subject string            `key:"subject" json:"subject,omitempty" otherwise:"the name" doc:"The claim sub."`
	Scopes  []string          `key:"scopes" json:"scopes,omitempty" doc:"Scopes that the key has."`
	Claims  map[string]string `key:"claims" json:"claims,omitempty" item:"The claim's value." doc:"Further claims, such as a plan."`
	Expires string            `key:"expires" json:"expires,omitempty" otherwise:"never" doc:"When the key stops working, such as 2030-01-31T00:00:00Z."`
}

var _ auth.MethodConfig = Options{}

const hashPrefix = "sha256:"

// Build implements [auth.MethodConfig].
func (o Options) Build(auth.Env) (auth.Method, error) {
	m := &method{header: o.Header, bearer: o.Bearer, query: o.Query, keys: make(map[auth.Digest]*entry)}
	var wrong federation.FieldErrors
	if len(o.Keys) == 0 && o.File.Name == "" {
		wrong.Add("keys", "no keys", "keys, file or both")
	}
	if allowed := filter.HeaderRule(o.Header); allowed != "" || exchange.LookupField(o.Header) != exchange.FieldOther {
		wrong.Add("header", federation.Quote(o.Header), cmp.Or(allowed, "a header that the edge does not use; for Authorization, set bearer"))
	}
	if o.Query != "" && !federation.ValidName(o.Query) {
		wrong.Add("query", federation.Quote(o.Query), "a name of letters, digits, dots, underscores and hyphens")
	}
	for i, key := range o.Keys {
		if e := m.add(key); e != nil {
			wrong.Add(fmt.Sprintf("keys[%d].%s", i, e.Field), e.Found, e.Allowed)
		}
	}
	number := 0
	for line := range strings.Lines(o.File.Value) {
		if number, line = number+1, strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		var key Key
		decoder := json.NewDecoder(strings.NewReader(line))
		decoder.DisallowUnknownFields()
		if decoder.Decode(&key) != nil || decoder.InputOffset() != int64(len(line)) {
			wrong.Add("file", fmt.Sprintf("something else in line %d", number), "one JSON object with name, hash, and optionally subject, scopes, claims and expires")
			break
		} else if e := m.add(key); e != nil {
			wrong.Add("file", fmt.Sprintf("%s in line %d", e.Found, number), e.Allowed)
			break
		}
	}
	return m, wrong.Err()
}

// add adds a key, or returns what is wrong with it. That quotes no value: it might be a real key.
func (m *method) add(key Key) *federation.FieldError {
	digits, hasPrefix := strings.CutPrefix(key.Hash, hashPrefix)
	hash, err := hex.DecodeString(digits)
	expires, timeErr := time.Parse(time.RFC3339, cmp.Or(key.Expires, never))
	switch {
	case key.Name == "" || len(key.Name) > 256:
		return &federation.FieldError{Field: "name", Found: "an empty or long name", Allowed: "1 to 256 bytes"}
	case !hasPrefix || err != nil || len(hash) != len(auth.Digest{}):
		return &federation.FieldError{Field: "hash", Found: "an invalid hash", Allowed: "sha256: and 64 hexadecimal digits, as grayfed api-key prints them"}
	case m.keys[auth.Digest(hash)] != nil:
		return &federation.FieldError{Field: "hash", Found: "the hash of an earlier key", Allowed: "each key once"}
	case timeErr != nil:
		return &federation.FieldError{Field: "expires", Found: "an invalid time", Allowed: "a time such as 2030-01-31T00:00:00Z"}
	}
	for _, scope := range key.Scopes {
		if scope == "" || strings.ContainsFunc(scope, func(c rune) bool { return c <= ' ' || c > '~' }) {
			return &federation.FieldError{Field: "scopes", Found: "an invalid scope", Allowed: "scopes of printable ASCII without spaces"}
		}
	}
	for _, own := range [...]string{"sub", "api_key", "scope", "scp"} {
		if _, taken := key.Claims[own]; taken {
			return &federation.FieldError{Field: "claims", Found: "the claim " + own, Allowed: "other claims; name, subject and scopes set this one"}
		}
	}
	m.keys[auth.Digest(hash)] = &entry{name: key.Name, subject: key.Subject, scope: strings.Join(key.Scopes, " "), claims: key.Claims, expires: expires}
	return nil
}

const never = "9999-12-31T00:00:00Z"

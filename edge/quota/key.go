package quota

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// MaxKeyParts is how many parts a key may have.
const MaxKeyParts = 8

// Key says whose bucket or count a request uses. It is valid until the request ends.
type Key struct {
	value  []byte // empty if the limit has no key
	client netip.Addr
}

// The first byte of each part of a key. Values have their length after it, so no two keys have the same bytes.
const (
	tagValue = iota
	tagIPv4
	tagIPv6
	tagNoAddress
	tagShared
)

const maxSharedName = 2 + 1 + 8

// name returns the bytes that identify the key's bucket at a level.
func (k *Key) name(l level, buffer *[maxSharedName]byte) []byte {
	if l == levelKey {
		return k.value
	}
	name := append(buffer[:0], tagShared, byte(l))
	switch l {
	case levelNetwork:
		return appendNetwork(name, k.client, 3, 6)
	case levelWideNetwork:
		return appendNetwork(name, k.client, 2, 4)
	default:
		return name
	}
}

// appendNetwork appends the first bytes of an address.
func appendNetwork(b []byte, address netip.Addr, ipv4, ipv6 int) []byte {
	bytes := address.As16()
	switch {
	case address.Is4() || address.Is4In6():
		return append(append(b, tagIPv4), bytes[12:12+ipv4]...)
	case address.IsValid():
		return append(append(b, tagIPv6), bytes[:ipv6]...)
	}
	return append(b, tagNoAddress)
}

// KeyRule says what a limit's keys are made of. An empty rule gives all requests the same key.
type KeyRule []keyPart

type keyPart struct {
	source source
	name   string // of the header or claim
}

type source uint8

const (
	fromClientIP source = iota
	fromPath
	fromHeader
	fromClaim
)

// ParseKeyRule parses the key of a limit's settings, and adds its problems to wrong.
func ParseKeyRule(parts []string, wrong *federation.FieldErrors) (rule KeyRule) {
	if len(parts) > MaxKeyParts {
		wrong.Add("key", fmt.Sprintf("a list of %d", len(parts)), fmt.Sprintf("a list of at most %d", MaxKeyParts))
	}
	for i, text := range parts {
		var part keyPart
		switch word, name, _ := strings.Cut(text, " "); {
		case text == "client_ip":
			part = keyPart{source: fromClientIP}
		case text == "path":
			part = keyPart{source: fromPath}
		case text == "api_key":
			part = keyPart{fromClaim, "api_key"}
		case word == "claim" && name != "" && name == strings.TrimSpace(name):
			part = keyPart{fromClaim, name}
		case word == "header" && (IsReadableHeader(name) || strings.EqualFold(name, "host")):
			part = keyPart{fromHeader, strings.ToLower(name)}
		default:
			wrong.Add(fmt.Sprintf("key[%d]", i), federation.Quote(text), `client_ip, api_key, path, "header NAME" or "claim NAME"`)
		}
		rule = append(rule, part)
	}
	return rule
}

// IsReadableHeader reports whether filters can see a header. The codecs remove some.
func IsReadableHeader(name string) bool {
	id := exchange.LookupField(name)
	return codec.IsToken(name) && !codec.IsHopByHop(id) && id != exchange.FieldHost && id != exchange.FieldContentLength
}

// CheckName adds the problems of a limit's name to wrong. The name may be empty unless the limit is shared.
func CheckName(name string, shared bool, wrong *federation.FieldErrors) {
	if name != "" && !federation.ValidName(name) {
		wrong.Add("name", federation.Quote(name), "1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
	} else if name == "" && shared {
		wrong.Add("shared", "a shared limit without a name", "a name, by which other routes share it")
	}
}

// String identifies the rule. It is a part of the names in Redis, so all versions must agree on it.
func (rule KeyRule) String() (text string) {
	for _, part := range rule {
		text += fmt.Sprintf("%d%q", part.source, part.name)
	}
	return text
}

// IsClientIP reports whether the keys are the client's address and nothing else.
func (rule KeyRule) IsClientIP() bool { return len(rule) == 1 && rule[0].source == fromClientIP }

// NeedsIdentity reports whether the keys have a claim or an API key.
func (rule KeyRule) NeedsIdentity() bool {
	return slices.ContainsFunc(rule, func(p keyPart) bool { return p.source == fromClaim })
}

// ReplyAmbiguous refuses a request with a repeated header. An upstream may read either value, so
// the client could be charged for one and served for the other.
var ReplyAmbiguous = &filter.LocalReply{Status: 400, Reason: "ambiguous-header", Detail: "a header that a limit of the route reads is repeated or misspelled"}

// Read sets an empty key to the request's, or returns false for [ReplyAmbiguous]. The client's address replaces a header or
// claim that is missing: such requests are limited, and cannot use up each other's tokens.
func (rule KeyRule) Read(r *filter.Request, key *Key) (ok bool) {
	if len(rule) == 0 {
		return true
	}
	key.client = r.ClientAddr()
	start := len(r.Text)
	for _, part := range rule {
		var value string
		switch part.source {
		case fromClientIP:
		case fromPath:
			value = r.Path
		case fromHeader:
			if part.name == "host" { // the codecs keep it out of the header
				value = hostOf(r)
			} else if value, ok = OnlyValue(&r.Request.Header, part.name); !ok {
				return false
			}
		case fromClaim:
			value = r.Identity.Claim(part.name)
		}
		if value == "" {
			r.Text = appendNetwork(r.Text, key.client, 4, 8) // one IPv6 client has a /64
		} else {
			r.Text = append(binary.AppendUvarint(append(r.Text, tagValue), uint64(len(value))), value...)
		}
	}
	key.value = r.Text[start:]
	return true
}

// hostOf returns the request's host in the one spelling that all its spellings have in common.
func hostOf(r *filter.Request) string {
	host, _ := exchange.SplitAuthority(r.Authority)
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// OnlyValue returns a header's value, or "" if there is none. It returns false if the header is
// repeated, or has a spelling that only some servers take for it, such as X_Cost for X-Cost.
func OnlyValue(header *exchange.Fields, name string) (value string, ok bool) {
	found := false
	for i := range header.Len() {
		if f := header.At(i); exchange.Lookalike(name, f.Name) {
			if found || !exchange.EqualFold(name, f.Name) {
				return "", false
			}
			value, found = f.Value, true
		}
	}
	return value, true
}

// outcome is the state of a request that all its limits share.
type outcome struct{ refund bool }

// Refuse records why a limit has refused the request. With refund, the other limits give back what
// they took. A malformed request gets no refund, so that it cannot be repeated for free.
func Refuse(r *filter.Request, reason string, refund bool) {
	filter.State[outcome](r).refund, r.Refusal = refund, reason
}

// IsRefunded reports whether Refuse has asked for a refund.
func IsRefunded(r *filter.Request) bool { return r.Refusal != "" && filter.State[outcome](r).refund }

package rewrite

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// change is one change to the fields of a name.
type change struct {
	name     string
	replaces bool     // existing fields are removed
	value    template // empty for a removal
}

// No rule may change these fields. The codecs own hopFields. Upstreams can believe ownFields
// only because nothing but the edge sets them.
var (
	hopFields = [...]string{
		"connection", "content-length", "expect", "http2-settings", "keep-alive", "proxy-authenticate",
		"proxy-authentication-info", "proxy-authorization", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade",
	}
	ownFields = [...]string{
		"cdn-loop", "forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-gray-decision",
		"x-gray-explain", "x-gray-hop", "x-gray-probe", "x-ratelimit-remaining", "x-real-ip", "x-release-tag", "x-request-id",
	}
)

func compileHeaders(wrong *problems, field string, h *Headers, known []variable) (changes []change) {
	seen := make(map[string]bool)
	checkName := func(at, name string) {
		if allowed := allowedInstead(name); allowed != "" {
			wrong.add(at, "name "+federation.Quote(name), allowed)
		} else if seen[strings.ToLower(name)] {
			wrong.add(at, "name "+federation.Quote(name)+" again", "each name once in set, add and remove together (set replaces)")
		}
		seen[strings.ToLower(name)] = true
	}
	bounded := func(at string, n int) bool {
		if n > MaxHeaders {
			wrong.add(at, strconv.Itoa(n)+" fields", fmt.Sprintf("at most %d", MaxHeaders))
		}
		return n <= MaxHeaders
	}
	if bounded(field+".remove", len(h.Remove)) {
		for i, name := range h.Remove {
			checkName(fmt.Sprintf("%s.remove[%d]", field, i), name)
			changes = append(changes, change{name: name, replaces: true})
		}
	}
	withValues := func(key string, headers []Header, replaces bool) {
		if !bounded(key, len(headers)) {
			return
		}
		for _, header := range headers {
			at := join(key, header.Name)
			checkName(at, header.Name)
			value, err := parseValue(header.Value, known)
			if err != nil {
				wrong.add(at, federation.Quote(header.Value), err.Error())
			}
			changes = append(changes, change{header.Name, replaces, value})
		}
	}
	withValues(field+".set", h.Set, true)
	withValues(field+".add", h.Add, false)
	return changes
}

// allowedInstead describes the names that a rule may change, or returns "" if name is one.
func allowedInstead(name string) string {
	resembles := func(reserved string) bool { return exchange.Lookalike(reserved, name) }
	switch {
	case !codec.IsToken(name) || len(name) > MaxNameLength:
		return fmt.Sprintf("a field's name: 1 to %d letters, digits, or any of !#$%%&'*+-.^_`|~", MaxNameLength)
	case resembles("host"):
		return "other fields; rewrite.host changes the host"
	case slices.ContainsFunc(hopFields[:], resembles):
		return "no field that frames a message or belongs to one connection"
	case slices.ContainsFunc(ownFields[:], resembles):
		return "no field that the edge itself sets"
	}
	return ""
}

// safe reports whether a value has no control character except tabs (RFC 9110, section 5.5).
func safe(value string) bool {
	return !strings.ContainsFunc(value, func(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f })
}

package rewrite

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// change is one change to the fields of a name.
type change struct {
	name     string
	replaces bool     // existing fields are removed
	value    template // empty for a removal
}

func compileHeaders(wrong *problems, field string, h *Headers, known []variable) (changes []change) {
	seen := make(map[string]bool)
	checkName := func(at, name string) {
		if allowed := filter.HeaderRule(name); allowed != "" {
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

// safe reports whether a value has no control character except tabs (RFC 9110, section 5.5).
func safe(value string) bool {
	return !strings.ContainsFunc(value, func(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f })
}

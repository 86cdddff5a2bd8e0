package lane

import (
	"iter"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/route"
)

// The members that an edge writes into the header baggage (W3C Baggage, section 3.3).
const (
	memberPrefix  = "grayfed-"
	memberRelease = memberPrefix + "release" // the tag, with its commas percent-encoded
	memberService = memberPrefix + "service" // the service that the request was sent to
	memberUser    = memberPrefix + "user"    // 32 bits of the user's hash, so that a burst counts once at each hop
)

// baggage is what an earlier edge has written.
type baggage struct {
	isPresent    bool
	tag, service string // tag is valid or empty
	user         uint64
}

// members returns the members of all baggage fields.
func members(header *exchange.Fields) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, field := range header.All() {
			for rest := field.Value; field.ID == exchange.FieldBaggage && rest != ""; {
				var member string
				member, rest, _ = strings.Cut(rest, ",")
				if member = codec.TrimSpace(member); member != "" && !yield(member) {
					return
				}
			}
		}
	}
}

// isReserved reports whether a member's key has the edges' prefix in any spelling. Libraries decode and
// trim keys, so a service could turn "%20grayfed%2Drelease" into a member that edges believe.
func isReserved(member string) bool {
	matched := 0
	for i := 0; i < len(member) && member[i] != '=' && matched < len(memberPrefix); i++ {
		c := member[i]
		if c == '%' && i+2 < len(member) {
			c, i = byte(parseHex(member[i+1:i+3])), i+2
		}
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		if c != memberPrefix[matched] {
			matched = 0 // the prefix has its first letter only once
		}
		if c == memberPrefix[matched] {
			matched++
		}
	}
	return matched == len(memberPrefix)
}

func readBaggage(r *filter.Request) (b baggage) {
	var tag string
	for member := range members(&r.Request.Header) {
		if !isReserved(member) {
			continue
		}
		b.isPresent = true
		member, _, _ = strings.Cut(member, ";") // properties
		switch name, value, _ := strings.Cut(member, "="); codec.TrimSpace(name) {
		case memberRelease:
			tag = codec.TrimSpace(value)
		case memberService:
			b.service = codec.TrimSpace(value)
		case memberUser:
			b.user = parseHex(codec.TrimSpace(value))
		}
	}
	start := len(r.Text)
	for i := 0; i < len(tag); i++ {
		if i+2 < len(tag) && exchange.EqualFold(tag[i:i+3], "%2C") {
			r.Text, i = append(r.Text, ','), i+2
		} else {
			r.Text = append(r.Text, tag[i])
		}
	}
	if tag = exchange.View(r.Text[start:]); route.ValidTag(tag) {
		b.tag = tag
	}
	return b
}

// parseHex returns 0 for anything but up to eight hexadecimal digits. Unlike strconv, it never allocates.
func parseHex(text string) (n uint64) {
	for i := range len(text) {
		digit := strings.IndexByte("0123456789abcdef", text[i]|0x20)
		if digit < 0 || i == 8 {
			return 0
		}
		n = n<<4 | uint64(digit)
	}
	return n
}

// writeBaggage replaces the edges' members, and keeps all others. With a nil service it only removes
// them. They come first, because receivers drop members from the end of a long list.
func writeBaggage(r *filter.Request, s *Request, to *Service) {
	var tag string
	if to != nil {
		tag = s.signedTag(r, true)
	}
	start, b := len(r.Text), r.Text
	if to != nil {
		b = append(b, memberRelease+"="...)
		for rest, more := tag, true; more; {
			var name string
			name, rest, more = strings.Cut(rest, ",")
			if b = append(b, codec.TrimSpace(name)...); more {
				b = append(b, "%2C"...)
			}
		}
		b = append(b, to.member...)
		if s.identity != 0 {
			b = strconv.AppendUint(append(b, ","+memberUser+"="...), uint64(uint32(s.identity)), 16)
		}
	}
	if !s.HasBaggage {
		r.Text = b
		r.Request.Header.Append(exchange.Field{Name: "baggage", Value: exchange.View(b[start:]), ID: exchange.FieldBaggage})
		return
	}
	for member := range members(&r.Request.Header) {
		if isReserved(member) {
			continue
		}
		if len(b) > start {
			b = append(b, ',')
		}
		b = append(b, member...)
	}
	if r.Text = b; len(b) > start {
		r.Request.Header.Set(exchange.FieldBaggage, exchange.View(b[start:]))
	} else {
		r.Request.Header.Del(exchange.FieldBaggage)
	}
}

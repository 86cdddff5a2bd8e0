package codec

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"strings"
	"unsafe"

	"github.com/grayfed/grayfed/edge/exchange"
)

// Classes of bytes: RFC 9110, section 5.6.2, and RFC 3986, section 3.
//
// RFC 3986 requires more escapes in paths and queries, but browsers send "[", "]", "|"
// and "^" unescaped, and other clients also send quotes, braces and UTF-8. nginx, Envoy
// and net/http accept all of these. The gateway escapes them before it matches and
// forwards a path.
const (
	ClassToken uint8 = 1 << iota // tchar
	ClassLower                   // tchar without upper case letters
	ClassQuery                   // anything except spaces, control characters and "#"
	ClassHost                    // unreserved: reg-name without escapes
	ClassIPv6                    // inside the brackets of an IPv6 address
	classPath                    // ClassQuery without "?", "%" and "\"
	ClassHex
)

var classes = func() (table [256]uint8) {
	mark := func(class uint8, chars string) {
		for i := range len(chars) {
			table[chars[i]] |= class
		}
	}
	const lower, upper = "abcdefghijklmnopqrstuvwxyz0123456789", "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	mark(ClassToken|ClassLower, lower+"!#$%&'*+-.^_`|~")
	mark(ClassToken, upper)
	mark(ClassHost, lower+upper+"-._~")
	mark(ClassHex|ClassIPv6, "0123456789abcdefABCDEF")
	mark(ClassIPv6, ":.")
	for c := range table {
		switch {
		case c == '?' || c == '%' || c == '\\':
			table[c] |= ClassQuery
		case c > ' ' && c != 0x7f && c != '#':
			table[c] |= ClassQuery | classPath
		}
	}
	return table
}()

// Is reports whether c is in a class.
func Is(c byte, class uint8) bool { return classes[c]&class != 0 }

// Skip returns the index of the first byte from i on that is not in a class, or len(s).
func Skip[T string | []byte](s T, i int, class uint8) int {
	for i < len(s) && Is(s[i], class) {
		i++
	}
	return i
}

// Consists reports whether s is not empty and has only bytes of a class.
func Consists(s string, class uint8) bool { return s != "" && Skip(s, 0, class) == len(s) }

// IsToken reports whether s is a token.
func IsToken(s string) bool { return Consists(s, ClassToken) }

// HasValidName reports whether a field's name is a token. Well-known names are not scanned.
// Their lookalikes are, because they may have any byte instead of a dash.
func HasValidName(field *exchange.Field) bool {
	return field.ID != exchange.FieldOther && field.ID != exchange.FieldLookalike || IsToken(field.Name)
}

// SkipText returns the index of the first byte from i on that is not allowed in a field
// value (a control character other than a tab), or len(b). It tests eight bytes at a time.
func SkipText(b []byte, i int) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; i+8 <= len(b); i += 8 {
		word := binary.LittleEndian.Uint64(b[i:])
		// The high bit of each byte below 0x20, and of each that is 0x7f.
		// A borrow can only mark bytes above the first true one.
		del := word ^ 0x7f*ones
		marks := ((word-0x20*ones) & ^word | (del-ones) & ^del) & highs
		if marks == 0 {
			continue
		}
		at := i + bits.TrailingZeros64(marks)/8
		if b[at] != '\t' {
			return at
		}
		i = at + 1 - 8
	}
	for ; i < len(b); i++ {
		if c := b[i]; (c < ' ' && c != '\t') || c == 0x7f {
			return i
		}
	}
	return i
}

// IsFieldValue reports whether s has no control characters other than tabs, and no
// whitespace at its ends: RFC 9110, section 5.5, and RFC 9113, section 8.2.1.
func IsFieldValue(s string) bool {
	return s == "" || !IsSpace(s[0]) && !IsSpace(s[len(s)-1]) && SkipText(unsafe.Slice(unsafe.StringData(s), len(s)), 0) == len(s)
}

// IsSpace reports whether c is a space or a tab.
func IsSpace(c byte) bool { return c == ' ' || c == '\t' }

// TrimSpace removes spaces and tabs from both ends of s.
func TrimSpace(s string) string {
	for s != "" && IsSpace(s[0]) {
		s = s[1:]
	}
	for s != "" && IsSpace(s[len(s)-1]) {
		s = s[:len(s)-1]
	}
	return s
}

// ParsePath parses the path and the optional query at the start of s into req, and
// returns their length. It stops at the first byte that is not allowed. If that is a "%",
// the path has an invalid or incomplete escape.
func ParsePath(s string, req *exchange.Request) int {
	i := Skip(s, 0, classPath)
	for i+2 < len(s) && s[i] == '%' && Is(s[i+1], ClassHex) && Is(s[i+2], ClassHex) {
		i = Skip(s, i+3, classPath)
	}
	req.Path, req.Query, req.HasQuery = s[:i], "", i < len(s) && s[i] == '?'
	if !req.HasQuery {
		return i
	}
	end := Skip(s, i+1, ClassQuery)
	req.Query = s[i+1 : end]
	return end
}

// ValidAuthority reports whether s is host[:port], with a name of unreserved characters
// or a bracketed IPv6 address, and a port from 0 to 65535. RFC 3986 also allows userinfo,
// escapes and sub-delimiters, but no DNS name has them.
func ValidAuthority(s string) bool {
	i := Skip(s, 0, ClassHost)
	if s != "" && s[0] == '[' {
		if i = Skip(s, 1, ClassIPv6); i == len(s) || s[i] != ']' {
			return false
		}
		if _, err := netip.ParseAddr(s[1:i]); err != nil || !strings.Contains(s[:i], ":") {
			return false
		}
		i++
	}
	return i > 0 && (i == len(s) || s[i] == ':' && validPort(s[i+1:]))
}

func validPort(s string) bool {
	port, ok := ParseDecimal(s)
	return ok && len(s) <= 5 && port <= 65535
}

// ParseDecimal parses 1*DIGIT, up to 2^63-1.
func ParseDecimal(s string) (int64, bool) {
	if s == "" || len(s) > 19 {
		return 0, false
	}
	var n uint64
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0, false
		}
		n = n*10 + uint64(s[i]-'0')
	}
	return int64(n), n <= 1<<63-1
}

// MayUpgradeTo reports whether a tunnel may carry a protocol. HTTP is excluded because its
// requests would bypass the gateway, and TLS because it would end at the wrong party.
func MayUpgradeTo(name string) bool {
	return IsToken(name) && !exchange.EqualFold(name, "h2c") && !exchange.EqualFold(name, "HTTP") && !exchange.EqualFold(name, "TLS")
}

// IsHopByHop reports whether a field belongs to one connection or frames the message.
// Such fields are not forwarded. Their IDs are consecutive, except for Expect.
func IsHopByHop(id exchange.FieldID) bool {
	return id-exchange.FieldHost <= exchange.FieldContentLength-exchange.FieldHost || id == exchange.FieldExpect
}

// HopFields holds the hop-by-hop fields that mean the same in all versions of HTTP.
type HopFields struct {
	Hosts, Lengths int    // number of Host and Content-Length fields
	Host, Trailer  string // value of the last such field
	Length         int64  // unchanged if there is no Content-Length
	BadLength      bool   // Content-Length is repeated or not a number
	Expects        bool   // Expect is "100-continue"
	BadExpect      bool   // Expect is anything else
}

// Add records a hop-by-hop field. It ignores those that HopFields does not hold.
func (h *HopFields) Add(id exchange.FieldID, value string) {
	switch id {
	case exchange.FieldHost:
		h.Hosts++
		h.Host = value
	case exchange.FieldContentLength:
		h.Lengths++
		n, ok := ParseDecimal(value)
		h.Length, h.BadLength = n, !ok || h.Lengths > 1
	case exchange.FieldExpect:
		ok := exchange.EqualFold(value, "100-continue")
		h.Expects, h.BadExpect = h.Expects || ok, h.BadExpect || !ok
	case exchange.FieldTrailer:
		h.Trailer = value
	default:
	}
}

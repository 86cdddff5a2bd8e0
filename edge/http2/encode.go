package http2

import (
	"slices"
	"strconv"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Header blocks are encoded without the dynamic table, as nginx does: nothing has to be
// kept per connection, blocks can be made in any order and outside of any lock, and no
// string outlives its buffer. Huffman coding is left out, too: it saves few bytes and
// costs both sides time.

// staticNames are the field names of HPACK's static table at the index of their first
// entry: RFC 7541, appendix A.
var staticNames = [...]string{
	15: "accept-charset", "accept-encoding", "accept-language", "accept-ranges", "accept",
	"access-control-allow-origin", "age", "allow", "authorization", "cache-control", "content-disposition",
	"content-encoding", "content-language", "content-length", "content-location", "content-range", "content-type",
	"cookie", "date", "etag", "expect", "expires", "from", "host", "if-match", "if-modified-since", "if-none-match",
	"if-range", "if-unmodified-since", "last-modified", "link", "location", "max-forwards", "proxy-authenticate",
	"proxy-authorization", "range", "referer", "refresh", "retry-after", "server", "set-cookie",
	"strict-transport-security", "transfer-encoding", "user-agent", "vary", "via", "www-authenticate",
}

// Indices of HPACK's static table.
const (
	indexAuthority     = 1
	indexMethodGET     = 2
	indexMethodPOST    = 3
	indexPath          = 4 // with the value "/"
	indexSchemeHTTP    = 6
	indexSchemeHTTPS   = 7
	indexStatus200     = 8
	indexAuthorization = 23
	indexContentLength = 28
	indexCookie        = 32
	indexDate          = 33
)

// nameSlots is a perfect hash table of staticNames. A test checks that no two share a slot.
var nameSlots = func() (slots [256]uint8) {
	for i, name := range staticNames {
		if name != "" {
			slots[nameSlot(name)] = uint8(i)
		}
	}
	return slots
}()

// nameSlot hashes a name of at least two bytes, ignoring letter case.
func nameSlot(name string) uint8 {
	n := len(name)
	return uint8(n) + (name[0]|0x20)*2 + (name[n-2] | 0x20) + (name[n-1]|0x20)*39
}

// staticIndex returns the index of a name in any letter case, or 0.
func staticIndex(name string) uint8 {
	if len(name) < 2 {
		return 0
	}
	if i := nameSlots[nameSlot(name)]; staticNames[i] == name || exchange.EqualFold(staticNames[i], name) {
		return i
	}
	return 0
}

// appendInt writes an integer after a prefix of n bits: RFC 7541, section 5.1.
func appendInt(out []byte, first byte, n uint, value uint64) []byte {
	most := uint64(1)<<n - 1
	if value < most {
		return append(out, first|byte(value))
	}
	out = append(out, first|byte(most))
	for value -= most; value >= 0x80; value >>= 7 {
		out = append(out, byte(value)|0x80)
	}
	return append(out, byte(value))
}

// appendIndexed writes a field that the static table holds completely.
func appendIndexed(out []byte, index byte) []byte { return append(out, 0x80|index) }

// appendText writes a string literal.
func appendText(out []byte, s string) []byte {
	return append(appendInt(out, 0, 7, uint64(len(s))), s...)
}

// appendNamed writes a value for a name of the static table. Credentials are marked as
// never indexed, which also binds later hops: RFC 7541, section 7.1.3.
func appendNamed(out []byte, index uint8, value string) []byte {
	first := byte(0)
	if index == indexAuthorization || index == indexCookie {
		first = 0x10
	}
	return appendText(appendInt(out, first, 4, uint64(index)), value)
}

// appendField writes any field, its name in lower case.
func appendField(out []byte, name, value string) []byte {
	if index := staticIndex(name); index != 0 {
		return appendNamed(out, index, value)
	}
	out = appendInt(append(out, 0), 0, 7, uint64(len(name)))
	for i := range len(name) {
		c := name[i]
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		out = append(out, c)
	}
	return appendText(out, value)
}

// appendFields encodes fields, except hop-by-hop and invalid ones. A handler's mistake
// must not become a protocol error at the peer.
func appendFields(out []byte, fields *exchange.Fields) (_ []byte, hasDate bool) {
	list := fields.All()
	for i := range list {
		field := &list[i]
		if codec.IsHopByHop(field.ID) || (!field.Valid && (!codec.HasValidName(field) || !codec.IsFieldValue(field.Value))) {
			continue
		}
		hasDate = hasDate || field.ID == exchange.FieldDate
		out = appendField(out, field.Name, field.Value)
	}
	return out, hasDate
}

// staticStatuses are the statuses in the static table, from indexStatus200 on.
var staticStatuses = [...]int{200, 204, 206, 304, 400, 404, 500}

// appendStatus writes ":status".
func appendStatus(out []byte, status int) []byte {
	if i := slices.Index(staticStatuses[:], status); i >= 0 {
		return appendIndexed(out, indexStatus200+byte(i))
	}
	return append(out, indexStatus200, 3, byte('0'+status/100), byte('0'+status/10%10), byte('0'+status%10))
}

func appendContentLength(out []byte, n int64) []byte {
	var digits [20]byte
	text := strconv.AppendInt(digits[:0], n, 10)
	out = appendInt(out, 0, 4, indexContentLength)
	return append(append(out, byte(len(text))), text...)
}

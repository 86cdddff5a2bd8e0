package forwarded

import (
	"net/netip"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// setForwarded sets Forwarded (RFC 7239): a trusted peer's elements, then this hop's. If the
// peer sent only X-Forwarded-For, that chain is converted (section 7.4). Otherwise the
// upstream would take the proxy for the client.
//
// "by" is the edge's id as an obfuscated identifier (section 6.3), to keep addresses private.
func (f *Filter) setForwarded(r *filter.Request, chain string) {
	request, start, b := &r.Request, len(r.Text), r.Text
	if r.Trusted {
		b = appendElements(b, &request.Header)
	}
	if len(b) == start {
		for entry := range strings.SplitSeq(chain, ",") {
			if entry = strings.Trim(entry, " \t"); entry != "" {
				b = append(appendNode(append(b, "for="...), entry), ", "...)
			}
		}
	}
	b = appendNode(append(b, "for="...), r.Peer)
	if f.Edge != "" {
		b = append(append(b, ";by=_"...), f.Edge...)
	}
	if request.Authority != "" {
		b = appendValue(append(b, ";host="...), request.Authority)
	}
	r.Text = append(append(b, ";proto="...), request.Scheme...)
	request.Header.Set(exchange.FieldForwarded, exchange.View(r.Text[start:]))
}

// appendElements appends the request's Forwarded fields. It appends nothing if one has an open
// quote, which would swallow this hop's element.
func appendElements(b []byte, header *exchange.Fields) []byte {
	for _, field := range header.All() {
		if field.ID == exchange.FieldForwarded && !quotesClosed(field.Value) {
			return b
		}
	}
	return appendValues(b, header, exchange.FieldForwarded)
}

// quotesClosed reports whether every quoted string in a value ends in it.
func quotesClosed(value string) bool {
	quoted := false
	for i := 0; i < len(value); i++ {
		switch {
		case value[i] == '"':
			quoted = !quoted
		case quoted && value[i] == '\\':
			i++
		}
	}
	return !quoted
}

// appendNode appends an address, or "unknown" if text is none (RFC 7239, section 6).
func appendNode(b []byte, text string) []byte {
	addr, err := netip.ParseAddr(text)
	switch {
	case err != nil || addr.Zone() != "":
		return append(b, "unknown"...)
	case addr.Is4():
		return append(b, text...)
	}
	return append(append(append(b, `"[`...), text...), `]"`...)
}

// appendValue writes a token as it is, anything else as a quoted string.
func appendValue(b []byte, text string) []byte {
	if codec.IsToken(text) {
		return append(b, text...)
	}
	b = append(b, '"')
	for i := range len(text) {
		if text[i] == '"' || text[i] == '\\' {
			b = append(b, '\\')
		}
		b = append(b, text[i])
	}
	return append(b, '"')
}

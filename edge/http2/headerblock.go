package http2

import (
	"cmp"
	"strings"

	"golang.org/x/net/http2/hpack"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Pseudo-header fields that were seen.
const (
	sawMethod uint8 = 1 << iota
	sawScheme
	sawAuthority
	sawPath
	sawProtocol
	sawStatus
)

// headerBlock is a header section that is being decoded. fields holds the end-to-end fields.
type headerBlock struct {
	fields exchange.Fields

	method, scheme, authority, path, protocol, status string

	seen       uint8
	regular    bool // a regular field has been decoded
	size       int  // RFC 9113, section 6.5.2
	count      int
	maxSize    int
	maxCount   int
	trimValues bool // whitespace at the ends of a value is removed: Go's servers send it
	// malformed is the first error. overLimit is the limit that was exceeded;
	// later fields are then ignored.
	malformed, overLimit codec.Reason

	codec.HopFields // Length is -1 if none is announced
	teTrailers      bool
	cookies         []string // values of its Cookie fields
	cookieAt        int      // index of the joined Cookie field in fields
}

// reset makes b ready for another block and keeps its memory.
func (b *headerBlock) reset() {
	b.fields.Reset()
	clear(b.cookies)
	*b = headerBlock{fields: b.fields, cookies: b.cookies[:0], maxSize: b.maxSize, maxCount: b.maxCount, trimValues: b.trimValues, HopFields: codec.HopFields{Length: -1}}
}

func (b *headerBlock) setMalformed(reason codec.Reason) { b.malformed = cmp.Or(b.malformed, reason) }

// emit receives one field from the decoder.
func (b *headerBlock) emit(f hpack.HeaderField) {
	b.size += len(f.Name) + len(f.Value) + 32
	if f.Name != "cookie" || len(b.cookies) == 0 {
		b.count++ // all Cookie fields together count as one; maxSize bounds them
	}
	switch {
	case b.size > b.maxSize:
		b.overLimit = codec.ReasonFieldsTooLarge
	case b.count > b.maxCount:
		b.overLimit = codec.ReasonTooManyFields
	}
	if b.overLimit != codec.ReasonNone {
		return
	}
	if f.Name != "" && f.Name[0] == ':' {
		b.addPseudo(f)
		return
	}
	b.regular = true
	if b.trimValues {
		f.Value = codec.TrimSpace(f.Value)
	}
	switch {
	case !codec.Consists(f.Name, codec.ClassLower):
		b.setMalformed(codec.ReasonFieldName)
		return
	case !codec.IsFieldValue(f.Value):
		b.setMalformed(codec.ReasonFieldValue)
		return
	}
	field := exchange.Field{Name: f.Name, Value: f.Value, ID: exchange.LookupField(f.Name), Valid: true}
	switch {
	case codec.IsHopByHop(field.ID):
		b.addHopByHop(field)
	case field.ID == exchange.FieldCookie:
		b.addCookie(field)
	default:
		b.fields.Append(field)
	}
}

// addPseudo records a pseudo-header field: RFC 9113, section 8.3.
func (b *headerBlock) addPseudo(f hpack.HeaderField) {
	var bit uint8
	var to *string
	switch f.Name {
	case ":method":
		bit, to = sawMethod, &b.method
	case ":scheme":
		bit, to = sawScheme, &b.scheme
	case ":authority":
		bit, to = sawAuthority, &b.authority
	case ":path":
		bit, to = sawPath, &b.path
	case ":protocol":
		bit, to = sawProtocol, &b.protocol
	case ":status":
		bit, to = sawStatus, &b.status
	default:
		b.setMalformed(codec.ReasonPseudo)
		return
	}
	if b.regular || b.seen&bit != 0 {
		b.setMalformed(codec.ReasonPseudo)
	}
	b.seen |= bit
	*to = f.Value
}

// addHopByHop records a hop-by-hop field.
func (b *headerBlock) addHopByHop(field exchange.Field) {
	switch field.ID {
	case exchange.FieldTE:
		if !exchange.EqualFold(field.Value, "trailers") {
			b.setMalformed(codec.ReasonConnection) // RFC 9113, section 8.2.2
		}
		b.teTrailers = true
	case exchange.FieldConnection, exchange.FieldKeepAlive, exchange.FieldProxyConnection,
		exchange.FieldTransferEncoding, exchange.FieldUpgrade:
		b.setMalformed(codec.ReasonConnection)
	default:
		if b.Add(field.ID, field.Value); b.BadLength {
			b.setMalformed(codec.ReasonContentLength)
		}
	}
}

// addCookie records a Cookie field. Browsers send one for each cookie: RFC 9113, section 8.2.3.
func (b *headerBlock) addCookie(field exchange.Field) {
	if len(b.cookies) == 0 {
		b.cookieAt = b.fields.Len()
		b.fields.Append(field)
	}
	b.cookies = append(b.cookies, field.Value)
}

// finish joins the Cookie fields.
func (b *headerBlock) finish() {
	if len(b.cookies) > 1 {
		b.fields.At(b.cookieAt).Value = strings.Join(b.cookies, "; ")
	}
}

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

// block is a header section that is being decoded. fields are those that are
// passed on; the rest is for this hop.
type block struct {
	fields exchange.Fields

	method, scheme, authority, path, protocol, status string

	seen     uint8
	regular  bool // a field that is no pseudo-header field has come
	size     int  // RFC 9113, section 6.5.2
	count    int
	maxSize  int
	maxCount int
	trims    bool // whitespace at the ends of a value is forgiven: Go's servers send it
	// malformed is the first error. tooMuch is the limit that was exceeded;
	// later fields are then ignored.
	malformed, tooMuch codec.Reason

	codec.HopFields // Length is -1 if none is announced
	teTrailers      bool
	cookies         []string // values of its Cookie fields
	cookieAt        int      // where the joined one is in fields
}

// reset makes b ready for another block and keeps its memory.
func (b *block) reset() {
	b.fields.Reset()
	clear(b.cookies)
	*b = block{fields: b.fields, cookies: b.cookies[:0], maxSize: b.maxSize, maxCount: b.maxCount, trims: b.trims, HopFields: codec.HopFields{Length: -1}}
}

func (b *block) bad(reason codec.Reason) { b.malformed = cmp.Or(b.malformed, reason) }

// emit takes one field. It is called by the decoder.
func (b *block) emit(f hpack.HeaderField) {
	b.size += len(f.Name) + len(f.Value) + 32
	if f.Name != "cookie" || len(b.cookies) == 0 {
		b.count++ // all Cookie fields together count as one; maxSize bounds them
	}
	switch {
	case b.size > b.maxSize:
		b.tooMuch = codec.ReasonFieldsTooLarge
	case b.count > b.maxCount:
		b.tooMuch = codec.ReasonTooManyFields
	}
	if b.tooMuch != codec.ReasonNone {
		return
	}
	if f.Name != "" && f.Name[0] == ':' {
		b.pseudo(f)
		return
	}
	b.regular = true
	if b.trims {
		f.Value = codec.TrimSpace(f.Value)
	}
	switch {
	case !codec.Consists(f.Name, codec.ClassLower):
		b.bad(codec.ReasonFieldName)
		return
	case !codec.IsFieldValue(f.Value):
		b.bad(codec.ReasonFieldValue)
		return
	}
	field := exchange.Field{Name: f.Name, Value: f.Value, ID: exchange.LookupField(f.Name), Valid: true}
	switch {
	case codec.IsHopByHop(field.ID):
		b.take(field)
	case field.ID == exchange.FieldCookie:
		b.cookie(field)
	default:
		b.fields.Append(field)
	}
}

// pseudo takes a pseudo-header field: RFC 9113, section 8.3.
func (b *block) pseudo(f hpack.HeaderField) {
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
		b.bad(codec.ReasonPseudo)
		return
	}
	if b.regular || b.seen&bit != 0 {
		b.bad(codec.ReasonPseudo)
	}
	b.seen |= bit
	*to = f.Value
}

// take notes a field that ends at this hop.
func (b *block) take(field exchange.Field) {
	switch field.ID {
	case exchange.FieldTE:
		if !exchange.EqualFold(field.Value, "trailers") {
			b.bad(codec.ReasonConnection) // RFC 9113, section 8.2.2
		}
		b.teTrailers = true
	case exchange.FieldConnection, exchange.FieldKeepAlive, exchange.FieldProxyConnection,
		exchange.FieldTransferEncoding, exchange.FieldUpgrade:
		b.bad(codec.ReasonConnection)
	default:
		if b.Add(field.ID, field.Value); b.BadLength {
			b.bad(codec.ReasonContentLength)
		}
	}
}

// cookie takes a Cookie field. Browsers send one for each cookie: RFC 9113,
// section 8.2.3.
func (b *block) cookie(field exchange.Field) {
	if len(b.cookies) == 0 {
		b.cookieAt = b.fields.Len()
		b.fields.Append(field)
	}
	b.cookies = append(b.cookies, field.Value)
}

// finish joins the Cookie fields.
func (b *block) finish() {
	if len(b.cookies) > 1 {
		b.fields.At(b.cookieAt).Value = strings.Join(b.cookies, "; ")
	}
}

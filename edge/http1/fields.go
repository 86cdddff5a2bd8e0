package http1

import (
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// maxNamed is how many field names a message's Connection fields may list.
const maxNamed = 16

// head holds a message's framing and hop-by-hop fields, which are not forwarded.
type head struct {
	codec.HopFields
	codings   int // number of Transfer-Encoding fields
	badCoding bool

	closes, keepAlive, upgrades bool   // options of Connection
	upgrade                     string // value of the last Upgrade field
	upgradeFields               int
	teTrailers                  bool

	named   []string // fields that Connection names
	badConn bool
}

// reset empties h and keeps its memory.
func (h *head) reset() { *h = head{named: h.named[:0]} }

// needMore is the length that the parsers return for an incomplete message.
const needMore = 0

// parseFields reads field lines from b[i:] up to and including the empty line. It returns
// the index after it, or needMore. Fields that frame the message or belong to the
// connection go to h, the rest to f, as views into b.
func parseFields(b []byte, i int, f *exchange.Fields, h *head, maxFields int) (int, codec.Reason) {
	for count := 1; ; count++ {
		start := i
		i = codec.Skip(b, i, codec.ClassToken)
		if i == len(b) {
			return needMore, codec.ReasonNone
		}
		if b[i] != ':' || i == start {
			return endOfFields(b, i, start)
		}
		name := exchange.View(b[start:i])
		for i++; i < len(b) && codec.IsSpace(b[i]); i++ {
		}
		from := i
		i = codec.SkipText(b, i)
		if !isLineEnd(b, i) {
			return needMore, badLineEnd(b, i)
		}
		to := i
		for to > from && codec.IsSpace(b[to-1]) {
			to--
		}
		i += 2
		if count > maxFields {
			return needMore, codec.ReasonTooManyFields
		}
		field := exchange.Field{Name: name, Value: exchange.View(b[from:to]), ID: exchange.LookupField(name), Valid: true}
		if codec.IsHopByHop(field.ID) {
			h.addHopByHop(field)
		} else {
			f.Append(field)
		}
	}
}

// endOfFields handles a line without a name and a colon: it is the empty line or an error.
func endOfFields(b []byte, i, start int) (int, codec.Reason) {
	switch {
	case i > start:
		return needMore, codec.ReasonFieldName
	case isLineEnd(b, i):
		return i + 2, codec.ReasonNone
	case b[i] == '\r' || b[i] == '\n':
		return needMore, badLineEnd(b, i)
	case codec.IsSpace(b[i]):
		return needMore, codec.ReasonFolded
	default:
		return needMore, codec.ReasonFieldName
	}
}

// isLineEnd reports whether b has CRLF at i.
func isLineEnd(b []byte, i int) bool { return i+1 < len(b) && b[i] == '\r' && b[i+1] == '\n' }

// badLineEnd returns why b has no CRLF at i, or ReasonNone if the CRLF may still arrive.
func badLineEnd(b []byte, i int) codec.Reason {
	switch {
	case i == len(b), i+1 == len(b) && b[i] == '\r':
		return codec.ReasonNone
	case b[i] == '\r':
		return codec.ReasonBareCR
	case b[i] == '\n':
		return codec.ReasonBareLF
	default:
		return codec.ReasonFieldValue
	}
}

// addHopByHop records a hop-by-hop field. Errors are evaluated after the last field,
// because they depend on the kind of message.
func (h *head) addHopByHop(field exchange.Field) {
	value := field.Value
	switch field.ID {
	case exchange.FieldTransferEncoding:
		h.codings++
		h.badCoding = h.badCoding || !exchange.EqualFold(value, "chunked")
	case exchange.FieldConnection:
		h.addConnection(value)
	case exchange.FieldUpgrade:
		h.upgradeFields++
		h.upgrade = value
	case exchange.FieldTE:
		for rest := value; rest != ""; {
			var coding string
			coding, rest, _ = strings.Cut(rest, ",")
			h.teTrailers = h.teTrailers || exchange.EqualFold(codec.TrimSpace(coding), "trailers")
		}
	default:
		h.Add(field.ID, value)
	}
}

func (h *head) addConnection(value string) {
	for rest := value; rest != ""; {
		var option string
		option, rest, _ = strings.Cut(rest, ",")
		option = codec.TrimSpace(option)
		switch {
		case option == "":
		case exchange.EqualFold(option, "keep-alive"):
			h.keepAlive = true
		case exchange.EqualFold(option, "close"):
			h.closes = true
		case exchange.EqualFold(option, "upgrade"):
			h.upgrades = true
		case !codec.IsToken(option) || len(h.named) == maxNamed:
			h.badConn = true
		default:
			h.named = append(h.named, option)
		}
	}
}

// dropNamed removes the fields that the sender's Connection names. Framing fields are not
// in f, so Connection cannot remove them.
func (h *head) dropNamed(f *exchange.Fields) {
	for _, name := range h.named {
		f.DelName(name)
	}
}

// checkFraming validates Content-Length and Transfer-Encoding by the strictest reading of
// RFC 9112, section 6.3.
func (h *head) checkFraming(proto exchange.Proto) codec.Reason {
	switch {
	case h.codings > 0 && h.Lengths > 0:
		return codec.ReasonLengthAndEncoding
	case h.codings > 1 || h.badCoding || (h.codings > 0 && proto != exchange.HTTP11):
		return codec.ReasonTransferEncoding
	case h.BadLength:
		return codec.ReasonContentLength
	case h.badConn:
		return codec.ReasonConnection
	}
	return codec.ReasonNone
}

// persistent reports whether the sender allows reuse of the connection.
func (h *head) persistent(proto exchange.Proto) bool {
	return !h.closes && (proto == exchange.HTTP11 || h.keepAlive)
}

// upgradeProtocol returns the protocol that a message requests or accepts. It is empty
// unless the message names exactly one, which [codec.MayUpgradeTo] allows.
func (h *head) upgradeProtocol() string {
	if !h.upgrades || h.upgradeFields != 1 {
		return ""
	}
	if name, _, _ := strings.Cut(h.upgrade, "/"); !codec.MayUpgradeTo(name) {
		return ""
	}
	return h.upgrade
}

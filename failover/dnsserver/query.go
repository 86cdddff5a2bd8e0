package dnsserver

import (
	"encoding/binary"

	wire "github.com/miekg/dns"
)

const (
	headerSize = 12
	maxName    = 255 // bytes on the wire (RFC 1035, 2.3.4)
	optSize    = 11  // bytes of the OPT record that goes out

	flagQR     = 1 << 15
	flagAA     = 1 << 10
	flagTC     = 1 << 9
	flagRD     = 1 << 8
	maskOpcode = 0xf << 11

	ednsDO = 1 << 15
)

// query holds the parts of an untrusted message that the answer depends on. It is parsed in place,
// because unpacking it into records costs three times as much as answering.
type query struct {
	id, flags uint16
	question  []byte // name, type and class as they came; nil when unreadable
	name      [maxName]byte
	length    int // of name
	qtype     uint16
	class     uint16

	edns    bool
	do      bool
	version uint8
	size    int // the client's UDP payload size
}

// key returns the name in wire format and lower case.
func (q *query) key() []byte { return q.name[:q.length] }

// parse returns codeNone for a valid question, or else the error code to answer with. It returns a
// drop for messages that must not be answered: answering responses could cause a loop.
func (q *query) parse(msg []byte) (code, drop) {
	if len(msg) < headerSize {
		return codeNone, dropShort
	}
	q.id = binary.BigEndian.Uint16(msg)
	q.flags = binary.BigEndian.Uint16(msg[2:])
	if q.flags&flagQR != 0 {
		return codeNone, dropResponse
	}
	if q.flags&maskOpcode != wire.OpcodeQuery {
		return codeNotImplemented, dropNone
	}
	// RFC 9619 requires exactly one question.
	if binary.BigEndian.Uint16(msg[4:]) != 1 {
		return codeFormatError, dropNone
	}
	end := q.readName(msg)
	if end == 0 || len(msg) < end+4 {
		return codeFormatError, dropNone
	}
	q.qtype = binary.BigEndian.Uint16(msg[end:])
	q.class = binary.BigEndian.Uint16(msg[end+2:])
	if !q.readRecords(msg, end+4) {
		q.edns = false
		return codeFormatError, dropNone
	}
	q.question = msg[headerSize : end+4]
	return codeNone, dropNone
}

// readName reads the question's name and returns its end, or 0 if it is invalid. As the first name
// of a message, it cannot contain a pointer.
func (q *query) readName(msg []byte) int {
	at := headerSize
	for {
		if at >= len(msg) {
			return 0
		}
		size := int(msg[at])
		end := at + 1 + size
		if size > 63 || end > len(msg) || end-headerSize > maxName {
			return 0
		}
		at = end
		if size == 0 {
			break
		}
	}
	q.length = at - headerSize
	// Lengths are below 'A' and pass unchanged.
	for i, c := range msg[headerSize:at] {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		q.name[i] = c
	}
	return at
}

// readRecords reads the OPT record and reports whether all records are well-formed.
func (q *query) readRecords(msg []byte, at int) bool {
	before := int(binary.BigEndian.Uint16(msg[6:])) + int(binary.BigEndian.Uint16(msg[8:]))
	for i := range before + int(binary.BigEndian.Uint16(msg[10:])) {
		owner := at
		if at = skipName(msg, at); at == 0 || len(msg) < at+10 {
			return false
		}
		head := msg[at : at+10]
		at += 10
		size := int(binary.BigEndian.Uint16(head[8:]))
		if len(msg) < at+size {
			return false
		}
		data := msg[at : at+size]
		at += size
		if i < before || binary.BigEndian.Uint16(head) != wire.TypeOPT {
			continue
		}
		// RFC 6891, 6.1 requires a single OPT record, at the root.
		if q.edns || msg[owner] != 0 || !validOptions(data) {
			return false
		}
		q.edns = true
		q.size = int(binary.BigEndian.Uint16(head[2:]))
		q.version = head[5]
		q.do = binary.BigEndian.Uint16(head[6:])&ednsDO != 0
	}
	return true
}

// skipName returns the end of a name, or 0 if it is invalid. It does not follow pointers.
func skipName(msg []byte, at int) int {
	for at < len(msg) {
		switch size := int(msg[at]); {
		case size == 0:
			return at + 1
		case size >= 0xc0:
			return at + 2
		case size > 63:
			return 0
		default:
			at += 1 + size
		}
	}
	return 0
}

func validOptions(data []byte) bool {
	for len(data) > 0 {
		if len(data) < 4 {
			return false
		}
		size := 4 + int(binary.BigEndian.Uint16(data[2:]))
		if len(data) < size {
			return false
		}
		data = data[size:]
	}
	return true
}

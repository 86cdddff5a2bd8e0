package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Every message is
//
//	schema (1 byte) | kind (1 byte) | hash of the federation's name (4 bytes) | fields
//
// A field is a tag, a length (both unsigned varints) and that many bytes, which hold text, an
// unsigned varint, or more fields. Zero values are left out. Tags are never reused.
//
// A reader skips unknown tags and forwards a message as the bytes that it received, so new
// fields survive an edge of an older version. A new schema is needed only for a change that
// older edges must not read at all.

const (
	schema       = 1
	headerLength = 6
)

var (
	errMalformed = errors.New("malformed")
	errSchema    = errors.New("unsupported schema")
	errForeign   = errors.New("message of another federation")
)

type kind byte

const (
	kindMeta kind = iota + 1
	kindStatus
	kindDelta
	kindSet
	kindState
	kindSyncRequest
	kindLoad
	kindHeartbeat
	kindRelay
	kindRejected
	kindRangeRequest
	kindRangeReply
	kindRelease
	kindPreview
)

// nameHash hashes a federation's name. The hash separates federations that share a network by
// mistake. Only the key keeps attackers out.
func nameHash(name string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never fails
	return h.Sum32()
}

// newMessage returns the header of a message.
func newMessage(k kind, federation uint32) []byte {
	b := []byte{schema, byte(k)}
	return binary.BigEndian.AppendUint32(b, federation)
}

func readHeader(data []byte, federation uint32) (kind, []byte, error) {
	if len(data) < headerLength {
		return 0, nil, fmt.Errorf("%w: %d bytes", errMalformed, len(data))
	}
	if data[0] != schema {
		return 0, nil, fmt.Errorf("%w %d", errSchema, data[0])
	}
	if binary.BigEndian.Uint32(data[2:]) != federation {
		return 0, nil, errForeign
	}
	return kind(data[1]), data[headerLength:], nil
}

func appendNumber(b []byte, tag, v uint64) []byte {
	if v == 0 {
		return b
	}
	var buf [binary.MaxVarintLen64]byte
	n := binary.PutUvarint(buf[:], v)
	return appendBytes(b, tag, buf[:n])
}

func appendBytes(b []byte, tag uint64, value []byte) []byte {
	b = binary.AppendUvarint(b, tag)
	b = binary.AppendUvarint(b, uint64(len(value)))
	return append(b, value...)
}

// payload is the body of a message, or a group of fields inside one.
type payload interface {
	// fields passes each field to c, in the order on the wire.
	fields(c *coder)
	// valid reports whether a decoded payload has its required fields and is consistent.
	valid() bool
}

// payloadPointer lets generic functions create a T and use it as a payload.
type payloadPointer[T any] interface {
	*T
	payload
}

// coder lets one list of fields serve for both directions. When it encodes, it appends every
// field to data. When it decodes, it holds one field of data and stores it in the variable
// with the same tag.
type coder struct {
	data     []byte
	decoding bool
	tag      uint64
	value    []byte
	err      error
}

// encode appends a payload to a message.
func encode(to []byte, p payload) []byte {
	c := coder{data: to}
	p.fields(&c)
	return c.data
}

// decode reads a payload. An error wraps errMalformed.
func decode[T any, P payloadPointer[T]](body []byte) (p T, err error) {
	c := coder{decoding: true}
	err = c.read(body, P(&p))
	return p, err
}

// read decodes body into p, which is zero. It then returns to the enclosing payload, if any.
func (c *coder) read(body []byte, p payload) error {
	outer := *c
	defer func() { *c = outer }()
	for c.data = body; len(body) > 0 && c.err == nil; {
		tag, n := binary.Uvarint(body)
		if n <= 0 {
			return fmt.Errorf("%w: tag", errMalformed)
		}
		body = body[n:]
		length, n := binary.Uvarint(body)
		if n <= 0 || length > uint64(len(body)-n) {
			return fmt.Errorf("%w: length of field %d", errMalformed, tag)
		}
		c.tag, c.value, body = tag, body[n:n+int(length)], body[n+int(length):]
		p.fields(c)
	}
	if c.err == nil && !p.valid() {
		return fmt.Errorf("%w: %T is incomplete or inconsistent", errMalformed, p)
	}
	return c.err
}

func (c *coder) fail(problem string) {
	c.err = fmt.Errorf("%w: field %d %s", errMalformed, c.tag, problem)
}

// verbatim keeps a payload's bytes in raw when decoding, and appends raw when encoding. It
// reports whether it appended them, in which case the caller skips its fields.
//
// The payload must fit into a packet. Otherwise a forger could fill the memory with unknown
// fields, and the forged payload would never reach the edge that can correct it.
func (c *coder) verbatim(raw *[]byte) bool {
	switch {
	case c.decoding && headerLength+len(c.data) > maxPacket:
		c.fail("begins a payload that does not fit into a packet")
	case c.decoding && *raw == nil:
		*raw = bytes.Clone(c.data)
	case !c.decoding && *raw != nil:
		c.data = append(c.data, *raw...)
		return true
	}
	return false
}

// textField is printable ASCII of at most limit bytes.
func textField(c *coder, tag uint64, v *string, limit int) {
	switch {
	case !c.decoding && *v != "":
		c.data = appendBytes(c.data, tag, []byte(*v))
	case c.tag != tag:
	case len(c.value) > limit || slices.ContainsFunc(c.value, func(b byte) bool { return unprintable(rune(b)) }):
		c.fail("is too long or not printable")
	default:
		*v = string(c.value)
	}
}

// bytesField is at most limit bytes.
func bytesField(c *coder, tag uint64, v *[]byte, limit int) {
	switch {
	case !c.decoding && len(*v) > 0:
		c.data = appendBytes(c.data, tag, *v)
	case c.tag != tag:
	case len(c.value) > limit:
		c.fail("is too long")
	default:
		*v = bytes.Clone(c.value)
	}
}

func fingerprintField(c *coder, tag uint64, v *federation.Fingerprint) {
	switch {
	case !c.decoding && *v != federation.Fingerprint{}:
		c.data = appendBytes(c.data, tag, v[:])
	case c.tag != tag:
	case len(c.value) != len(v):
		c.fail("is not a fingerprint")
	default:
		*v = federation.Fingerprint(c.value)
	}
}

func unprintable(c rune) bool { return c < ' ' || c > '~' }

// printable makes a text fit for a textField.
func printable(text string, limit int) string {
	text = string(slices.DeleteFunc([]rune(text), unprintable))
	return text[:min(len(text), limit)]
}

// numberField is a number from 0 to limit. A negative number is sent as 0.
func numberField[T ~uint8 | ~uint16 | ~uint64 | ~int | ~int64](c *coder, tag uint64, v *T, limit T) {
	if !c.decoding {
		c.data = appendNumber(c.data, tag, uint64(max(*v, 0)))
	} else if c.tag == tag {
		number, n := binary.Uvarint(c.value)
		if n <= 0 || n != len(c.value) || number > uint64(limit) {
			c.fail("is not a number in its range")
		}
		*v = T(number)
	}
}

func uint64Field(c *coder, tag uint64, v *uint64) { numberField(c, tag, v, math.MaxUint64) }

// enumField ignores values above last, which a later version may send.
func enumField[T ~uint8](c *coder, tag uint64, v *T, last T) {
	n := uint64(*v)
	if uint64Field(c, tag, &n); c.decoding && n <= uint64(last) {
		*v = T(n)
	}
}

func boolField(c *coder, tag uint64, v *bool) {
	var n uint64
	if *v {
		n = 1
	}
	if uint64Field(c, tag, &n); c.decoding {
		*v = n != 0
	}
}

// durationField is a duration of at most ten years, in milliseconds.
func durationField(c *coder, tag uint64, v *time.Duration) {
	n := v.Milliseconds()
	if numberField(c, tag, &n, (10 * 365 * 24 * time.Hour).Milliseconds()); c.decoding {
		*v = time.Duration(n) * time.Millisecond
	}
}

// nestedField is a payload inside another.
func nestedField[T any, P payloadPointer[T]](c *coder, tag uint64, v P) {
	if !c.decoding {
		c.data = append(binary.AppendUvarint(c.data, tag), 0) // most lengths take one byte
		start := len(c.data)
		v.fields(c)
		var length [binary.MaxVarintLen64]byte
		c.data = slices.Replace(c.data, start-1, start, binary.AppendUvarint(length[:0], uint64(len(c.data)-start))...)
	} else if c.tag == tag {
		*v = *new(T) // the last occurrence wins
		c.err = c.read(c.value, v)
	}
}

// repeatedField is a list of at most limit payloads, each in a field with the same tag.
func repeatedField[T any, P payloadPointer[T]](c *coder, tag uint64, list *[]T, limit int) {
	switch {
	case !c.decoding:
		for i := range *list {
			nestedField(c, tag, P(&(*list)[i]))
		}
	case c.tag != tag:
	case len(*list) == limit:
		c.fail("occurs too often")
	default:
		*list = append(*list, *new(T))
		c.err = c.read(c.value, P(&(*list)[len(*list)-1]))
	}
}

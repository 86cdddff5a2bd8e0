package gossip

import (
	"bufio"
	"bytes"
	"compress/lzw"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"io"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// The first byte of memberlist's messages, as far as they are read here (net.go).
const (
	messageSuspect  = 3
	messageAlive    = 4
	messageDead     = 5
	messageState    = 6 // all members, over a stream
	messageCompound = 7
	messageCompress = 9
	messageEncrypt  = 10
	messageCRC      = 12
)

const (
	// maxUnpacked is far above what an edge puts into a packet: 1,400 bytes.
	maxUnpacked = 16 << 10
	// maxStream is above what an edge writes to a stream: maxMessage and maxEdges members.
	maxStream = 10 << 20
	// maxRatio is above the compression ratio of real messages. The highest is 34, for the
	// longest set with long, similar names.
	maxRatio = 100
)

// minIncarnationLimit applies while the machine's clock is not set.
const minIncarnationLimit = 1 << 20

// screen rejects packets and streams before memberlist reads them if they are compressed so
// that unpacking costs far more than sending, or have an implausible incarnation number.
//
// An edge that is reported as dead answers with a higher incarnation number. There is none
// above the highest, so one forged message with that number would keep the edge dead for
// good. Numbers above the Unix time in seconds are therefore rejected: no edge gets there by
// counting, and a second later the edge can go above any number that was accepted.
type screen struct {
	keys   *memberlist.Keyring // nil: cleartext
	handle codec.MsgpackHandle
}

// These types mirror memberlist's, up to the last field that is read here. The order of the
// fields matters, because MessagePack can leave their names out.
type (
	compressed struct {
		Algo uint8
		Buf  []byte
	}
	member struct {
		Name        string
		Addr        []byte
		Port        uint16
		Meta        []byte
		Incarnation uint32
	}
)

// admits reports whether memberlist may read a packet. Unreadable packets are admitted:
// memberlist rejects them itself.
func (s *screen) admits(packet []byte, now time.Time) bool {
	if s.keys != nil {
		packet = s.decrypt(packet, nil)
	}
	if len(packet) >= 5 && packet[0] == messageCRC {
		packet = packet[5:]
	}
	if len(packet) > 0 && packet[0] == messageCompress {
		var fits bool
		if packet, fits = s.unpack(codec.NewDecoderBytes(packet[1:], &s.handle), maxUnpacked); !fits {
			return false
		}
	}
	return s.admitsMessage(packet, incarnationLimit(now))
}

// unpack decompresses a message, and returns nil if it is unreadable. fits is false if the
// result exceeds limit or maxRatio.
func (s *screen) unpack(decoder *codec.Decoder, limit int) (message []byte, fits bool) {
	var c compressed
	if decoder.Decode(&c) != nil {
		return nil, true
	}
	limit = min(limit, maxRatio*len(c.Buf))
	reader := lzw.NewReader(bytes.NewReader(c.Buf), lzw.LSB, 8)
	message, err := io.ReadAll(io.LimitReader(reader, int64(limit)+1))
	if err != nil {
		return nil, true
	}
	return message, len(message) <= limit
}

// incarnationLimit returns the highest plausible incarnation number.
func incarnationLimit(now time.Time) uint64 { return uint64(max(now.Unix(), minIncarnationLimit)) }

func (s *screen) admitsMessage(message []byte, limit uint64) bool {
	if len(message) == 0 {
		return true
	}
	kind, body := message[0], message[1:]
	switch kind {
	case messageSuspect, messageAlive, messageDead:
		var member struct{ Incarnation uint32 }
		err := codec.NewDecoderBytes(body, &s.handle).Decode(&member)
		return err != nil || uint64(member.Incarnation) <= limit
	case messageCompound:
		if len(body) == 0 || len(body) < 1+2*int(body[0]) {
			return true
		}
		lengths, parts := body[1:1+2*int(body[0])], body[1+2*int(body[0]):]
		for ; len(lengths) > 0; lengths = lengths[2:] {
			n := int(binary.BigEndian.Uint16(lengths))
			if n > len(parts) {
				return true
			}
			if !s.admitsMessage(parts[:n], limit) {
				return false
			}
			parts = parts[n:]
		}
	case messageCompress:
		return false // edges compress only a packet as a whole
	}
	return true
}

// admitsStream is like admits for the single message of a stream. It waits for no more bytes
// than memberlist would.
func (s *screen) admitsStream(r io.Reader, now time.Time) bool {
	stream := bufio.NewReader(r)
	if s.keys != nil {
		header := make([]byte, 5) // type and length
		if _, err := io.ReadFull(stream, header); err != nil || header[0] != messageEncrypt {
			return true
		}
		sealed, err := io.ReadAll(io.LimitReader(stream, int64(binary.BigEndian.Uint32(header[1:]))))
		if err != nil {
			return true
		}
		stream = bufio.NewReader(bytes.NewReader(s.decrypt(sealed, header)))
	}
	kind, _ := stream.ReadByte()
	if kind == messageCompress {
		message, fits := s.unpack(codec.NewDecoder(stream, &s.handle), maxStream)
		if !fits {
			return false
		}
		stream = bufio.NewReader(bytes.NewReader(message))
		kind, _ = stream.ReadByte()
	}
	if kind != messageState {
		return kind != messageCompress
	}
	decoder := codec.NewDecoder(stream, &s.handle)
	var header struct{ Nodes int }
	if decoder.Decode(&header) != nil {
		return true
	}
	for range header.Nodes {
		var m member
		if decoder.Decode(&m) != nil {
			return true
		}
		if uint64(m.Incarnation) > incarnationLimit(now) {
			return false
		}
	}
	return true
}

// decrypt decrypts a message: a version, a nonce of 12 bytes and the ciphertext of AES-GCM.
// data is the additional authenticated data. It returns nil if no key fits. Version 0 leaves
// harmless padding at the end.
func (s *screen) decrypt(packet, data []byte) []byte {
	const version, nonce = 1, 12
	if len(packet) < version+nonce || packet[0] > 1 {
		return nil
	}
	for _, key := range s.keys.GetKeys() {
		block, err := aes.NewCipher(key)
		if err != nil {
			continue
		}
		gcm, err := cipher.NewGCM(block)
		if err != nil {
			continue
		}
		if plain, err := gcm.Open(nil, packet[version:version+nonce], packet[version+nonce:], data); err == nil {
			return plain
		}
	}
	return nil
}

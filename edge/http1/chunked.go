package http1

import (
	"io"

	"github.com/grayfed/grayfed/edge/codec"
)

// chunkState is the part of a chunked body that comes next.
type chunkState uint8

const (
	chunkSize    chunkState = iota // a chunk's size line
	chunkData                      // the remaining inbound.left bytes of data
	chunkDataEnd                   // the line end after the data
	chunkTrailer                   // fields and an empty line
)

// nextChunked returns the next piece of a chunked body.
func (in *inbound) nextChunked() ([]byte, error) {
	for {
		piece, more, reason := in.decode()
		switch {
		case reason != codec.ReasonNone:
			return nil, reason
		case len(piece) > 0:
			return piece, nil
		case in.done:
			return nil, io.EOF
		case more:
			if err := in.fill(); err != nil {
				return nil, unexpectedEOF(err)
			}
		}
	}
}

// decodeAhead decodes and joins the chunks that have already arrived. A small chunked
// body is thus validated before the message is handled, and can be retried.
func (in *inbound) decodeAhead() codec.Reason {
	to := in.r
	for !in.done {
		piece, more, reason := in.decode()
		if reason != codec.ReasonNone {
			return reason
		}
		if more {
			break
		}
		copy(in.buf[to:], piece)
		to += len(piece)
	}
	in.ready = in.buf[in.floor:to]
	return codec.ReasonNone
}

// decode consumes one element of buf[r:w]. It returns data, or more if it needs more
// bytes, or neither after a line.
func (in *inbound) decode() (piece []byte, more bool, reason codec.Reason) {
	b := in.buf[in.r:in.w]
	switch in.state {
	case chunkSize:
		return in.decodeSize(b)
	case chunkData:
		if len(b) == 0 {
			return nil, true, codec.ReasonNone
		}
		b = b[:min(int64(len(b)), in.left)]
		in.r += len(b)
		if in.left -= int64(len(b)); in.left == 0 {
			in.state = chunkDataEnd
		}
		return b, false, codec.ReasonNone
	case chunkDataEnd:
		if len(b) > 0 && b[0] != '\r' || len(b) > 1 && b[1] != '\n' {
			return nil, false, codec.ReasonChunk
		}
		if len(b) < 2 {
			return nil, true, codec.ReasonNone
		}
		in.r += 2
		in.state = chunkSize
		return nil, false, codec.ReasonNone
	default:
		return in.decodeTrailer(b)
	}
}

// decodeSize reads "size [extensions] CRLF". Extensions are checked for
// control characters and dropped: RFC 9112, section 7.1.1.
func (in *inbound) decodeSize(b []byte) (piece []byte, more bool, reason codec.Reason) {
	var size int64
	i := 0
	for ; i < len(b) && codec.Is(b[i], codec.ClassHex); i++ {
		if size > (1<<63-1)>>4 || i == 16 {
			return nil, false, codec.ReasonChunk
		}
		size = size<<4 | int64(b[i]&15+9*(b[i]>>6)) // letters have bit 6 set
	}
	if i == len(b) {
		return nil, true, codec.ReasonNone
	}
	if i == 0 || (b[i] != '\r' && b[i] != ';') {
		return nil, false, codec.ReasonChunk
	}
	i = codec.SkipText(b, i)
	if i > maxChunkLine || (i < len(b) && b[i] != '\r') || (i+1 < len(b) && b[i+1] != '\n') {
		return nil, false, codec.ReasonChunk
	}
	if i+1 >= len(b) {
		return nil, true, codec.ReasonNone
	}
	in.r += i + 2
	in.left = size
	in.state = chunkData
	if size == 0 {
		in.state = chunkTrailer
	}
	return nil, false, codec.ReasonNone
}

func (in *inbound) decodeTrailer(b []byte) (piece []byte, more bool, reason codec.Reason) {
	if isLineEnd(b, 0) { // the usual case: none
		in.r += 2
		in.done = true
		return nil, false, codec.ReasonNone
	}
	in.trailer.Reset()
	in.trailerHead.reset()
	n, reason := parseFields(b, 0, &in.trailer, &in.trailerHead, maxTrailerFields)
	if reason == codec.ReasonTooManyFields || n > maxTrailer || (n == needMore && len(b) > maxTrailer) {
		return nil, false, codec.ReasonTrailer
	}
	if reason != codec.ReasonNone {
		return nil, false, reason
	}
	if n == needMore {
		return nil, true, codec.ReasonNone
	}
	in.r += n
	in.done = true
	in.trailer.KeepTrailers() // parseFields has already removed the framing fields
	return nil, false, codec.ReasonNone
}

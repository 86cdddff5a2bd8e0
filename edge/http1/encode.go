package http1

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// statusLines holds the status line of each status from 100 to 599.
var statusLines = func() (lines [600]string) {
	for status := 100; status < len(lines); status++ {
		lines[status] = fmt.Sprintf("HTTP/1.1 %d %s\r\n", status, http.StatusText(status))
	}
	return lines
}()

// appendFields appends fields, except hop-by-hop and invalid ones. A handler's mistake
// must not split a message.
func appendFields(out []byte, fields *exchange.Fields) (_ []byte, hasDate bool) {
	list := fields.All()
	for i := range list {
		field := &list[i]
		if codec.IsHopByHop(field.ID) {
			continue
		}
		line := len(out)
		out = append(out, field.Name...)
		out = append(out, ": "...)
		out = append(out, field.Value...)
		if !field.Valid && (!codec.HasValidName(field) || codec.SkipText(out, line+len(field.Name)) < len(out)) {
			out = out[:line]
			continue
		}
		hasDate = hasDate || field.ID == exchange.FieldDate
		out = append(out, "\r\n"...)
	}
	return out, hasDate
}

// appendSection appends fields, which may be nil, and the empty line that ends them.
func appendSection(out []byte, fields *exchange.Fields) []byte {
	if fields != nil {
		out, _ = appendFields(out, fields)
	}
	return append(out, "\r\n"...)
}

// appendLine appends a line that consists of prefix and value.
func appendLine(out []byte, prefix, value string) []byte {
	return append(append(append(out, prefix...), value...), "\r\n"...)
}

func appendContentLength(out []byte, length int64) []byte {
	return append(strconv.AppendInt(append(out, "Content-Length: "...), length, 10), "\r\n"...)
}

// appendRequest writes a request head.
func appendRequest(out []byte, req *exchange.Request, address string, kind bodyKind, length int64) []byte {
	out = append(out, req.Method...)
	out = append(out, ' ')
	out = append(out, req.Path...)
	if req.HasQuery {
		out = append(out, '?')
		out = append(out, req.Query...)
	}
	out = appendLine(out, " HTTP/1.1\r\nHost: ", cmp.Or(req.Authority, address))
	out, _ = appendFields(out, &req.Header)
	switch kind {
	case bodyLength:
		out = appendContentLength(out, length)
	case bodyChunked:
		out = append(out, "Transfer-Encoding: chunked\r\n"...)
	default:
		if req.Method == http.MethodPost || req.Method == http.MethodPut || req.Method == http.MethodPatch {
			out = append(out, "Content-Length: 0\r\n"...)
		}
	}
	switch {
	case req.Upgrade != "":
		out = appendLine(out, "Connection: Upgrade\r\nUpgrade: ", req.Upgrade)
	case req.TETrailers:
		out = append(out, "Connection: TE\r\nTE: trailers\r\n"...)
	}
	return append(out, "\r\n"...)
}

func appendLastChunk(out []byte, trailer *exchange.Fields) []byte {
	return appendSection(append(out, "0\r\n"...), trailer)
}

// chunkOverhead is the maximum size of a chunk's framing plus a last chunk without trailers.
const chunkOverhead = 16 + len("\r\n\r\n0\r\n\r\n")

// appendPiece writes a piece of a body, as a chunk if the body is chunked.
func appendPiece(out []byte, kind bodyKind, piece []byte) []byte {
	if kind != bodyChunked {
		return append(out, piece...)
	}
	if len(piece) == 0 {
		return out // an empty chunk would end the body
	}
	out = strconv.AppendInt(out, int64(len(piece)), 16)
	out = append(out, "\r\n"...)
	out = append(out, piece...)
	return append(out, "\r\n"...)
}

// writePiece writes out and then a piece of a body, without copying the piece.
func (s *sock) writePiece(out []byte, kind bodyKind, piece []byte, idle time.Duration) error {
	chunk := kind == bodyChunked && len(piece) > 0 // an empty chunk would end the body
	if chunk {
		out = append(strconv.AppendInt(out, int64(len(piece)), 16), "\r\n"...)
	}
	_, err := s.write(out, idle)
	if err == nil {
		_, err = s.write(piece, idle)
	}
	if err == nil && chunk {
		_, err = s.write(append(out[:0], "\r\n"...), idle)
	}
	return err
}

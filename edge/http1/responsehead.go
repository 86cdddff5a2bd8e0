package http1

import (
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// parseResponse is like parseRequest, for a response head.
func parseResponse(b []byte, resp *exchange.Response, h *head, limits headLimits) (n int, proto exchange.Proto, reason codec.Reason) {
	const prefix = "HTTP/1.1 200"
	if len(b) < len(prefix)+1 {
		return needMore, 0, partialStatus(b)
	}
	switch string(b[:9]) {
	case "HTTP/1.1 ":
		proto = exchange.HTTP11
	case "HTTP/1.0 ":
		proto = exchange.HTTP10
	default:
		return needMore, 0, codec.ReasonStatusLine
	}
	status, ok := codec.ParseDecimal(exchange.View(b[9:12]))
	if !ok || status < 100 || status > 599 {
		return needMore, 0, codec.ReasonStatusLine
	}
	resp.Status = int(status)
	// RFC 9112 requires a space even before an empty reason. Many servers omit it, which is unambiguous.
	i := len(prefix)
	if b[i] != ' ' && b[i] != '\r' {
		return needMore, 0, codec.ReasonStatusLine
	}
	i = codec.SkipText(b, i)
	if !isLineEnd(b, i) {
		return needMore, proto, badLineEnd(b, i)
	}
	i, reason = parseFields(b, i+2, &resp.Header, h, limits.fields)
	if i == needMore || reason != codec.ReasonNone {
		return needMore, proto, reason
	}
	if reason = h.checkFraming(proto); reason != codec.ReasonNone {
		return needMore, proto, reason
	}
	h.dropNamed(&resp.Header)
	return i, proto, codec.ReasonNone
}

func partialStatus(b []byte) codec.Reason {
	for i, c := range b {
		if i < 9 && c != "HTTP/1.1 "[i] && (i != 7 || c != '0') {
			return codec.ReasonStatusLine
		}
	}
	return codec.ReasonNone
}

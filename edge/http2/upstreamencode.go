package http2

import (
	"cmp"
	"net/http"

	"github.com/grayfed/grayfed/edge/exchange"
)

// appendRequest encodes a request's header section: RFC 9113, section 8.3.1.
func appendRequest(out []byte, req *exchange.Request, t *Transport) []byte {
	switch {
	case req.Upgrade != "":
		out = appendNamed(out, indexMethodGET, http.MethodConnect)
		out = appendField(out, ":protocol", req.Upgrade)
	case req.Method == http.MethodGet:
		out = appendIndexed(out, indexMethodGET)
	case req.Method == http.MethodPost:
		out = appendIndexed(out, indexMethodPOST)
	default:
		out = appendNamed(out, indexMethodGET, req.Method)
	}
	scheme := byte(indexSchemeHTTP)
	if t.options.TLS != nil {
		scheme = indexSchemeHTTPS
	}
	out = appendIndexed(out, scheme)
	out = appendNamed(out, indexAuthority, cmp.Or(req.Authority, t.options.Address))
	switch {
	case req.HasQuery:
		out = appendInt(out, 0, 4, indexPath)
		out = appendInt(out, 0, 7, uint64(len(req.Path)+1+len(req.Query)))
		out = append(append(append(out, req.Path...), '?'), req.Query...)
	case req.Path == "/":
		out = appendIndexed(out, indexPath)
	default:
		out = appendNamed(out, indexPath, req.Path)
	}
	out = appendRequestFields(out, req)
	if req.Body != nil && req.ContentLength > 0 {
		out = appendContentLength(out, req.ContentLength)
	} else if req.ContentLength == 0 && req.Upgrade == "" &&
		(req.Method == http.MethodPost || req.Method == http.MethodPut || req.Method == http.MethodPatch) {
		out = appendContentLength(out, 0)
	}
	if req.TETrailers {
		out = appendField(out, "te", "trailers")
	}
	if req.Trailer != "" {
		out = appendField(out, "trailer", req.Trailer)
	}
	return out
}

// appendRequestFields encodes the request's header fields. For an extended
// CONNECT it leaves out Sec-WebSocket-Key, which only WebSocket over HTTP/1
// has.
func appendRequestFields(out []byte, req *exchange.Request) []byte {
	if req.Upgrade == "" {
		out, _ = appendFields(out, &req.Header)
		return out
	}
	var fields exchange.Fields
	for _, field := range req.Header.All() {
		if !exchange.EqualFold(field.Name, webSocketKey) {
			fields.Append(field)
		}
	}
	out, _ = appendFields(out, &fields)
	return out
}

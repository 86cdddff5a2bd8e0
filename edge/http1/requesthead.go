package http1

import (
	"net/http"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// headLimits bound a message head.
type headLimits struct {
	bytes  int // the whole head
	target int // the request target
	fields int // number of fields
}

// parseRequest parses a request head at the start of b. It fills req with views into b,
// and h with the framing. It returns the head's length or needMore. req.Header and h must
// be empty.
func parseRequest(b []byte, req *exchange.Request, h *head, limits headLimits) (int, codec.Reason) {
	i := codec.Skip(b, 0, codec.ClassToken)
	if i == len(b) {
		return needMore, codec.ReasonNone
	}
	if b[i] != ' ' || i == 0 {
		return needMore, badMethod(b[i])
	}
	req.Method = exchange.View(b[:i])
	if req.Method == http.MethodConnect {
		return needMore, codec.ReasonConnect
	}
	i++
	i, reason := parseTarget(b, i, req, limits.target)
	if i == needMore {
		return needMore, reason
	}
	const version = "HTTP/1.1\r\n"
	if len(b)-i < len(version) {
		return needMore, partialVersion(b[i:])
	}
	switch string(b[i : i+len(version)]) {
	case version:
		req.Proto = exchange.HTTP11
	case "HTTP/1.0\r\n":
		req.Proto = exchange.HTTP10
	default:
		return needMore, badVersion(b[i:])
	}
	i, reason = parseFields(b, i+len(version), &req.Header, h, limits.fields)
	if i == needMore {
		return needMore, reason
	}
	return i, finishRequest(req, h)
}

func badMethod(c byte) codec.Reason {
	switch c {
	case '\n':
		return codec.ReasonBareLF
	case '\r', ' ', '\t':
		return codec.ReasonRequestLine
	default:
		return codec.ReasonMethod
	}
}

// parseTarget reads the request target and the space after it.
func parseTarget(b []byte, i int, req *exchange.Request, limit int) (int, codec.Reason) {
	start := i
	req.Authority = ""
	req.Path, req.Query, req.HasQuery = "", "", false
	if i == len(b) {
		return needMore, codec.ReasonNone
	}
	switch b[i] {
	case '/':
	case '*':
		if i+1 == len(b) {
			return needMore, codec.ReasonNone
		}
		if req.Method != http.MethodOptions || b[i+1] != ' ' {
			return needMore, codec.ReasonTarget
		}
		req.Path = "*"
		return i + 2, codec.ReasonNone
	default:
		var reason codec.Reason
		if i, reason = parseScheme(b, i, req, start+limit); i == needMore {
			return needMore, reason
		}
	}
	i += codec.ParsePath(exchange.View(b[i:]), req)
	if i < len(b) && b[i] == '%' {
		if len(b)-i < 3 {
			return needMore, checkTargetLength(i-start, limit)
		}
		return needMore, codec.ReasonTarget
	}
	if i-start > limit {
		return needMore, codec.ReasonTargetTooLong
	}
	if i == len(b) {
		return needMore, codec.ReasonNone
	}
	if b[i] != ' ' {
		return needMore, badTarget(b[i])
	}
	if req.Path == "" { // absolute form only: RFC 9112, section 3.2.4
		req.Path = "/"
		if req.Method == http.MethodOptions && !req.HasQuery {
			req.Path = "*"
		}
	}
	return i + 1, codec.ReasonNone
}

// parseScheme reads "http://authority" of an absolute-form target.
func parseScheme(b []byte, i int, req *exchange.Request, limit int) (int, codec.Reason) {
	start := i
	for i < len(b) && b[i] != ':' {
		if !codec.Is(b[i], codec.ClassHost) || i-start > len("https") {
			return needMore, badTarget(b[i])
		}
		i++
	}
	scheme := exchange.View(b[start:i])
	if len(b)-i < len("://") {
		return needMore, codec.ReasonNone
	}
	if !exchange.EqualFold(scheme, "http") && !exchange.EqualFold(scheme, "https") || string(b[i:i+3]) != "://" {
		return needMore, codec.ReasonTarget
	}
	i += 3
	authority := i
	for i < len(b) && (codec.Is(b[i], codec.ClassHost|codec.ClassIPv6) || b[i] == '[' || b[i] == ']') {
		i++
	}
	if i == len(b) {
		return needMore, checkTargetLength(i, limit)
	}
	if c := b[i]; c != '/' && c != '?' && c != ' ' {
		return needMore, badTarget(c)
	}
	req.Authority = exchange.View(b[authority:i])
	if !codec.ValidAuthority(req.Authority) {
		return needMore, codec.ReasonTarget
	}
	return i, codec.ReasonNone
}

func checkTargetLength(n, limit int) codec.Reason {
	if n > limit {
		return codec.ReasonTargetTooLong
	}
	return codec.ReasonNone
}

func badTarget(c byte) codec.Reason {
	switch c {
	case '\n':
		return codec.ReasonBareLF
	case '\r':
		return codec.ReasonRequestLine
	default:
		return codec.ReasonTarget
	}
}

// partialVersion rejects an incomplete version as soon as it cannot become valid.
func partialVersion(b []byte) codec.Reason {
	for i, c := range b {
		if c == "HTTP/1.1\r\n"[i] || (i == 7 && c == '0') {
			continue
		}
		return badVersion(b)
	}
	return codec.ReasonNone
}

func badVersion(b []byte) codec.Reason {
	for i, c := range b {
		if c == '\n' && (i == 0 || b[i-1] != '\r') {
			return codec.ReasonBareLF
		}
	}
	return codec.ReasonVersion
}

// finishRequest validates the complete head and fills in the rest of req.
func finishRequest(req *exchange.Request, h *head) codec.Reason {
	if reason := h.checkFraming(req.Proto); reason != codec.ReasonNone {
		return reason
	}
	if h.Hosts > 1 || (h.Hosts == 0 && req.Proto == exchange.HTTP11) || (h.Hosts == 1 && !codec.ValidAuthority(h.Host)) {
		return codec.ReasonHost
	}
	if req.Authority == "" { // an absolute target overrides Host: RFC 9112, section 3.2.2
		req.Authority = h.Host
	}
	req.ContentLength, req.TETrailers, req.Trailer = h.Length, h.teTrailers, ""
	if h.codings > 0 {
		req.ContentLength, req.Trailer = -1, h.Trailer
	}
	hasBody := req.ContentLength != 0
	req.ExpectContinue = false
	if req.Proto == exchange.HTTP11 { // RFC 9110, section 10.1.1: ignored in HTTP/1.0
		if h.BadExpect {
			return codec.ReasonExpect
		}
		req.ExpectContinue = h.Expects && hasBody
	}
	req.Upgrade = ""
	if req.Proto == exchange.HTTP11 && !hasBody {
		req.Upgrade = h.upgradeProtocol()
	}
	h.dropNamed(&req.Header)
	return codec.ReasonNone
}

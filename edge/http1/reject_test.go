package http1

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

const get = "GET / HTTP/1.1\r\nHost: a.test\r\n"

// refusals are requests that must not reach an endpoint, with what the client
// is told.
var refusals = []struct {
	name    string
	request string
	status  int
	reason  codec.Reason
}{
	{"garbage", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400, codec.ReasonMethod},
	{"leading space", " GET / HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonRequestLine},
	{"leading empty line", "\r\nGET / HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonRequestLine},
	{"method with a colon", "GE:T / HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonMethod},
	{"two spaces", "GET  / HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"tab for a space", "GET\t/ HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonRequestLine},
	{"no version", "GET /\r\nHost: a.test\r\n\r\n", 400, codec.ReasonRequestLine},
	{"version 1.2", "GET / HTTP/1.2\r\nHost: a.test\r\n\r\n", 400, codec.ReasonVersion},
	{"version 2.0", "GET / HTTP/2.0\r\nHost: a.test\r\n\r\n", 400, codec.ReasonVersion},
	{"version in lower case", "GET / http/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonVersion},
	{"version with a space behind", "GET / HTTP/1.1 \r\nHost: a.test\r\n\r\n", 400, codec.ReasonVersion},
	{"bare LF after the request line", "GET / HTTP/1.1\nHost: a.test\r\n\r\n", 400, codec.ReasonBareLF},
	{"bare LF after a field", "GET / HTTP/1.1\r\nHost: a.test\nA: b\r\n\r\n", 400, codec.ReasonBareLF},
	{"bare LF to end the head", "GET / HTTP/1.1\r\nHost: a.test\r\n\n", 400, codec.ReasonBareLF},
	{"bare CR in a value", get + "A: b\rc\r\n\r\n", 400, codec.ReasonBareCR},
	{"bare CR to end the head", get + "\rA: b\r\n\r\n", 400, codec.ReasonBareCR},
	{"obs-fold", get + "A: b\r\n c\r\n\r\n", 400, codec.ReasonFolded},
	{"obs-fold with a tab", get + "A: b\r\n\tc\r\n\r\n", 400, codec.ReasonFolded},
	{"space before the first field", "GET / HTTP/1.1\r\n Host: a.test\r\n\r\n", 400, codec.ReasonFolded},
	{"space before the colon", get + "A : b\r\n\r\n", 400, codec.ReasonFieldName},
	{"tab before the colon", get + "A\t: b\r\n\r\n", 400, codec.ReasonFieldName},
	{"no colon", get + "A\r\n\r\n", 400, codec.ReasonFieldName},
	{"empty name", get + ": b\r\n\r\n", 400, codec.ReasonFieldName},
	{"name with a bracket", get + "A[]: b\r\n\r\n", 400, codec.ReasonFieldName},
	{"name beyond ASCII", get + "\xc3\x84: b\r\n\r\n", 400, codec.ReasonFieldName},
	{"NUL in a value", get + "A: b\x00c\r\n\r\n", 400, codec.ReasonFieldValue},
	{"DEL in a value", get + "A: b\x7fc\r\n\r\n", 400, codec.ReasonFieldValue},
	{"escape far into a value", get + "A: " + strings.Repeat("b", 29) + "\x1bc\r\n\r\n", 400, codec.ReasonFieldValue},
	{"control character behind a tab", get + "A: b\t\x01" + strings.Repeat("c", 9) + "\r\n\r\n", 400, codec.ReasonFieldValue},

	{"no Host", "GET / HTTP/1.1\r\n\r\n", 400, codec.ReasonHost},
	{"two Hosts", get + "Host: a.test\r\n\r\n", 400, codec.ReasonHost},
	{"empty Host", "GET / HTTP/1.1\r\nHost:\r\n\r\n", 400, codec.ReasonHost},
	{"Host with a path", "GET / HTTP/1.1\r\nHost: a.test/b\r\n\r\n", 400, codec.ReasonHost},
	{"Host with user information", "GET / HTTP/1.1\r\nHost: u@a.test\r\n\r\n", 400, codec.ReasonHost},
	{"Host with a list", "GET / HTTP/1.1\r\nHost: a.test, b.test\r\n\r\n", 400, codec.ReasonHost},
	{"Host with a port out of range", "GET / HTTP/1.1\r\nHost: a.test:65536\r\n\r\n", 400, codec.ReasonHost},
	{"Host with a port of letters", "GET / HTTP/1.1\r\nHost: a.test:http\r\n\r\n", 400, codec.ReasonHost},
	{"Host with an empty port", "GET / HTTP/1.1\r\nHost: a.test:\r\n\r\n", 400, codec.ReasonHost},
	{"Host with an open bracket", "GET / HTTP/1.1\r\nHost: [::1\r\n\r\n", 400, codec.ReasonHost},
	{"Host missing beside an absolute target", "GET http://a.test/ HTTP/1.1\r\n\r\n", 400, codec.ReasonHost},

	{"relative target", "GET a HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"authority as target", "GET a.test:80 HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"asterisk without OPTIONS", "GET * HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"asterisk and more", "OPTIONS *a HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"foreign scheme", "GET ftp://a.test/ HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"user information in the target", "GET http://u:p@a.test/ HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"no host in the target", "GET http:///x HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"fragment", "GET /a#b HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"fragment in the query", "GET /a?b#c HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"backslash", "GET /a\\b HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"bad escape", "GET /%zz HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"half an escape", "GET /%a HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"DEL in the target", "GET /a\x7f HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"control character in the target", "GET /a\x01 HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"control character in the query", "GET /a?\x7f HTTP/1.1\r\nHost: a.test\r\n\r\n", 400, codec.ReasonTarget},
	{"CONNECT", "CONNECT a.test:443 HTTP/1.1\r\nHost: a.test\r\n\r\n", 405, codec.ReasonConnect},
	{"HTTP/2 preface", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400, codec.ReasonTarget},

	{"TE with CL", get + "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n", 400, codec.ReasonLengthAndEncoding},
	{"CL with TE", get + "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400, codec.ReasonLengthAndEncoding},
	{"two CLs", get + "Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"two equal CLs", get + "Content-Length: 5\r\nContent-Length: 5\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"CL list", get + "Content-Length: 5, 5\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"CL with a sign", get + "Content-Length: +5\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"negative CL", get + "Content-Length: -5\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"hexadecimal CL", get + "Content-Length: 0x5\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"empty CL", get + "Content-Length:\r\n\r\n", 400, codec.ReasonContentLength},
	{"CL of 2^63", get + "Content-Length: 9223372036854775808\r\n\r\n", 400, codec.ReasonContentLength},
	{"CL of 2^64+5", get + "Content-Length: 18446744073709551621\r\n\r\nhello", 400, codec.ReasonContentLength},
	{"unknown coding", get + "Transfer-Encoding: gzip\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"coding list", get + "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"chunked twice", get + "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"identity", get + "Transfer-Encoding: identity\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"quoted chunked", get + "Transfer-Encoding: \"chunked\"\r\n\r\n0\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"chunked with a parameter", get + "Transfer-Encoding: chunked;a=b\r\n\r\n0\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"empty coding", get + "Transfer-Encoding:\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"chunked in HTTP/1.0", "GET / HTTP/1.0\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400, codec.ReasonTransferEncoding},
	{"Connection with a space within", get + "Connection: a b\r\n\r\n", 400, codec.ReasonConnection},
	{"unknown expectation", get + "Expect: 200-ok\r\nContent-Length: 1\r\n\r\na", 417, codec.ReasonExpect},

	{"chunk size of letters", chunked("xyz\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk size with a sign", chunked("+5\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk size with 0x", chunked("0x5\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"empty chunk size", chunked("\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"space before a chunk size", chunked(" 5\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"space after a chunk size", chunked("5 \r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk size of 2^64+5", chunked("10000000000000005\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk size of 2^63", chunked("8000000000000000\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk size with a bare LF", chunked("5\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk extension with a bare LF", chunked("5;a\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk extension with a bare CR", chunked("5;a\rb\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk extension without end", chunked("5;" + strings.Repeat("a", 300) + "\r\nhello\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk data too long", chunked("5\r\nhello!\r\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"chunk data with a bare LF behind", chunked("5\r\nhello\n0\r\n\r\n"), 400, codec.ReasonChunk},
	{"bare LF after the last chunk", chunked("0\n\r\n"), 400, codec.ReasonChunk},
	{"folded trailer", chunked("0\r\nA: b\r\n c\r\n\r\n"), 400, codec.ReasonFolded},
	{"trailer without a name", chunked("0\r\n: b\r\n\r\n"), 400, codec.ReasonFieldName},
	{"trailer with a bare LF", chunked("0\r\nA: b\n\r\n"), 400, codec.ReasonBareLF},
	{"too many trailers", chunked("0\r\n" + strings.Repeat("A: b\r\n", maxTrailerFields+1) + "\r\n"), 400, codec.ReasonTrailer},

	{"long target", "GET /" + strings.Repeat("a", 9000) + " HTTP/1.1\r\nHost: a.test\r\n\r\n", 414, codec.ReasonTargetTooLong},
	{"endless target", "GET /" + strings.Repeat("a", 40000), 414, codec.ReasonTargetTooLong},
	{"large field", get + "A: " + strings.Repeat("b", 40000) + "\r\n\r\n", 431, codec.ReasonFieldsTooLarge},
	{"large field name", get + strings.Repeat("b", 40000), 431, codec.ReasonFieldsTooLarge},
	{"many fields", get + strings.Repeat("A: b\r\n", 100) + "\r\n", 431, codec.ReasonTooManyFields},
}

func chunked(body string) string {
	return "POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n" + body
}

// TestRefusedRequestsReachNobody sends each bad request behind a good one:
// the good one is answered, the bad one too, the connection ends, and the
// endpoint has seen the good one only.
func TestRefusedRequestsReachNobody(t *testing.T) {
	origin := newOrigin(t, answering(plainOK))
	rig, transport := newProxyRig(t, origin.address, nil)
	for _, refusal := range refusals {
		for _, whole := range []bool{true, false} {
			before := rig.server.Rejected[refusal.reason].Load()
			seen := origin.bytes.Load()
			c := rig.dial()
			const first = "GET /first HTTP/1.1\r\nHost: a.test\r\n\r\n"
			if whole {
				c.send(first + refusal.request)
			} else {
				c.send(first)
			}
			if response := c.receive(http.MethodGet); response.status != 200 || response.body != "ok" {
				t.Fatalf("%s: first response %+v", refusal.name, response)
			}
			forwarded := origin.bytes.Load()
			if forwarded-seen != int64(len(first)) {
				t.Errorf("%s: the endpoint received %d bytes of the first request", refusal.name, forwarded-seen)
			}
			if !whole {
				c.send(refusal.request)
			}
			response := c.receive(http.MethodGet)
			if response.status != refusal.status {
				t.Errorf("%s: status %d, want %d", refusal.name, response.status, refusal.status)
			}
			var problem struct {
				Status int
				Title  string
				Detail string
			}
			if err := json.Unmarshal([]byte(response.body), &problem); err != nil || problem.Status != refusal.status ||
				problem.Title != http.StatusText(refusal.status) || problem.Detail == "" {
				t.Errorf("%s: problem document %q: %v", refusal.name, response.body, err)
			}
			if !response.closes {
				t.Errorf("%s: the response does not say that the connection ends", refusal.name)
			}
			if n, err := io.Copy(io.Discard, c.r); n != 0 || err != nil {
				t.Errorf("%s: %d bytes after the refusal, %v", refusal.name, n, err)
			}
			_ = c.Close()
			if got := rig.server.Rejected[refusal.reason].Load() - before; got != 1 {
				t.Errorf("%s: counted %d times as %s: %v", refusal.name, got, refusal.reason, rig.server.Stats().Rejected)
			}
			if origin.bytes.Load() != forwarded {
				t.Errorf("%s: the endpoint received %q", refusal.name, origin.all()[forwarded:])
			}
		}
	}
	if stats := transport.Stats(); stats.Open != 1 || origin.conns.Load() != 1 {
		t.Errorf("refusals cost connections: %+v, %d", stats, origin.conns.Load())
	}
}

// TestRefusalsByteByByte sends bad heads in single bytes: the verdict must not
// depend on where reads end.
func TestRefusalsByteByByte(t *testing.T) {
	rig := newRig(t, codec.ServerOptions{Handler: &proxy{}})
	for _, refusal := range refusals {
		if len(refusal.request) > 200 || strings.Contains(refusal.request, "chunked\r\n\r\n") && refusal.reason != codec.ReasonLengthAndEncoding {
			continue
		}
		c := rig.dial()
		for i := range len(refusal.request) {
			if _, err := c.Write([]byte{refusal.request[i]}); err != nil {
				break // refused before its end
			}
		}
		if response := c.receive(http.MethodGet); response.status != refusal.status {
			t.Errorf("%s: status %d, want %d", refusal.name, response.status, refusal.status)
		}
		_ = c.Close()
	}
}

// TestRefusalOfHead: what answers HEAD has no body, a refusal included.
func TestRefusalOfHead(t *testing.T) {
	rig := newRig(t, codec.ServerOptions{Handler: handlerFunc(echo)})
	for request, bodyless := range map[string]bool{
		"HEAD / HTTP/1.1\r\n\r\n": true,
		"GET / HTTP/1.1\r\n\r\n":  false,
		"@":                       false, // no method, and not that of the request before
	} {
		c := rig.dial()
		c.send("HEAD / HTTP/1.1\r\nHost: a.test\r\n\r\n")
		c.receive(http.MethodHead)
		c.send(request)
		if response := c.receive(http.MethodHead); response.status != 400 || response.length <= 0 {
			t.Errorf("%q: %+v", request, response)
		}
		if rest := c.ended(); (rest == "") != bodyless {
			t.Errorf("%q: %q behind the head", request, rest)
		}
	}
}

// TestSlowReaderGetsTheRefusal: a client that reads late still gets all of the
// response to an upload that is not wanted.
func TestSlowReaderGetsTheRefusal(t *testing.T) {
	t.Parallel()
	const size = 150 << 10
	rig := newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) {
		body := new(exchange.BytesBody)
		body.Set(make([]byte, size))
		x.Response.Status, x.Response.Body, x.Response.ContentLength = 403, body, size
	})})
	c := rig.dial()
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(32 << 10)
	c.send("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1000000000\r\n\r\n")
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		for {
			if _, err := c.Write(make([]byte, 1<<10)); err != nil {
				return
			}
			time.Sleep(time.Millisecond)
		}
	})
	time.Sleep(socket.LingerTimeout + time.Second) // the client reads that late
	if got, err := c.tryReceive(http.MethodPost); len(got.body) != size {
		t.Errorf("got %d of %d bytes: %v", len(got.body), size, err)
	}
	_ = c.Close()
}

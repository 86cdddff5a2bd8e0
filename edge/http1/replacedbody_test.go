package http1

import (
	"errors"
	"fmt"
	"testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

const requestInBody = "GET /smuggled HTTP/1.1\r\nHost: a.test\r\n\r\n"

// TestReplacedRequestBody: a handler that adds or removes a request's body does not change
// where the next request begins.
func TestReplacedRequestBody(t *testing.T) {
	for name, tc := range map[string]struct {
		sent        string
		replacement exchange.Body
	}{
		"removed": {requestInBody, nil},
		"added":   {"", new(exchange.BytesBody)},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) {
				x.Request.Body = tc.replacement
				respondWith(x, 200, x.Request.Path)
			})}).dial()
			for _, path := range []string{"/first", "/second"} {
				c.send(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: a.test\r\nContent-Length: %d\r\n\r\n%s", path, len(tc.sent), tc.sent))
				if got := c.receive("POST").body; got != path {
					t.Fatalf("got the response to %s, want %s", got, path)
				}
			}
		})
	}
}

// TestBufferedBodyExceedsLength: the endpoint would read the excess as another request.
func TestBufferedBodyExceedsLength(t *testing.T) {
	r := newRig(t, codec.ServerOptions{Handler: handlerFunc(echo)})
	body := new(exchange.BytesBody)
	body.Set([]byte("a" + requestInBody))
	x := &exchange.Exchange{Request: exchange.Request{Method: "POST", Path: "/", Body: body, ContentLength: 1}}
	defer x.Release()
	if err := newTestTransport(t, r.engine, r.address, nil).RoundTrip(x); !errors.Is(err, codec.ErrBodyLength) {
		t.Errorf("got %v, want %v", err, codec.ErrBodyLength)
	}
}

package exchange_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// pieceList is a body that returns its pieces without waiting.
type pieceList struct {
	exchange.BytesBody
	pieces []string
}

func (b *pieceList) Buffered() ([]byte, bool) { return nil, false }

func (b *pieceList) Next() ([]byte, error) {
	if len(b.pieces) == 0 {
		return nil, io.EOF
	}
	piece := b.pieces[0]
	b.pieces = b.pieces[1:]
	return []byte(piece), nil
}

// readAll returns the bytes of a body, followed by the text of its error, if any.
func readAll(body exchange.Body) string {
	var all strings.Builder
	for {
		piece, err := body.Next()
		if errors.Is(err, io.EOF) {
			return all.String()
		}
		if err != nil {
			return all.String() + err.Error()
		}
		all.Write(piece)
	}
}

// handler calls serve, and signals done.
type handler struct {
	serve func(*exchange.Exchange)
	done  chan struct{}
}

func (h handler) Serve(x *exchange.Exchange)     { h.serve(x) }
func (h handler) Done(*exchange.Exchange, error) { h.done <- struct{}{} }

// eachCodec runs test for both protocols. roundTrip sends a request to a server that calls
// serve, and returns once that server has written its response.
func eachCodec(t *testing.T, serve func(*exchange.Exchange), test func(t *testing.T, roundTrip func(*exchange.Exchange))) {
	for protocol, name := range []string{"http1", "http2"} {
		t.Run(name, func(t *testing.T) {
			s := &site{t: t, engine: codec.NewEngine()}
			ctx, stop := context.WithCancel(context.Background())
			var running sync.WaitGroup
			running.Go(func() { _ = s.engine.Run(ctx) })
			t.Cleanup(func() { stop(); running.Wait() })
			h := handler{serve, make(chan struct{}, 1)}
			transport := s.connect(protocol, s.listen(protocol, h, 0))
			test(t, func(x *exchange.Exchange) {
				t.Cleanup(x.Release)
				x.Timeouts.Connect = time.Minute
				if err := transport.RoundTrip(x); err != nil {
					t.Fatal(err)
				}
				if x.Response.Status >= 400 {
					t.Fatalf("status %d", x.Response.Status)
				}
				<-h.done
			})
		})
	}
}

// TestEmptyPieces: an empty piece does not end a body, in either direction. The longer
// padding leaves no room for a chunk in the buffer that holds an HTTP/1 response head.
func TestEmptyPieces(t *testing.T) {
	eachCodec(t, func(x *exchange.Exchange) {
		padding, _ := x.Request.Header.GetName("Padding")
		x.Response.Header.Add("Padding", padding)
		x.Response.Status, x.Response.ContentLength = 200, x.Request.ContentLength
		first, rest, _ := strings.Cut(readAll(x.Request.Body), "b")
		x.Response.Body = &pieceList{pieces: []string{"", first, "", "", "b" + rest, ""}}
	}, func(t *testing.T, roundTrip func(*exchange.Exchange)) {
		for _, padding := range []int{1, codec.LargeBufferSize - 100} {
			for _, length := range []int64{-1, 3} {
				body := &pieceList{pieces: []string{"", "a", "", "", "bc", ""}}
				x := &exchange.Exchange{Request: exchange.Request{Method: "POST", Path: "/", Body: body, ContentLength: length}}
				x.Request.Header.Add("Padding", strings.Repeat("p", padding))
				roundTrip(x)
				if got := readAll(x.Response.Body); got != "abc" {
					t.Errorf("padding %d, length %d: got %q, want abc", padding, length, got)
				}
			}
		}
	})
}

// TestEmptyPiecesOfBodylessResponse: the body is still pulled to its end, so that closing
// it does not cancel the endpoint's work.
func TestEmptyPiecesOfBodylessResponse(t *testing.T) {
	var body *pieceList
	eachCodec(t, func(x *exchange.Exchange) {
		body = &pieceList{pieces: []string{"", "", ""}}
		x.Response.Status, x.Response.Body = 204, body
	}, func(t *testing.T, roundTrip func(*exchange.Exchange)) {
		roundTrip(&exchange.Exchange{Request: exchange.Request{Method: "GET", Path: "/"}})
		if len(body.pieces) > 0 {
			t.Errorf("%d pieces were not pulled", len(body.pieces))
		}
	})
}

package admin

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/listen"
)

// handler gives the codec's requests to a function that is written for net/http.
type handler struct {
	serve  func(*recorder, *http.Request)
	places *listen.Slots
	unsent *unsent
}

var _ exchange.Handler = handler{}

// Serve implements [exchange.Handler].
func (h handler) Serve(x *exchange.Exchange) {
	ctx, cancel := context.WithCancel(context.Background())
	x.State = cancel
	if x.Await(interrupter(cancel)) != nil {
		cancel()
	}
	r, err := newRequest(ctx, x)
	if err != nil {
		x.Response.Status, x.Response.CloseConnection = http.StatusBadRequest, true
		return
	}
	w := &recorder{header: make(http.Header), identify: func(owner string) bool { return h.places.Authenticate(x.Conn.ID, owner) }}
	// An idle connection keeps the stack that its last request needed. Handlers need a
	// large one, so they have a goroutine of their own.
	served := make(chan struct{})
	go func() {
		defer close(served)
		h.serve(w, r)
	}()
	<-served
	w.send(&x.Response)
	for _, slow := range h.unsent.enter(x.Conn.ID, w.size()) {
		h.places.Reset(slow)
	}
}

// Done implements [exchange.Handler].
func (h handler) Done(x *exchange.Exchange, _ error) {
	h.places.SetIdle(x.Conn.ID)
	h.unsent.leave(x.Conn.ID)
	_ = x.Await(nil) // it fails only with something to wait for
	if cancel, ok := x.State.(context.CancelFunc); ok {
		cancel()
	}
}

// interrupter ends the context of a request whose client has gone.
type interrupter context.CancelFunc

// Interrupt implements [exchange.Interrupter].
func (i interrupter) Interrupt() { i() }

// newRequest copies all text: handlers keep parts of it, and the codec's buffers are used
// again.
func newRequest(ctx context.Context, x *exchange.Exchange) (*http.Request, error) {
	from := &x.Request
	target := strings.Clone(from.Path)
	if from.HasQuery {
		target += "?" + from.Query
	}
	address, err := url.ParseRequestURI(target)
	if err != nil {
		return nil, err
	}
	r := &http.Request{
		Method: strings.Clone(from.Method), URL: address, Host: strings.Clone(from.Authority),
		Header: make(http.Header, from.Header.Len()), Body: http.NoBody, ContentLength: from.ContentLength,
		RemoteAddr: x.Conn.Remote.String(),
	}
	for _, field := range from.Header.All() {
		r.Header.Add(strings.Clone(field.Name), strings.Clone(field.Value))
	}
	if from.Body != nil {
		r.Body = &bodyReader{body: from.Body}
	}
	return r.WithContext(ctx), nil
}

// bodyReader reads a body that is pulled.
type bodyReader struct {
	body  exchange.Body
	piece []byte // of it, not read yet
}

// Read implements [io.Reader].
func (r *bodyReader) Read(p []byte) (n int, err error) {
	if len(r.piece) == 0 {
		if r.piece, err = r.body.Next(); err != nil {
			return 0, err
		}
	}
	n = copy(p, r.piece)
	r.piece = r.piece[n:]
	return n, nil
}

// Close implements [io.Closer]. The codec ends the body.
func (r *bodyReader) Close() error { return nil }

var _ io.ReadCloser = (*bodyReader)(nil)

// recorder is a response. It is complete before its first byte is sent, unless it is a
// stream.
type recorder struct {
	header http.Header
	status int // 0: nothing written
	body   bytes.Buffer
	stream exchange.Body // in place of body; nil: none
	// identify notes who the client has shown to be, and reports whether its connection
	// may stay open.
	identify func(owner string) bool
	keep     bool // the connection may stay open
}

var _ http.ResponseWriter = (*recorder)(nil)

// Header implements [http.ResponseWriter].
func (w *recorder) Header() http.Header { return w.header }

// WriteHeader implements [http.ResponseWriter]. The first status counts.
func (w *recorder) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
}

// Write implements [http.ResponseWriter].
func (w *recorder) Write(data []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(data)
}

// size returns how many bytes of memory the response takes until the client has read it. Streams of
// events are few.
func (w *recorder) size() int {
	if _, ok := w.stream.(*instanceList); ok {
		return listMemory
	}
	return w.body.Len()
}

// send gives the response to the codec.
func (w *recorder) send(to *exchange.Response) {
	to.Status = w.status
	for _, name := range slices.Sorted(maps.Keys(w.header)) {
		for _, value := range w.header[name] {
			to.Header.Add(name, value)
		}
	}
	to.CloseConnection = !w.keep
	if w.stream != nil {
		to.Body, to.ContentLength = w.stream, -1
		return
	}
	body := new(exchange.BytesBody)
	body.Set(w.body.Bytes())
	to.Body, to.ContentLength = body, int64(w.body.Len())
}

package admin

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/grayfed/grayfed/edge/exchange"
)

var _ exchange.Handler = (*listener)(nil)

// Serve implements [exchange.Handler].
func (l *listener) Serve(x *exchange.Exchange) {
	ctx, cancel := context.WithCancel(context.Background())
	x.State = cancel
	if x.Await(interrupter(cancel)) != nil {
		cancel()
	}
	converted, err := newHTTPRequest(ctx, x)
	if err != nil {
		x.Response.Status, x.Response.CloseConnection = http.StatusBadRequest, true
		return
	}
	r := &request{Request: converted, response: response{status: http.StatusOK, header: make(http.Header)}}
	r.claimSlot = func(owner string) bool { return l.slots.Authenticate(x.Conn.ID, owner) }
	// An idle connection keeps the stack that its last request needed. Handlers need a large one, so
	// they run on a goroutine of their own.
	var handler sync.WaitGroup
	handler.Go(func() { l.respond(r) })
	handler.Wait()
	r.response.send(&x.Response)
	if x.Response.Tunnel != nil {
		x.Timeouts.Idle = tunnelIdle
	}
	if size := r.response.size(); size > smallResponse {
		var evicted []uint64
		l.unsent.add(x.Conn.ID, size, func(conn uint64) { evicted = append(evicted, conn) })
		for _, conn := range evicted {
			l.slots.Reset(conn)
		}
	}
}

// Done implements [exchange.Handler].
func (l *listener) Done(x *exchange.Exchange, _ error) {
	l.slots.SetIdle(x.Conn.ID)
	l.unsent.remove(x.Conn.ID)
	_ = x.Await(nil) // it cannot fail with nil
	if cancel, ok := x.State.(context.CancelFunc); ok {
		cancel()
	}
}

// interrupter ends the context of a request whose client has gone.
type interrupter context.CancelFunc

// Interrupt implements [exchange.Interrupter].
func (i interrupter) Interrupt() { i() }

// newHTTPRequest copies all strings, because handlers keep them and the codec reuses its buffers.
func newHTTPRequest(ctx context.Context, x *exchange.Exchange) (*http.Request, error) {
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
	if from.Upgrade != "" { // the codec has removed these fields, and accepts them only in HTTP/1.1
		r.Header["Connection"], r.Header["Upgrade"] = []string{"Upgrade"}, []string{strings.Clone(from.Upgrade)}
		r.ProtoMajor, r.ProtoMinor = 1, 1
	}
	for _, field := range from.Header.All() {
		r.Header.Add(strings.Clone(field.Name), strings.Clone(field.Value))
	}
	if from.Body != nil {
		r.Body = &bodyReader{body: from.Body}
	}
	return r.WithContext(ctx), nil
}

// bodyReader adapts an exchange.Body to [io.ReadCloser].
type bodyReader struct {
	body  exchange.Body
	piece []byte // pulled from body, but not read yet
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

// stop fails a blocked read and all later ones.
func (r *bodyReader) stop() {
	if body, ok := r.body.(exchange.Stopper); ok {
		body.StopPulls(true)
	}
}

// response is buffered completely before it is sent, unless it has a stream.
type response struct {
	header    http.Header
	status    int
	body      bytes.Buffer
	stream    exchange.Body   // if set, it replaces body
	tunnel    exchange.Tunnel // see Hijack
	keepAlive bool            // the connection may stay open
}

var _ http.ResponseWriter = (*response)(nil)

// Header implements [http.ResponseWriter].
func (w *response) Header() http.Header { return w.header }

// WriteHeader implements [http.ResponseWriter].
func (w *response) WriteHeader(status int) { w.status = status }

// Write implements [http.ResponseWriter].
func (w *response) Write(data []byte) (int, error) { return w.body.Write(data) }

// size returns the bytes that the response holds until it is read. Event streams have their own
// limit.
func (w *response) size() int {
	if _, ok := w.stream.(*instanceList); ok {
		return listMemory
	}
	return w.body.Len()
}

// send gives the response to the codec.
func (w *response) send(to *exchange.Response) {
	to.Status = w.status
	if w.status == http.StatusSwitchingProtocols {
		to.Tunnel, to.Upgrade = w.tunnel, w.header.Get("Upgrade")
		w.header.Del("Upgrade") // the codec writes both
		w.header.Del("Connection")
	}
	for _, name := range slices.Sorted(maps.Keys(w.header)) {
		for _, value := range w.header[name] {
			to.Header.Add(name, value)
		}
	}
	to.CloseConnection = !w.keepAlive
	if w.stream != nil {
		to.Body, to.ContentLength = w.stream, -1
		return
	}
	body := new(exchange.BytesBody)
	body.Set(w.body.Bytes())
	to.Body, to.ContentLength = body, int64(w.body.Len())
}

// Package wire carries many TCP connections over one: from an edge to a laptop, or to another edge.
//
// Each connection is an HTTP/2 stream, so it has its own flow control. Only the [Dialer] opens
// streams, and it names no address: the side that runs [Serve] decides alone where they lead.
package wire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"
)

const (
	// MaxStreams limits the connections that one tunnel carries at once. Further ones wait.
	MaxStreams = 256
	// streamWindow is how many bytes of one connection can be in transit. On a slow link, a
	// download delays other requests by the time that these bytes take.
	streamWindow = 128 << 10
	// maxHeader limits the header of a stream, which carries nothing but a status.
	maxHeader = 4 << 10
)

// ErrRefused means that the other side could not connect to the program.
var ErrRefused = errors.New("the program accepts no connections")

func http2Only() (*http.Protocols, *http.HTTP2Config) {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true) // the connection below has TLS
	return protocols, &http.HTTP2Config{
		MaxConcurrentStreams: MaxStreams, StrictMaxConcurrentRequests: true,
		MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: streamWindow,
		// Streams that nobody reads must leave room for the others.
		MaxReceiveBufferPerConnection: MaxStreams * streamWindow,
	}
}

// Dialer opens connections through a tunnel. It is safe for concurrent use.
type Dialer struct {
	client *http.ClientConn
	tunnel *tunnelConn
}

// NewDialer begins HTTP/2 on a tunnel, which it owns from now on.
func NewDialer(tunnel io.ReadWriteCloser) (*Dialer, error) {
	conn := newTunnelConn(tunnel)
	transport := &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableCompression: true, MaxResponseHeaderBytes: maxHeader,
	}
	transport.Protocols, transport.HTTP2 = http2Only()
	client, err := transport.NewClientConn(context.Background(), "http", "preview:80")
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("begin HTTP/2: %w", err)
	}
	return &Dialer{client, conn}, nil
}

// Done is closed when the tunnel has ended.
func (d *Dialer) Done() <-chan struct{} { return d.tunnel.closed }

// Close ends the tunnel and all its connections.
func (d *Dialer) Close() { _ = d.client.Close() }

// Dial returns a connection without waiting for the other side, which saves a round trip. If that
// side cannot connect, reads fail with [ErrRefused].
func (d *Dialer) Dial() net.Conn {
	ctx, cancel := context.WithCancelCause(context.Background())
	reads, received := net.Pipe()
	writes, sent := net.Pipe()
	go func() {
		d.carry(ctx, cancel, sent, received)
		_, _ = received.Close(), sent.Close()
	}()
	return &stream{Conn: reads, writes: writes, ctx: ctx, cancel: cancel}
}

// carry runs one stream, and calls end with io.EOF if the other side has closed its connection properly.
func (d *Dialer) carry(ctx context.Context, end context.CancelCauseFunc, sent io.ReadCloser, received io.Writer) {
	request := &http.Request{
		Method: http.MethodPost, URL: &url.URL{Scheme: "http", Host: "preview", Path: "/"}, Header: http.Header{}, Body: sent, ContentLength: -1,
	}
	response, err := d.client.RoundTrip(request.WithContext(ctx))
	if err != nil {
		end(fmt.Errorf("open a stream: %w", err))
		return
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		end(ErrRefused)
		return
	}
	_, err = io.Copy(received, response.Body)
	end(cmp.Or(err, io.EOF))
}

// stream is a connection through a tunnel. Each direction has a pipe, which provides deadlines.
type stream struct {
	net.Conn // the direction for reading
	writes   net.Conn
	ctx      context.Context // its cause is why the stream has ended
	cancel   context.CancelCauseFunc
}

// Read returns io.EOF only after a proper end, because that can mark the end of a response.
func (s *stream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if errors.Is(err, io.EOF) {
		err = context.Cause(s.ctx)
	}
	return n, err
}

func (s *stream) Write(p []byte) (int, error) { return s.writes.Write(p) }

func (s *stream) CloseWrite() error { return s.writes.Close() }

func (s *stream) Close() error {
	s.cancel(net.ErrClosed)
	return errors.Join(s.Conn.Close(), s.writes.Close())
}

func (s *stream) SetWriteDeadline(t time.Time) error { return s.writes.SetWriteDeadline(t) }

func (s *stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// Serve joins each stream of a tunnel to a connection from dial. It returns when the tunnel has
// ended, and closes it.
func Serve(tunnel io.ReadWriteCloser, dial func(context.Context) (net.Conn, error)) {
	server := &http.Server{
		Handler:        http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { join(w, r, dial) }),
		MaxHeaderBytes: maxHeader, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	server.Protocols, server.HTTP2 = http2Only()
	_ = server.Serve(&oneListener{conn: newTunnelConn(tunnel)}) // net.ErrClosed
}

// join copies bytes between a stream and a new connection, until that ends.
func join(w http.ResponseWriter, r *http.Request, dial func(context.Context) (net.Conn, error)) {
	conn, err := dial(r.Context())
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer context.AfterFunc(r.Context(), func() { _ = conn.Close() })()
	var upload sync.WaitGroup
	upload.Go(func() {
		// If a write fails, the program may still have answered.
		if _, err := io.Copy(conn, r.Body); err == nil {
			if half, ok := conn.(interface{ CloseWrite() error }); ok {
				_ = half.CloseWrite()
			}
		}
	})
	n, err := io.Copy(flusher{w}, conn)
	_, _ = conn.Close(), r.Body.Close()
	upload.Wait()
	if n == 0 && errors.Is(err, ErrRefused) { // conn leads through another tunnel
		w.WriteHeader(http.StatusBadGateway)
	} else if err != nil {
		panic(http.ErrAbortHandler) // resets the stream, so that a cut response does not look complete
	}
}

// flusher sends each write at once.
type flusher struct{ w http.ResponseWriter }

func (f flusher) Write(p []byte) (int, error) {
	n, err := f.w.Write(p)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(f.w).Flush()
}

// tunnelConn is a tunnel as net/http needs it. Deadlines have no effect: the tunnel's owner
// notices silence.
type tunnelConn struct {
	io.ReadWriter
	close  func() error
	closed chan struct{}
}

func newTunnelConn(tunnel io.ReadWriteCloser) *tunnelConn {
	c := &tunnelConn{ReadWriter: tunnel, closed: make(chan struct{})}
	c.close = sync.OnceValue(func() error {
		defer close(c.closed)
		return tunnel.Close()
	})
	return c
}

func (c *tunnelConn) Close() error                   { return c.close() }
func (*tunnelConn) LocalAddr() net.Addr              { return new(net.TCPAddr) }
func (*tunnelConn) RemoteAddr() net.Addr             { return new(net.TCPAddr) }
func (*tunnelConn) SetDeadline(time.Time) error      { return nil }
func (*tunnelConn) SetReadDeadline(time.Time) error  { return nil }
func (*tunnelConn) SetWriteDeadline(time.Time) error { return nil }

// oneListener accepts one connection, and ends with it.
type oneListener struct {
	conn     *tunnelConn
	accepted bool
}

func (l *oneListener) Accept() (net.Conn, error) {
	if !l.accepted {
		l.accepted = true
		return l.conn, nil
	}
	<-l.conn.closed
	return nil, net.ErrClosed
}

func (l *oneListener) Close() error   { return l.conn.Close() }
func (l *oneListener) Addr() net.Addr { return l.conn.LocalAddr() }

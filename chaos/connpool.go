package chaos

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/socket"
)

const (
	// connectTimeout limits connecting, including the TLS handshake.
	connectTimeout = time.Second
	// maxBody bounds a response's body, in bytes.
	maxBody = 64 << 10
)

// connPool holds the idle connections to one data listener.
type connPool struct {
	address        string // host:port
	tls            *tls.Config
	reconnect      int
	connectTimeout time.Duration

	mu   sync.Mutex
	idle []*clientConn // most recently used last
}

func newConnPool(u *url.URL, roots *x509.CertPool, reconnect int) *connPool {
	p := &connPool{reconnect: reconnect, connectTimeout: connectTimeout}
	port := "80"
	if u.Scheme == "https" {
		port = "443"
		p.tls = &tls.Config{RootCAs: roots, ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}
	}
	p.address = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
	return p
}

// response is a response that has been read completely.
type response struct {
	status int
	header http.Header
	body   []byte
}

// roundTrip sends a request and reads its response within timeout. If a reused
// connection fails before the first byte of the response, an idempotent request is
// retried once on a new connection, as clients do (RFC 9112, 9.3.1). Nothing else is
// retried.
func (p *connPool) roundTrip(ctx context.Context, request []byte, idempotent bool, timeout time.Duration) (response, error) {
	deadline := time.Now().Add(timeout)
	for c := p.take(); ; c = nil {
		used := c != nil
		if !used {
			var err error
			if c, err = p.connect(ctx, min(timeout, p.connectTimeout)); err != nil {
				return response{}, err
			}
		}
		answer, keep, err := c.roundTrip(request, deadline)
		if err == nil && keep && c.requests < p.reconnect {
			p.put(c)
			return answer, nil
		}
		_ = c.conn.Close() // nothing is in flight on it any more
		if _, unanswered := errors.AsType[*unansweredError](err); !used || !idempotent || !unanswered || !time.Now().Before(deadline) {
			return answer, err
		}
	}
}

// take returns an idle connection that the edge has not closed, or nil.
func (p *connPool) take() *clientConn {
	for {
		p.mu.Lock()
		n := len(p.idle)
		if n == 0 {
			p.mu.Unlock()
			return nil
		}
		c := p.idle[n-1]
		p.idle = p.idle[:n-1]
		p.mu.Unlock()
		if c.reusable() {
			return c
		}
		_ = c.conn.Close() // the edge has closed it already
	}
}

func (p *connPool) put(c *clientConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, c)
}

// close closes the idle connections.
func (p *connPool) close() {
	for c := p.take(); c != nil; c = p.take() {
		_ = c.conn.Close() // idle
	}
}

func (p *connPool) connect(ctx context.Context, timeout time.Duration) (*clientConn, error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var dialer net.Dialer
	raw, err := dialer.DialContext(limited, "tcp", p.address)
	if err != nil {
		return nil, err
	}
	c := &clientConn{conn: raw, socket: socket.Raw(raw)}
	if p.tls != nil {
		secured := tls.Client(raw, p.tls)
		if err := secured.HandshakeContext(limited); err != nil {
			_ = raw.Close() // the handshake's error says what was wrong
			return nil, fmt.Errorf("TLS handshake: %w", err)
		}
		c.conn = secured
	}
	c.in = bufio.NewReaderSize(c.conn, 4096)
	return c, nil
}

// clientConn is one connection with one request at a time.
type clientConn struct {
	conn     net.Conn
	socket   syscall.RawConn // below TLS
	in       *bufio.Reader
	requests int // requests so far
}

// unansweredError means that a connection failed before the first byte of the response.
type unansweredError struct{ err error }

func (e *unansweredError) Error() string { return e.err.Error() }

func (e *unansweredError) Unwrap() error { return e.err }

// roundTrip sends one request. keep reports whether the connection can be reused.
func (c *clientConn) roundTrip(request []byte, deadline time.Time) (answer response, keep bool, err error) {
	c.requests++
	if err := c.conn.SetDeadline(deadline); err != nil {
		return response{}, false, err
	}
	if _, err := c.conn.Write(request); err != nil {
		return response{}, false, &unansweredError{err}
	}
	if _, err := c.in.Peek(1); err != nil {
		return response{}, false, &unansweredError{err}
	}
	r, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return response{}, false, fmt.Errorf("read the response: %w", err)
	}
	answer = response{status: r.StatusCode, header: r.Header}
	answer.body, err = io.ReadAll(io.LimitReader(r.Body, maxBody+1))
	if err = errors.Join(err, r.Body.Close()); err != nil {
		return answer, false, fmt.Errorf("read the body: %w", err)
	}
	if len(answer.body) > maxBody {
		return answer, false, fmt.Errorf("a body of more than %d bytes", maxBody)
	}
	return answer, !r.Close, nil
}

// reusable reports whether an idle connection is open and has nothing to read.
func (c *clientConn) reusable() bool {
	if c.in.Buffered() > 0 {
		return false
	}
	quiet := false
	err := c.socket.Read(func(fd uintptr) bool {
		quiet = socket.Quiet(fd)
		return true
	})
	return err == nil && quiet
}

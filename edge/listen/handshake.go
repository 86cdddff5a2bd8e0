package listen

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

const (
	// protocolHTTP2 is HTTP/2's name in ALPN (RFC 9113, section 3.2).
	protocolHTTP2 = "h2"
	// preface starts every HTTP/2 connection (RFC 9113, section 3.4). Its method is reserved,
	// so no HTTP/1 request starts with it.
	preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
)

// skipsHandshake reports whether connections need nothing before the codec.
func (l *Listener) skipsHandshake() bool {
	return l.opts.TLS == nil && l.opts.HTTP2 == nil && len(l.opts.ProxyFrom) == 0
}

// handshake reads the PROXY header, performs the TLS handshake and detects the protocol.
// It returns the connection to serve and its codec, or nil after a failure.
func (l *Listener) handshake(conn *net.TCPConn, info *exchange.Conn) (net.Conn, Codec) {
	l.beginHandshake(conn)
	defer l.endHandshake(conn)
	if len(l.opts.ProxyFrom) > 0 {
		if err := l.readProxy(conn, info); err != nil {
			l.countFailure(stageProxy, err)
			return nil, nil
		}
	}
	ready, codec := net.Conn(conn), l.opts.HTTP1
	switch {
	case l.opts.TLS != nil:
		secure := tls.Server(socket.Wrap(conn), l.opts.TLS)
		if err := secure.Handshake(); err != nil {
			l.countFailure(stageTLS, err)
			if first, ok := errors.AsType[tls.RecordHeaderError](err); ok && beginsHTTP1(first.RecordHeader) {
				_, _ = io.WriteString(conn, httpsRequired) // the connection is closed either way
			}
			return nil, nil
		}
		state := secure.ConnectionState()
		info.TLS, info.CertificateRequested, ready = &state, l.opts.TLS.ClientAuth != tls.NoClientCert, secure
		if state.NegotiatedProtocol == protocolHTTP2 {
			codec = l.opts.HTTP2
		}
	case l.opts.HTTP2 != nil:
		begins, err := beginsHTTP2(conn)
		if err != nil {
			l.countFailure(stagePreface, err)
			return nil, nil
		}
		if begins {
			codec = l.opts.HTTP2
		}
	}
	return ready, codec
}

// httpsRequired is sent to clients that use http where https is needed, as net/http
// and nginx do.
const httpsRequired = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\nThis port needs HTTPS: use a URL that begins with https://\n"

// beginsHTTP1 reports whether the first bytes of a connection are those of a usual request.
func beginsHTTP1(first [5]byte) bool {
	return slices.Contains([]string{"GET /", "HEAD ", "POST ", "PUT /", "PATCH", "DELET", "OPTIO"}, string(first[:]))
}

// beginHandshake tracks a connection and sets the deadline of its handshake.
func (l *Listener) beginHandshake(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handshaking[conn] = struct{}{}
	within := l.opts.HeadTimeout
	if l.closed {
		within = min(within, closingHandshakeTimeout)
	}
	_ = conn.SetDeadline(time.Now().Add(within)) // on a closed connection, the next read fails
}

func (l *Listener) endHandshake(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.handshaking, conn)
	_ = conn.SetDeadline(time.Time{}) // as above
}

// beginsHTTP2 reports whether the client sends the HTTP/2 preface. It waits for enough
// bytes to decide, and leaves them unread.
func beginsHTTP2(conn *net.TCPConn) (bool, error) {
	var seen [len(preface)]byte
	n, err := peek(conn, seen[:], func(seen []byte) bool { return string(seen) != preface[:len(seen)] })
	return string(seen[:n]) == preface, err
}

// peek waits until p is full or enough returns true. The bytes stay in the socket, so the
// codec can read from it directly.
func peek(conn *net.TCPConn, p []byte, enough func(seen []byte) bool) (n int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failure error
	err = raw.Read(func(fd uintptr) bool {
		n, failure = sysPeek(fd, p)
		if errors.Is(failure, syscall.EAGAIN) {
			n, failure = 0, nil
			return false
		}
		if failure == nil && n == 0 {
			failure = io.EOF
		}
		return failure != nil || enough(p[:n]) || n == len(p)
	})
	return n, errors.Join(err, failure)
}

func sysPeek(fd uintptr, p []byte) (int, error) {
	for {
		n, _, err := syscall.Recvfrom(int(fd), p, syscall.MSG_PEEK)
		if !errors.Is(err, syscall.EINTR) {
			return n, err
		}
	}
}

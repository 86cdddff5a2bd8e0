package socket

import (
	"errors"
	"net"
	"os"
	"time"
)

// LingerTimeout is how long a client may take to read a last response that its kernel has
// received (nginx: lingering_timeout).
const LingerTimeout = 5 * time.Second

const (
	// lingerTotal bounds Linger (nginx: lingering_time).
	lingerTotal = 30 * time.Second
	// After lingerBytes, a peer that keeps sending is read slowly, with a pause after
	// each read, so that it costs no more than others.
	lingerBytes = 256 << 10
	lingerPause = 10 * time.Millisecond
)

// belowTLS returns the connection that carries conn if conn is a TLS connection, and
// conn itself otherwise.
func belowTLS(conn net.Conn) net.Conn {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn()
	}
	return conn
}

// CloseTCP closes a connection without TLS close_notify. Writing that can take crypto/tls
// 5 s if the peer does not read.
func CloseTCP(conn net.Conn) {
	_ = belowTLS(conn).Close()
}

// Reset resets a TCP connection: the peer sees that what it has received may be
// incomplete.
func Reset(conn net.Conn) {
	if tcp, ok := belowTLS(conn).(interface{ SetLinger(seconds int) error }); ok {
		_ = tcp.SetLinger(0) // fails only on a closed connection
	}
	CloseTCP(conn)
}

// CloseNow closes a connection without waiting. TLS sends its close_notify only if the
// peer has received everything before it.
func CloseNow(conn net.Conn) {
	if Unacknowledged(conn) > 0 {
		CloseTCP(conn)
		return
	}
	_ = conn.Close()
}

// Linger ends the sending side of a connection and reads until the peer closes it.
// Without that, a peer that still sends could lose what was written last: closing a
// socket that has unread bytes resets the connection (RFC 9112, section 9.6).
//
// The peer may take up to timeout. The timeout restarts while its kernel has not
// acknowledged everything, up to 30 s. [CloseTCP] ends the wait.
func Linger(conn net.Conn, buf []byte, timeout time.Duration) {
	half, ok := conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		return
	}
	began := time.Now()
	until := began.Add(timeout)
	for total := 0; time.Since(began) < lingerTotal; {
		if conn.SetReadDeadline(until) != nil {
			return
		}
		n, err := conn.Read(buf)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		switch {
		case Unacknowledged(conn) > 0:
			until = time.Now().Add(timeout)
		case err != nil && !time.Now().Before(until): // otherwise it was the deadline of an earlier wait
			return
		}
		if total += n; total > lingerBytes {
			time.Sleep(lingerPause)
		}
	}
}

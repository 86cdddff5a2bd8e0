package socket

import (
	"io"
	"net"
	"os"
	"syscall"
)

// Conn is the TCP connection below a TLS connection. Only one goroutine may read
// and one may write at a time, which crypto/tls ensures.
type Conn struct {
	*net.TCPConn
	raw syscall.RawConn

	rp       []byte // buffer of the read in progress
	rn       int
	rerr     syscall.Errno
	dontWait bool
	ended    bool
	records  records
	wp       []byte // unsent bytes of the write in progress
	werr     syscall.Errno
	readFn   func(fd uintptr) bool
	writeFn  func(fd uintptr) bool
}

var _ net.Conn = (*Conn)(nil)

// Wrap returns conn as a [Conn], or conn itself if it is not a TCP connection.
func Wrap(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	raw := Raw(conn)
	if !ok || raw == nil {
		return conn
	}
	c := &Conn{TCPConn: tcp, raw: raw}
	c.readFn, c.writeFn = c.readable, c.writable
	return c
}

// DontWait makes reads return [ErrWouldBlock] instead of waiting. Only the reading
// goroutine may call it.
func (c *Conn) DontWait(on bool) { c.dontWait = on }

// Ended reports whether a read has reached the end of the TCP connection. TLS stops
// reading at the peer's close_notify, so true means that the peer has not sent one
// and that data may be missing. Only the reading goroutine may call it.
func (c *Conn) Ended() bool { return c.ended }

// Read implements [net.Conn].
func (c *Conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	c.rp = p
	err := c.raw.Read(c.readFn)
	c.rp = nil
	switch {
	case err != nil:
		return 0, err
	case c.rerr == syscall.EAGAIN:
		return 0, ErrWouldBlock
	case c.rerr != 0:
		return 0, os.NewSyscallError("recvfrom", c.rerr)
	case c.rn == 0:
		c.ended = true
		return 0, io.EOF
	}
	c.records.follow(p[:c.rn])
	return c.rn, nil
}

// Partial reports whether a TLS record has been read in part and its rest is still
// to come. Only the reading goroutine may call it.
func (c *Conn) Partial() bool { return c.records.left > 0 || c.records.have > 0 }

// records tracks where TLS records (RFC 8446, section 5.1) end in the bytes read.
type records struct {
	header [5]byte
	have   int // bytes read of the next record's header
	left   int // bytes of the current record still to be read
}

func (r *records) follow(p []byte) {
	for len(p) > 0 {
		if r.left > 0 {
			n := min(r.left, len(p))
			r.left, p = r.left-n, p[n:]
			continue
		}
		n := copy(r.header[r.have:], p)
		r.have, p = r.have+n, p[n:]
		if r.have == len(r.header) {
			r.have, r.left = 0, int(r.header[3])<<8|int(r.header[4])
		}
	}
}

func (c *Conn) readable(fd uintptr) bool {
	c.rn, c.rerr = Recv(fd, c.rp)
	return c.rerr != syscall.EAGAIN || c.dontWait
}

// Write implements [net.Conn].
func (c *Conn) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	c.wp, c.werr = p, 0
	err := c.raw.Write(c.writeFn)
	written := len(p) - len(c.wp)
	c.wp = nil
	if err == nil && c.werr != 0 {
		err = os.NewSyscallError("sendto", c.werr)
	}
	return written, err
}

func (c *Conn) writable(fd uintptr) bool {
	for len(c.wp) > 0 {
		n, errno := Send(fd, c.wp)
		switch errno {
		case 0:
			c.wp = c.wp[n:]
		case syscall.EAGAIN:
			return false
		default:
			c.werr = errno
			return true
		}
	}
	return true
}

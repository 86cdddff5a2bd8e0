package http1

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// expired replaces a deadline that the sweeper has acted on.
const expired = -1

// sock reads and writes one connection without timers: a wait stores its deadline, and
// the sweeper enforces it. One goroutine reads and one writes at a time.
type sock struct {
	codec.SweepEntry
	nc  net.Conn
	raw syscall.RawConn // nil unless nc is a plain socket
	eng *codec.Engine

	// readUntil and writeUntil are the deadlines of the current waits, 0 or expired. They are
	// not reset after a wait, so the sweeper may expire a stale one. An expiry therefore
	// counts only if readWaited or writeWaited is set.
	readUntil, writeUntil atomic.Int64
	// stopped: waits end with exchange.ErrInterrupted from now on.
	stopped atomic.Bool
	// tcpBelowTLS is the connection below TLS; nil without TLS, or if that
	// connection is not a [socket.Conn].
	tcpBelowTLS *socket.Conn

	readOp
	writeOp
}

// readOp is the read in progress. It is kept here, and not in a closure, so that a read
// does not allocate.
type readOp struct {
	rp         []byte
	rn         int
	rerr       syscall.Errno
	readWaited bool
	rlimit     int64 // becomes readUntil once the read waits
	rcontrol   *readControl
	readFn     func(fd uintptr) bool
	one        [1]byte
}

// writeOp is the write in progress.
type writeOp struct {
	wp          []byte
	wn          int
	werr        syscall.Errno
	writeWaited bool
	widle       time.Duration
	writeFn     func(fd uintptr) bool
}

// readControl lets another goroutine end or shorten the waits for one message. It
// belongs to the message, not to the connection, so that a late call does not
// affect the next message.
type readControl struct {
	stopped atomic.Bool  // the waits end with exchange.ErrInterrupted
	until   atomic.Int64 // engine time at which the waits end at the latest; 0: not set
}

func (s *sock) init(nc net.Conn, eng *codec.Engine) {
	s.nc, s.raw, s.eng = nc, socket.Raw(nc), eng
	if secure, ok := nc.(interface{ NetConn() net.Conn }); ok {
		s.tcpBelowTLS, _ = secure.NetConn().(*socket.Conn)
	}
	s.readFn, s.writeFn = s.readable, s.writable
	socket.LimitUnsent(nc) // otherwise a peer that reads slowly looks like one that does not read
}

// Sweep ends waits that have lasted too long.
func (s *sock) Sweep(now int64) {
	if until := s.readUntil.Load(); until > 0 && now >= until && s.readUntil.CompareAndSwap(until, expired) {
		s.wakeReader()
	}
	if until := s.writeUntil.Load(); until > 0 && now >= until && s.writeUntil.CompareAndSwap(until, expired) {
		s.wakeWriter()
	}
}

// wakeReader interrupts a waiting read, which resumes unless readEnded finds a reason to fail.
func (s *sock) wakeReader() {
	_ = s.nc.SetReadDeadline(longAgo()) // fails only on a closed connection
}

func (s *sock) wakeWriter() {
	_ = s.nc.SetWriteDeadline(longAgo()) // as above
}

// stopReads ends the waits for a message, even if another goroutine is waiting.
func (s *sock) stopReads(of *readControl) {
	of.stopped.Store(true)
	s.wakeReader()
}

// limitReads makes the waits for a message end at until at the latest, even if
// another goroutine is waiting. If until is 0, nothing changes.
func (s *sock) limitReads(of *readControl, until int64) {
	if until != 0 {
		of.until.Store(until)
		s.wakeReader()
	}
}

// Interrupt ends this and all later waits.
func (s *sock) Interrupt() {
	s.stopped.Store(true)
	_ = s.nc.SetDeadline(longAgo()) // fails only on a closed connection
}

// extendWrite restarts the idle timeout of a write in progress.
func (s *sock) extendWrite(idle time.Duration) {
	if until := s.writeUntil.Load(); until > 0 {
		s.writeUntil.CompareAndSwap(until, s.eng.After(idle))
	}
}

func longAgo() time.Time { return time.Unix(1, 0) }

// read reads at least one byte into p. The wait ends at until (0: never); control,
// which may be nil, can end it earlier. Errors are io.EOF, exchange.ErrTimeout,
// exchange.ErrInterrupted and the socket's own.
func (s *sock) read(p []byte, until int64, control *readControl) (int, error) {
	if control != nil && control.stopped.Load() {
		return 0, exchange.ErrInterrupted
	}
	s.setReadLimit(until, control)
	if s.raw == nil {
		return s.readConn(p)
	}
	s.rp = p
	err := s.rawRead(s.readFn)
	s.rp = nil
	if err != nil {
		return 0, err
	}
	return s.readResult()
}

// setReadLimit sets the deadline and the control of the next read.
func (s *sock) setReadLimit(until int64, control *readControl) {
	s.rlimit, s.rcontrol = until, control
	if control != nil {
		s.rlimit = codec.Sooner(until, control.until.Load())
	}
}

func (s *sock) readConn(p []byte) (int, error) {
	s.readWaited = true
	for {
		s.readUntil.Store(s.rlimit)
		n, err := s.nc.Read(p)
		if n > 0 || err == nil {
			return n, nil
		}
		if err = s.readEnded(err); err != nil {
			return 0, err
		}
	}
}

// rawRead calls f whenever the socket is readable, until f returns true. f must call
// waitRead before it first returns false.
func (s *sock) rawRead(f func(uintptr) bool) error {
	s.readWaited = false
	for {
		err := s.raw.Read(f)
		if err == nil {
			return nil
		}
		if err = s.readEnded(err); err != nil {
			return err
		}
	}
}

// waitRead activates the deadline of the read in progress.
func (s *sock) waitRead() {
	s.readWaited = true
	s.readUntil.Store(s.rlimit)
}

func (s *sock) readResult() (int, error) {
	if s.rerr != 0 {
		return 0, s.rerr
	}
	if s.rn == 0 {
		return 0, io.EOF
	}
	return s.rn, nil
}

func (s *sock) readable(fd uintptr) bool {
	s.rn, s.rerr = socket.Recv(fd, s.rp)
	if s.rerr == syscall.EAGAIN {
		s.waitRead()
		return false
	}
	return true
}

// write writes all of p; idle is how long it may go without progress.
func (s *sock) write(p []byte, idle time.Duration) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if s.raw == nil {
		return s.writeConn(p, idle)
	}
	s.wp, s.wn, s.werr, s.widle, s.writeWaited = p, 0, 0, idle, false
	for {
		err := s.raw.Write(s.writeFn)
		if err == nil {
			break
		}
		if err = s.writeEnded(err); err != nil {
			s.wp = nil
			return s.wn, err
		}
	}
	s.wp = nil
	if s.werr != 0 {
		return s.wn, s.werr
	}
	return s.wn, nil
}

func (s *sock) writable(fd uintptr) bool {
	for {
		n, errno := socket.Send(fd, s.wp[s.wn:])
		if errno == syscall.EAGAIN {
			s.writeWaited = true
			s.writeUntil.Store(s.eng.After(s.widle))
			return false
		}
		if errno != 0 {
			s.werr = errno
			return true
		}
		if s.wn += n; s.wn == len(s.wp) {
			return true
		}
	}
}

func (s *sock) writeConn(p []byte, idle time.Duration) (int, error) {
	written := 0
	s.writeWaited = true
	for {
		s.writeUntil.Store(s.eng.After(idle))
		n, err := s.nc.Write(p[written:])
		written += n
		if err == nil || written == len(p) {
			if s.writeUntil.Swap(0) == expired {
				// The sweeper has expired this write and may still set a deadline.
				// TLS cannot write after a timeout.
				return written, exchange.ErrTimeout
			}
			return written, nil
		}
		if err = s.writeEnded(err); err != nil {
			return written, err
		}
	}
}

// readEnded returns why a read failed, or nil if the wakeup was spurious and the read
// must be retried. It clears the socket's deadline before it checks the reasons. Wakers
// use the opposite order, so no wakeup is lost.
func (s *sock) readEnded(err error) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if err = s.nc.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if s.stopped.Load() {
		s.wakeReader() // later waits end, too
		return exchange.ErrInterrupted
	}
	if s.readWaited && s.readUntil.Load() == expired {
		return exchange.ErrTimeout
	}
	if control := s.rcontrol; control != nil {
		if control.stopped.Load() {
			return exchange.ErrInterrupted
		}
		s.rlimit = codec.Sooner(s.rlimit, control.until.Load())
	}
	return nil
}

// writeEnded is readEnded for writing.
func (s *sock) writeEnded(err error) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if err = s.nc.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	if s.stopped.Load() {
		s.wakeWriter()
		return exchange.ErrInterrupted
	}
	if s.writeWaited && s.writeUntil.Load() == expired {
		return exchange.ErrTimeout
	}
	return nil
}

// quiet reports whether the peer has neither sent something unread nor ended
// its side. No other goroutine may read meanwhile.
func (s *sock) quiet() bool {
	if s.raw != nil {
		quiet := false
		err := s.raw.Control(func(fd uintptr) { quiet = socket.Quiet(fd) })
		return err == nil && quiet
	}
	if s.tcpBelowTLS == nil {
		return !socket.PeerGone(s.nc)
	}
	// Looking at the socket is not enough: bytes there may be a session ticket, and
	// TLS may have read data from it already.
	s.tcpBelowTLS.DontWait(true)
	defer s.tcpBelowTLS.DontWait(false)
	s.setReadLimit(0, nil)
	s.readWaited = false // an earlier read may have timed out
	for {
		_, err := s.nc.Read(s.one[:])
		if err == nil || errors.Is(err, socket.ErrWouldBlock) {
			return err != nil && !s.tcpBelowTLS.Partial()
		}
		if s.readEnded(err) != nil {
			return false
		}
	}
}

// truncated reports whether the TCP connection has ended without a close_notify of
// TLS. The message may be incomplete then: RFC 9112, section 9.8.
func (s *sock) truncated() bool { return s.tcpBelowTLS != nil && s.tcpBelowTLS.Ended() }

// closeWrite closes the sending direction.
func (s *sock) closeWrite() error {
	if half, ok := s.nc.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

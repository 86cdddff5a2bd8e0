package socket

import (
	"errors"
	"math"
	"net"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Raw returns direct access to the socket of a plain TCP or Unix connection, and
// nil for any other conn: a wrapper may have buffered bytes.
func Raw(conn net.Conn) syscall.RawConn {
	switch conn.(type) {
	case *net.TCPConn, *net.UnixConn:
		if raw, err := conn.(syscall.Conn).SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}

// Recv reads from a non-blocking socket.
func Recv(fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, fd,
			uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), 0, 0, 0)
		if errno == 0 {
			return int(n), 0
		}
		if errno != unix.EINTR {
			return 0, errno
		}
	}
}

// Send writes to a non-blocking socket.
func Send(fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall6(unix.SYS_SENDTO, fd,
			uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), unix.MSG_NOSIGNAL, 0, 0)
		if errno == 0 {
			return int(n), 0
		}
		if errno != unix.EINTR {
			return 0, errno
		}
	}
}

// Quiet reports whether a socket is open and has nothing to read.
func Quiet(fd uintptr) bool {
	var one [1]byte
	_, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, fd,
		uintptr(unsafe.Pointer(&one)), 1, unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
	return errno == unix.EAGAIN
}

// maxUnsent is how many written bytes the system accepts before it can send them.
// With more, a write to a slow reader would wait until a part of several megabytes
// has been read, and would look stalled.
const maxUnsent = 128 << 10

// LimitUnsent makes writes to a connection wait while 128 KiB are not sent yet,
// because the peer reads slowly. It also works for TLS connections.
func LimitUnsent(conn net.Conn) {
	_ = control(conn, func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
	})
}

// Unacknowledged returns how many written bytes the peer's kernel has not acknowledged.
// It also works for TLS connections.
func Unacknowledged(conn net.Conn) (n int) {
	_ = control(conn, func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	return n
}

// Unread returns how many received bytes have not been read from a connection without TLS.
func Unread(conn net.Conn) (n int) {
	_ = control(conn, func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	return n
}

// Unreachable reports whether the peer's kernel does not acknowledge even retransmitted
// data. A peer that merely does not read is reachable. It also works for TLS connections.
func Unreachable(conn net.Conn) (lost bool) {
	_ = control(conn, func(fd uintptr) {
		// It fails on a closed connection, and on one that is not TCP.
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		lost = err == nil && info.Retransmits > 1
	})
	return lost
}

// Stalled reports whether the peer has never sent anything, or the connection has no
// unread bytes and has been idle in both directions for timeout. It also works for TLS
// connections.
func Stalled(conn net.Conn, timeout time.Duration) (stalled bool) {
	_ = control(conn, func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil { // the connection is closed, or is not TCP
			return
		}
		unread, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		quiet := time.Duration(min(info.Last_data_recv, info.Last_data_sent)) * time.Millisecond
		stalled = info.Bytes_received == 0 || err == nil && unread == 0 && quiet >= timeout
	})
	return stalled
}

// control calls f with the socket of a connection, with or without TLS. It does nothing if
// conn has no socket, and fails only if conn is closed.
func control(conn net.Conn, f func(fd uintptr)) error {
	sc, ok := belowTLS(conn).(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}

// PeerGone reports whether the peer has closed its side or reset the connection,
// even if there are unread bytes. It also works for TLS connections.
func PeerGone(conn net.Conn) (gone bool) {
	err := control(conn, func(fd uintptr) {
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(poll, 0)
		gone = err == nil && n > 0 && poll[0].Revents&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
	})
	return gone || err != nil
}

// IgnoreNew attaches a filter that drops SYN packets to a listening socket. TCP
// handshakes in progress still complete. New clients retry after a second.
func IgnoreNew(listener syscall.Conn) error {
	raw, err := listener.SyscallConn()
	if err != nil {
		return err
	}
	const flags, syn = 13, 0x02 // offset of the flags in a TCP header, and the SYN flag
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},              // drop the packet
		{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint32}, // accept the packet
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
			&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
	})
	return errors.Join(err, failed)
}

// Backlog returns how many connections wait to be accepted by a listening socket.
func Backlog(listener syscall.Conn) (n int) {
	if raw, err := listener.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				n = int(info.Unacked) // for a listening socket, this field is the backlog
			}
		})
	}
	return n
}

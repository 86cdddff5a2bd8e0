package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The load is the same for every proxy.
const (
	stableRelease = "stable"
	canaryRelease = "v2-beta"
	tagHeader     = "x-release-tag"
	loadHost      = "bench.test"
	pathPrefix    = "/api/v1/users/"
	bodySize      = 1024
	// echoQuery makes an origin answer with an echo instead of its usual body.
	echoQuery = "?peerbench=echo"
	// failQuery, followed by the release of an origin, makes that origin answer with status 500.
	failQuery = "&fail="
)

// releases are those of bench.origins.
var releases = [2]string{stableRelease, canaryRelease}

// echo is a request as an origin received it, with the origin's counters.
type echo struct {
	Release string
	Headers map[string][]string // by lower-case name
	Stats   originStats
}

// originStats count since the origin started.
type originStats struct {
	Requests     int64
	Accepted     int64 // connections
	WrongRelease int64 // requests of the load that belong to the other origin
}

// origin is the HTTP/1.1 server behind the proxies. It shares the processors with them, so
// it must be as cheap as possible: one thread, one read and one write per request.
type origin struct {
	Address, Release string

	response []byte
	stats    originStats
}

func (o *origin) serve() error {
	address := netip.MustParseAddrPort(o.Address)
	listener, socketErr := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	epoll, epollErr := unix.EpollCreate1(0)
	watch := func(fd int) error {
		return unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
	}
	err := errors.Join(socketErr, epollErr,
		unix.SetsockoptInt(listener, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptInt(listener, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), // connections inherit it
		unix.Bind(listener, &unix.SockaddrInet4{Addr: address.Addr().As4(), Port: int(address.Port())}),
		unix.Listen(listener, 4096),
		watch(listener))
	o.response = o.newResponse(fmt.Appendf(nil, "%q", strings.Repeat("x", bodySize-2)))

	events, buffer := make([]unix.EpollEvent, 256), make([]byte, 64<<10)
	partial := make(map[int][]byte) // incomplete requests by connection
	for err == nil || errors.Is(err, unix.EINTR) {
		var ready int
		ready, err = unix.EpollWait(epoll, events, -1)
		for _, event := range events[:max(ready, 0)] {
			fd := int(event.Fd)
			if fd == listener {
				for conn, _, err := unix.Accept(fd); err == nil && watch(conn) == nil; conn, _, err = unix.Accept(fd) {
					o.stats.Accepted++
				}
				continue
			}
			rest, ok := o.handle(fd, buffer, partial[fd])
			partial[fd] = append(partial[fd][:0], rest...)
			if !ok {
				_ = unix.Close(fd) // the client counts the failure
			}
		}
	}
	return fmt.Errorf("serve on %s: %w", o.Address, err)
}

// handle reads once and answers the complete requests. It returns the remaining bytes and
// whether the connection stays open. A write would block only for a client that pipelines
// without reading, which no proxy does.
func (o *origin) handle(fd int, buffer, partial []byte) (rest []byte, ok bool) {
	n, _ := unix.Read(fd, buffer[copy(buffer, partial):])
	if n <= 0 {
		return nil, false
	}
	for rest = buffer[:len(partial)+n]; ; {
		head, after, complete := bytes.Cut(rest, []byte("\r\n\r\n"))
		if !complete {
			return rest, true
		}
		if !bytes.HasPrefix(head, []byte("GET ")) {
			return nil, false
		}
		response := o.respond(head)
		if n, _ := unix.Write(fd, response); n < len(response) {
			return nil, false
		}
		rest = after
	}
}

// respond counts a request and returns its response.
func (o *origin) respond(head []byte) []byte {
	o.stats.Requests++
	line, fields, _ := bytes.Cut(head, []byte("\r\n"))
	if bytes.Contains(line, []byte(failQuery)) && bytes.Contains(line, []byte(failQuery+o.Release)) {
		return bytes.Replace(o.response, []byte("200 OK"), []byte("500 Internal Server Error"), 1)
	}
	if !bytes.Contains(line, []byte(echoQuery)) {
		// Health probes use other paths and carry no tag.
		if bytes.HasPrefix(line, []byte("GET /api/")) && bytes.Contains(fields, []byte(canaryRelease)) != (o.Release == canaryRelease) {
			o.stats.WrongRelease++
		}
		return o.response
	}
	e := echo{Release: o.Release, Headers: make(map[string][]string), Stats: o.stats}
	for field := range strings.Lines(string(fields)) {
		name, value, _ := strings.Cut(field, ":")
		name = strings.ToLower(name)
		e.Headers[name] = append(e.Headers[name], strings.TrimSpace(value))
	}
	body, _ := json.Marshal(e) // only strings and integers
	return o.newResponse(body)
}

func (o *origin) newResponse(body []byte) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nDate: %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\nX-Origin: %s\r\n\r\n%s",
		time.Now().UTC().Format(http.TimeFormat), len(body), o.Release, body)
}

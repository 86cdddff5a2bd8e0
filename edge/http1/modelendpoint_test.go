package http1

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"time"
)

// endpoint answers the requests of a connection as their steps say.
func (m *model) endpoint(_ *origin, nc net.Conn) {
	_ = nc.SetDeadline(time.Time{})
	if m.secure != nil {
		nc = tls.Server(nc, m.secure)
		defer nc.Close() // says that it is the end
	}
	for r := bufio.NewReader(nc); ; {
		request, err := http.ReadRequest(r)
		if err != nil {
			return
		}
		found, ok := m.steps.Load(request.RequestURI[1:])
		if !ok {
			return // the client has left
		}
		_ = nc.SetReadDeadline(time.Time{})
		s := found.(*step)
		if s.arrivals.Add(1) > 1 && s.method == http.MethodPost {
			m.t.Errorf("%s was sent twice", s.id)
		}
		if s.status == http.StatusSwitchingProtocols {
			m.tunnel(nc, r, s)
			return
		}
		if !m.answer(nc, request, s) {
			return
		}
	}
}

// answer reports whether the connection continues.
func (m *model) answer(nc net.Conn, request *http.Request, s *step) bool {
	if request.Method != s.method || request.Host != "a.test" || request.Header.Get("X-Id") != s.id || request.Header.Get("X-Pad") != string(s.sent.pad) {
		m.t.Errorf("%s arrived as %s for %s with %.300v", s.id, request.Method, request.Host, request.Header)
	}
	if !s.early && !m.arrived(request, s) {
		return false
	}
	if s.fails && s.arrivals.Load() == 1 {
		_ = inPieces(nc, s.response[:s.failsAt], s.wire[1])
		if s.resets {
			reset(nc)
		}
		return false
	}
	if inPieces(nc, s.response, s.wire[1]) != nil {
		return false
	}
	switch {
	case s.early && s.after != keepsOpen:
		_ = nc.(interface{ CloseWrite() error }).CloseWrite()
		_, _ = io.Copy(io.Discard, nc) // so that no reset takes the response away
		return false
	case s.early:
		_, err := io.Copy(io.Discard, request.Body)
		return err == nil
	case s.after == closesSoon:
		_ = nc.SetReadDeadline(time.Now().Add(time.Duration(s.wire[0]%500) * time.Microsecond))
		return true
	default:
		return s.after == keepsOpen
	}
}

// arrived reads the request's body and reports whether it is whole.
func (m *model) arrived(request *http.Request, s *step) bool {
	body, err := io.ReadAll(request.Body)
	switch {
	case err != nil && s.leaves == staysOn:
		m.t.Errorf("%s arrived with %d bytes of %d: %v", s.id, len(body), len(s.sent.data), err)
	case err != nil:
	case s.leaves == leavesSending:
		m.t.Errorf("%s arrived as whole, though its client left within it", s.id)
	case !s.upgrades && !bytes.Equal(body, s.sent.data):
		m.t.Errorf("%s arrived with %d bytes instead of %d", s.id, len(body), len(s.sent.data))
	case s.sent.trailer != (request.Trailer.Get("X-Tail") == s.id):
		m.t.Errorf("%s arrived with the trailer %v", s.id, request.Trailer)
	}
	return err == nil
}

// tunnel switches protocols, sends what it has to and reads to the client's end.
func (m *model) tunnel(nc net.Conn, r *bufio.Reader, s *step) {
	if inPieces(nc, s.response, s.wire[1]) != nil {
		return
	}
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, s.sent.data) {
		m.t.Errorf("%d bytes of %d came through the tunnel of %s: %v", len(got), len(s.sent.data), s.id, err)
	}
}

// reset ends a connection so that its peer cannot take that for an orderly end.
func reset(nc net.Conn) {
	if secure, ok := nc.(*tls.Conn); ok {
		nc = secure.NetConn()
	} else {
		_ = nc.(*net.TCPConn).SetLinger(0)
	}
	_ = nc.Close()
}

// inPieces writes data in pieces that end anywhere.
func inPieces(nc net.Conn, data []byte, seed uint64) error {
	for rnd := rand.NewPCG(seed, 0); len(data) > 0; {
		n := len(data)
		if v := rnd.Uint64(); v%4 == 0 {
			n = 1 + int(v>>8)%n
		}
		if _, err := nc.Write(data[:n]); err != nil {
			return err
		}
		if data = data[n:]; len(data) > 0 {
			runtime.Gosched() // so that the other side has it
		}
	}
	return nil
}

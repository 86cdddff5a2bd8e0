package admin

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/listen"
)

// dialFrom connects from an address of this machine's loopback.
func dialFrom(t *testing.T, from string, to net.Addr) net.Conn {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conn, err := dialer.DialContext(t.Context(), "tcp", to.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(deadline)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// ended reports whether the server closes a connection, and the answer before that.
func ended(conn net.Conn) (string, bool) {
	text, err := io.ReadAll(conn)
	return string(text), !errors.Is(err, os.ErrDeadlineExceeded)
}

// call sends a request with a token over a connection of its own, which stays open.
func (s *secured) call(from, method, path string) (*tls.Conn, int) {
	s.t.Helper()
	conn := tls.Client(dialFrom(s.t, from, s.Address()), &tls.Config{RootCAs: s.pool, ServerName: "127.0.0.1"})
	return conn, s.callOn(conn, method, path)
}

// callOn returns the status of the response, 0 if there is none.
func (s *secured) callOn(conn net.Conn, method, path string) int {
	s.t.Helper()
	_, err := io.WriteString(conn, method+" "+path+" HTTP/1.1\r\nHost: edge\r\nContent-Length: 0\r\nAuthorization: Bearer "+writeToken+"\r\n\r\n")
	if err != nil {
		return 0
	}
	return status(conn)
}

// status reads a response and returns its status, 0 if there is none.
func status(conn net.Conn) int {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	_, _ = io.Copy(io.Discard, response.Body) // the status is enough
	return response.StatusCode
}

// check asks the health listener, over a connection of its own.
func (s *secured) check(from string) bool {
	conn := dialFrom(s.t, from, s.HealthAddress())
	if _, err := io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: edge\r\n\r\n"); err != nil {
		return false
	}
	return status(conn) == http.StatusOK
}

const heartbeat1 = u1 + "/heartbeat"

func (s *secured) register() {
	s.t.Helper()
	if got := s.ask(http.MethodPut, u1, body1, writeToken); got.StatusCode != http.StatusCreated {
		s.t.Fatalf("%s %s", got.Status, got.body)
	}
}

// TestOnlyKnownClientsKeepConnections: without a token, a connection ends with the
// response.
func TestOnlyKnownClientsKeepConnections(t *testing.T) {
	s := newSecured(t)
	s.register()
	conn, status := s.call("127.0.0.1", http.MethodPost, heartbeat1)
	for range 3 {
		if status != http.StatusOK {
			t.Fatalf("a heartbeat is answered with %d", status)
		}
		status = s.callOn(conn, http.MethodPost, heartbeat1)
	}
	for name, request := range map[string]string{
		"no token":      "GET /v1/federation HTTP/1.1\r\nHost: edge\r\n\r\n",
		"a wrong token": "GET /v1/federation HTTP/1.1\r\nHost: edge\r\nAuthorization: Bearer " + readToken + "x\r\n\r\n",
		"Consul":        "GET /v1/failover/check HTTP/1.1\r\nHost: edge\r\n\r\n",
	} {
		conn := tls.Client(dialFrom(t, "127.0.0.1", s.Address()), &tls.Config{RootCAs: s.pool, ServerName: "127.0.0.1"})
		if _, err := io.WriteString(conn, request); err != nil {
			t.Fatal(err)
		}
		if text, closed := ended(conn); !closed || len(text) == 0 {
			t.Errorf("%s: closed: %t, answered %q", name, closed, text)
		}
	}
	health := dialFrom(t, "127.0.0.1", s.HealthAddress())
	if _, err := io.WriteString(health, "GET /healthz HTTP/1.1\r\nHost: edge\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if text, closed := ended(health); !closed || len(text) == 0 {
		t.Errorf("the health listener: closed: %t, answered %q", closed, text)
	}
}

// TestConnectionsOutliveAChangeOfRole: thousands of instances may use a token that gets a further
// service. They need not connect again.
func TestConnectionsOutliveAChangeOfRole(t *testing.T) {
	s := newSecured(t)
	s.register()
	conn, status := s.call("127.0.0.1", http.MethodPost, heartbeat1)
	if status != http.StatusOK {
		t.Fatalf("the first heartbeat is answered with %d", status)
	}
	eventually(t, func() error {
		if n := s.api.codec.Stats().Active; n > 0 {
			return fmt.Errorf("%d connections have a request", n)
		}
		return nil
	})
	write(t, s.tokensFile, "register user-service,billing "+writeToken+"\n")
	s.Reload()
	if status := s.callOn(conn, http.MethodPost, heartbeat1); status != http.StatusOK {
		t.Errorf("the next one with %d", status)
	}
}

// TestOneClientCannotTakeAllConnections: neither those of others, nor those of new clients
// behind its address.
func TestOneClientCannotTakeAllConnections(t *testing.T) {
	s := newSecured(t)
	s.register()
	instance, status := s.call("127.0.0.2", http.MethodPost, heartbeat1)
	if status != http.StatusOK {
		t.Fatalf("the first heartbeat is answered with %d", status)
	}
	for range listen.MaxUnauthenticated + 50 {
		dialFrom(t, "127.0.0.2", s.Address())
		dialFrom(t, "127.0.0.2", s.HealthAddress())
	}
	for _, from := range []string{"127.0.0.1", "127.0.0.2"} {
		if _, status := s.call(from, http.MethodGet, "/v1/federation"); status != http.StatusOK {
			t.Errorf("a person at %s gets %d", from, status)
		}
		if !s.check(from) {
			t.Errorf("a check from %s fails", from)
		}
	}
	if status := s.callOn(instance, http.MethodPost, heartbeat1); status != http.StatusOK {
		t.Errorf("a heartbeat is answered with %d", status)
	}
	if s.api.rejected() == 0 || s.health.rejected() == 0 {
		t.Errorf("%d and %d connections are counted as refused", s.api.rejected(), s.health.rejected())
	}
}

// TestUnfinishedHandshakesMakeRoom: not even other clients at the same address are kept out for long.
func TestUnfinishedHandshakesMakeRoom(t *testing.T) {
	s := newSecured(t)
	s.restart(func(s *Server) { s.timeouts.head = time.Hour }) // a handshake ends for no other reason
	for range listen.MaxUnauthenticated {
		if _, err := dialFrom(t, "127.0.0.2", s.Address()).Write([]byte{22}); err != nil { // a handshake's first byte
			t.Fatal(err)
		}
	}
	for _, from := range []string{"127.0.0.1", "127.0.0.2"} {
		eventually(t, func() error {
			conn := tls.Client(dialFrom(t, from, s.Address()), &tls.Config{RootCAs: s.pool, ServerName: "127.0.0.1"})
			if err := conn.Handshake(); err != nil {
				return fmt.Errorf("a client at %s: %w", from, err)
			}
			return nil
		})
	}
}

// TestFloodDisturbsNobody: one host connects again and again, and keeps more connections than a
// listener may have.
func TestFloodDisturbsNobody(t *testing.T) {
	const limit = 2000
	s := newSecured(t)
	s.register()
	s.restart(func(s *Server) { s.maxConnections = limit })
	instance, status := s.call("127.0.0.1", http.MethodPost, heartbeat1)
	if status != http.StatusOK {
		t.Fatalf("the first heartbeat is answered with %d", status)
	}
	ctx, stop := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	defer flood.Wait()
	defer stop()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	for _, to := range []net.Addr{s.Address(), s.HealthAddress()} {
		flood.Go(func() {
			var held [limit + 100]net.Conn
			for n := 0; ctx.Err() == nil; n = (n + 1) % len(held) {
				if held[n] != nil {
					_ = held[n].Close()
				}
				if conn, err := dialer.DialContext(ctx, "tcp", to.String()); err == nil {
					held[n] = conn
					_, _ = io.WriteString(conn, strings.Repeat("GET ", n%2)) // some send half a request
				}
			}
			for _, conn := range held {
				if conn != nil {
					_ = conn.Close()
				}
			}
		})
	}
	eventually(t, func() error {
		if s.api.rejected() == 0 || s.health.rejected() == 0 {
			return errors.New("no connection was refused yet")
		}
		return nil
	})
	for n := range 100 {
		if status := s.callOn(instance, http.MethodPost, heartbeat1); status != http.StatusOK {
			t.Fatalf("heartbeat %d is answered with %d", n, status)
		}
		if !s.check("127.0.0.1") {
			t.Fatalf("check %d fails", n)
		}
		if n%10 == 0 {
			if _, status := s.call("127.0.0.1", http.MethodGet, "/v1/federation"); status != http.StatusOK {
				t.Fatalf("person %d gets %d", n, status)
			}
		}
	}
}

// TestOneTokenLeavesRoomForOthers: a caller keeps idle connections, and others with requests that do
// not end.
func TestOneTokenLeavesRoomForOthers(t *testing.T) {
	s := newSecured(t)
	s.register()
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	few := files
	few.Cur = 600
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &few); err != nil {
		t.Fatal(err)
	}
	s.restart(func(*Server) {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
			t.Fatal(err)
		}
	})
	const limit = 200 // a third
	hold := func() {
		for n := range limit {
			conn := tls.Client(dialFrom(t, "127.0.0.2", s.Address()), &tls.Config{RootCAs: s.pool, ServerName: "127.0.0.1"})
			request := "GET " + u1 + " HTTP/1.1\r\nHost: edge\r\nAuthorization: Bearer " + usersToken + "\r\n\r\n"
			if n%2 > 0 {
				request = "PUT " + u1 + " HTTP/1.1\r\nHost: edge\r\nAuthorization: Bearer " + usersToken +
					"\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{"
			}
			if _, err := io.WriteString(conn, request); err != nil {
				t.Fatal(err)
			}
			if n%2 == 0 && status(conn) != http.StatusOK {
				t.Fatalf("connection %d is not served", n)
			}
		}
	}
	hold()
	instance, status := s.call("127.0.0.1", http.MethodPost, heartbeat1)
	if status != http.StatusOK {
		t.Fatalf("the first heartbeat with another token is answered with %d", status)
	}
	hold()
	if status := s.callOn(instance, http.MethodPost, heartbeat1); status != http.StatusOK {
		t.Errorf("the next one with %d", status)
	}
	eventually(t, func() error {
		if open := s.api.Stats().Open; open > limit {
			return fmt.Errorf("%d connections are open", open)
		}
		return nil
	})
}

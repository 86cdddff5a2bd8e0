// Package redistest runs real Redis servers for tests. "make redis" installs the program.
package redistest

import (
	"bytes"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
)

// Redialer is a goroutine of go-redis for goleak to ignore. It ends up to a second after its client is closed.
const Redialer = "github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"

// Server is a redis-server process on loopback. It keeps no data on disk, and ends with the test.
type Server struct {
	Address, Port string
	t             testing.TB
	arguments     []string
	command       *exec.Cmd
}

// Start starts a server. The settings are lines of redis.conf, in which $PORT is the server's port.
// With a line that begins with "sentinel", it is a Sentinel.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	ports, err := freeport.Take(2)
	if err != nil {
		t.Fatal(err)
	}
	dir, port := t.TempDir(), strconv.Itoa(ports[0])
	s := &Server{Address: "127.0.0.1:" + port, Port: port, t: t, arguments: []string{filepath.Join(dir, "redis.conf")}}
	text := "bind 127.0.0.1\nport $PORT\nsave \"\"\ndir " + dir + "\n" + strings.Join(settings, "\n") + "\n"
	if strings.Contains(text, "\nsentinel ") {
		s.arguments = append(s.arguments, "--sentinel")
	} else if strings.Contains(text, "\ncluster-enabled ") {
		text += "cluster-port " + strconv.Itoa(ports[1]) + "\n"
	}
	if err := os.WriteFile(s.arguments[0], []byte(strings.ReplaceAll(text, "$PORT", port)), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Kill)
	s.Restart()
	return s
}

// Restart starts a server that was killed, and waits until it accepts connections.
func (s *Server) Restart() {
	s.t.Helper()
	program, err := exec.LookPath("redis-server")
	if err != nil {
		program = "redis-check-rdb" // the same program, which looks at the name that it is called by
	}
	s.command = exec.Command(program, s.arguments...)
	s.command.Args[0], s.command.SysProcAttr = "redis-server", &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.command.Start(); err != nil {
		s.t.Fatalf("start Redis (make redis installs it): %v", err)
	}
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(2 * time.Millisecond) {
		conn, err := net.Dial("tcp", s.Address)
		if err == nil {
			_ = conn.Close()
			return
		} else if time.Now().After(end) {
			s.t.Fatalf("Redis does not listen: %v", err)
		}
	}
}

// Kill ends the process at once.
func (s *Server) Kill() {
	if s.command != nil && s.command.Process != nil {
		_ = s.command.Process.Kill()
		_ = s.command.Wait()
	}
}

// Freeze stops the process, or lets it continue. Its connections stay open.
func (s *Server) Freeze(frozen bool) {
	if !frozen {
		_ = s.command.Process.Signal(syscall.SIGCONT)
		return
	}
	_ = s.command.Process.Signal(syscall.SIGSTOP)
	_, _ = syscall.Wait4(s.command.Process.Pid, nil, syscall.WUNTRACED, nil)
}

// CLI runs redis-cli against the server and returns its output.
func (s *Server) CLI(arguments ...string) string {
	output, _ := exec.Command("redis-cli", append([]string{"-p", s.Port}, arguments...)...).CombinedOutput()
	return strings.TrimSpace(string(output))
}

// Link is a network between clients and a server.
type Link struct {
	Address string
	// Cut makes the link lose all bytes, without closing connections.
	Cut atomic.Bool
	// LoseAnswers makes the link close a connection instead of passing on a list of two numbers.
	LoseAnswers atomic.Bool
}

// Link returns a new link to the server.
func (s *Server) Link() *Link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	l := &Link{Address: listener.Addr().String()}
	var running sync.WaitGroup
	s.t.Cleanup(func() { _ = listener.Close(); s.Kill(); running.Wait() })
	running.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", s.Address)
			if err != nil {
				_ = near.Close()
				continue
			}
			running.Go(func() { l.carry(near, far) })
			running.Go(func() { l.carry(far, near) })
		}
	})
	return l
}

func (l *Link) carry(from io.Reader, to io.WriteCloser) {
	defer to.Close()
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		if err != nil || l.LoseAnswers.Load() && bytes.HasPrefix(buffer[:n], []byte("*2\r\n:")) {
			return
		}
		if !l.Cut.Load() {
			_, _ = to.Write(buffer[:n])
		}
	}
}

package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// serverEnv turns this test's binary into a program to register: its value is
// the address to serve, or "" to serve nothing; serverBehaviour says how it
// ends: "ends" exits on SIGTERM, "stays" ignores it, "exits 7" exits at once, "grpc"
// serves gRPC and exits on SIGTERM.
const (
	serverEnv       = "GRAYFED_TEST_SERVER"
	serverBehaviour = "GRAYFED_TEST_BEHAVIOUR"
)

// serve is a program that somebody registers.
func serve() int {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1)
	fmt.Println("pid", os.Getpid())
	behaviour := os.Getenv(serverBehaviour)
	if code, ok := strings.CutPrefix(behaviour, "exits "); ok {
		n, _ := strconv.Atoi(code)
		fmt.Fprintln(os.Stderr, "gives up")
		return n
	}
	if address := os.Getenv(serverEnv); address != "nothing" {
		l, err := net.Listen("tcp", address)
		if err != nil {
			fmt.Println(err)
			return 1
		}
		var healthy atomic.Bool
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Println("asked over", r.Proto)
			if !healthy.Swap(true) { // the first answer is that of a program that starts
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			fmt.Fprintln(w, "well")
		})
		server := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetUnencryptedHTTP2(true)
		if behaviour == "grpc" {
			go serveGRPC(l)
		} else {
			go func() { _ = server.Serve(l) }()
		}
	}
	for s := range signals {
		fmt.Println("got", s)
		if s == syscall.SIGTERM && behaviour != "stays" {
			return 3
		}
	}
	return 0
}

// registered is a "grayfed register" in progress.
type registered struct {
	t       *testing.T
	command *exec.Cmd
	lines   chan string // of both outputs
	exited  chan struct{}
}

func startRegister(t *testing.T, behaviour, serves string, args ...string) *registered {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// The ttl decides how long an edge may take to answer. What waits for heartbeats has a shorter one.
	args = append([]string{"register", "--service", "users", "--id", "p1", "--zone", "az1", "--ttl", "30s"}, args...)
	return startCommand(t, []string{serverEnv + "=" + serves, serverBehaviour + "=" + behaviour}, binary(t), append(args, "--", self)...)
}

func startCommand(t *testing.T, environment []string, name string, args ...string) *registered {
	t.Helper()
	r := &registered{t: t, command: exec.Command(name, args...), lines: make(chan string, 1000), exited: make(chan struct{})}
	r.command.Env = append(os.Environ(), environment...)
	pipe, err := r.command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	r.command.Stderr = r.command.Stdout
	if err := r.command.Start(); err != nil {
		t.Fatal(err)
	}
	read := make(chan struct{})
	go func() {
		defer close(read)
		defer close(r.lines)
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			r.lines <- lines.Text()
		}
	}()
	go func() {
		defer close(r.exited)
		<-read
		_ = r.command.Wait() // ends looks at the exit code
	}()
	t.Cleanup(func() {
		_ = r.command.Process.Kill()
		select {
		case <-r.exited:
		case <-time.After(deadline):
			t.Error("its program outlives it")
		}
	})
	return r
}

// says waits for a line with the words and returns it.
func (r *registered) says(words string) string {
	r.t.Helper()
	late := time.After(deadline)
	var said []string
	for {
		select {
		case line, ok := <-r.lines:
			if !ok {
				r.t.Fatalf("it ended without saying %q, but:\n%s", words, strings.Join(said, "\n"))
			}
			if said = append(said, line); strings.Contains(line, words) {
				return line
			}
		case <-late:
			r.t.Fatalf("it did not say %q, but:\n%s", words, strings.Join(said, "\n"))
		}
	}
}

// pid is the program's.
func (r *registered) pid() int {
	r.t.Helper()
	n, err := strconv.Atoi(strings.TrimPrefix(r.says("pid "), "pid "))
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

func (r *registered) signal(s syscall.Signal) {
	r.t.Helper()
	if err := r.command.Process.Signal(s); err != nil {
		r.t.Fatal(err)
	}
}

// ends waits for the exit code.
func (r *registered) ends(code int) {
	r.t.Helper()
	select {
	case <-r.exited:
		if got := r.command.ProcessState.ExitCode(); got != code {
			r.t.Errorf("exit code %d, want %d", got, code)
		}
	case <-time.After(deadline):
		r.t.Fatal("it did not end")
	}
}

// gone waits until a process has ended, whether or not anybody reaped it.
func gone(t *testing.T, pid int) {
	t.Helper()
	eventually(t, "the program ends", func() error {
		line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if err == nil && len(line) > 0 {
			return fmt.Errorf("process %d is there", pid)
		}
		return nil
	})
}

const thePath = "/v1/services/users/instances/p1"

// TestRegister is a whole life: it serves, is registered, gets signals, drains,
// ends, is taken out, and its exit code is told.
func TestRegister(t *testing.T) {
	edge := newStandIn(t, false)
	port := freePorts(t, 1)[0]
	r := startRegister(t, "ends", "127.0.0.1:"+port, "--edges", edge.URL, "--port", port,
		"--version", "v2", "--region", "east", "--cluster", "c1", "--tag", "track=canary", "--tag", "team=", "--weight", "7",
		"--capacity", "9", "--protocol", "h2c", "--health-path", "/well", "--ready-path", "/ready")
	r.says("asked over HTTP/2.0")
	edge.await("PUT " + thePath)
	said := edge.registered()["p1"]
	if said.Address != "127.0.0.1:"+port || said.Zone != "az1" || said.Region != "east" || said.Cluster != "c1" || said.Version != "v2" ||
		said.Tags["track"] != "canary" || len(said.Tags) != 2 || *said.Weight != 7 || said.Capacity != 9 || said.Protocol != "h2c" || said.HealthPath != "/well" ||
		time.Duration(*said.TTL) != 30*time.Second {
		t.Errorf("registered as %+v", said)
	}
	r.signal(syscall.SIGHUP)
	r.says("got hangup")
	r.signal(syscall.SIGINT)
	r.says("got terminated")
	if line := r.says("program ended"); !strings.Contains(line, "level=INFO") || !strings.Contains(line, "exit_code=3") {
		t.Errorf("logged %s", line)
	}
	if calls := edge.await("DELETE " + thePath); !slices.Contains(calls, "PATCH "+thePath) {
		t.Errorf("it was not drained: %v", calls)
	}
	r.ends(3)
	if len(edge.registered()) > 0 {
		t.Error("it is still registered")
	}
}

// TestRegisterOutlivesTheReaderOfItsLog: neither it nor its program ends with it.
func TestRegisterOutlivesTheReaderOfItsLog(t *testing.T) {
	edge := newStandIn(t, false)
	port := freePorts(t, 1)[0]
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.Command(binary(t), "register", "--service", "users", "--id", "p1", "--zone", "az1", "--edges", edge.URL, "--port", port, "--ttl", "1s", "--", self)
	command.Env = append(os.Environ(), serverEnv+"=127.0.0.1:"+port, serverBehaviour+"=ends")
	log, err := command.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	edge.await("POST " + thePath + "/heartbeat")
	if err := log.Close(); err != nil {
		t.Error(err)
	}
	if err := command.Process.Signal(syscall.SIGTERM); err != nil { // which it logs
		t.Error(err)
	}
	_ = command.Wait()
	if state := command.ProcessState; state.ExitCode() != 3 {
		t.Errorf("it ended with %s, not with its program's code", state)
	}
}

// TestRegisterWhenItsProgramDies: the edge is told at once that the instance has failed.
func TestRegisterWhenItsProgramDies(t *testing.T) {
	edge := newStandIn(t, false)
	port := freePorts(t, 1)[0]
	r := startRegister(t, "ends", "127.0.0.1:"+port, "--edges", edge.URL, "--port", port)
	pid := r.pid()
	edge.await("PUT " + thePath)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	line := r.says("program ended unexpectedly")
	if !strings.Contains(line, "signal=killed") || !strings.Contains(line, "ran=") {
		t.Errorf("logged %s", line)
	}
	r.ends(128 + 9)
	edge.locked(func() {
		if !slices.Equal(edge.updates, []string{"report failure users/p1"}) || slices.Contains(edge.calls, "DELETE "+thePath) {
			t.Errorf("the edge was told %v, %v", edge.updates, edge.calls)
		}
	})
}

// TestRegisterStopsWhatStays: a program that ignores SIGTERM is killed when its
// time is up, or at the second signal.
func TestRegisterStopsWhatStays(t *testing.T) {
	for name, c := range map[string]struct {
		stopTimeout string
		signals     int
	}{
		"its time is up":  {"4s", 1}, // in which it says that it was asked to end
		"a second signal": {"1h", 2},
	} {
		t.Run(name, func(t *testing.T) {
			edge := newStandIn(t, false)
			port := freePorts(t, 1)[0]
			r := startRegister(t, "stays", "127.0.0.1:"+port, "--edges", edge.URL, "--port", port, "--stop-timeout", c.stopTimeout)
			edge.await("PUT " + thePath)
			r.signal(syscall.SIGTERM)
			r.says("got terminated")
			if c.signals > 1 {
				eventually(t, "a later signal kills it", func() error {
					_ = r.command.Process.Signal(syscall.SIGTERM) // it may have ended by now
					select {
					case <-r.exited:
						return nil
					default:
						return errors.New("it runs")
					}
				})
			}
			edge.await("DELETE " + thePath)
			r.ends(128 + 9)
		})
	}
}

func TestRegisterKilledLeavesNoProgram(t *testing.T) {
	edge := newStandIn(t, false)
	port := freePorts(t, 1)[0]
	r := startRegister(t, "ends", "127.0.0.1:"+port, "--edges", edge.URL, "--port", port)
	pid := r.pid()
	edge.await("PUT " + thePath)
	r.signal(syscall.SIGKILL)
	gone(t, pid)
}

// TestRegisterNeedsAProgramThatServes: what does not serve is never registered.
func TestRegisterNeedsAProgramThatServes(t *testing.T) {
	edge := newStandIn(t, false)
	port := freePorts(t, 1)[0]
	common := []string{"--edges", edge.URL, "--port", port}

	r := startRegister(t, "exits 7", "nothing", common...)
	r.says("gives up")
	r.says("exit_code=7")
	r.ends(7)

	r = startRegister(t, "ends", "nothing", append(common, "--ready-timeout", "7s")...)
	pid := r.pid()
	if line := r.says("program is not ready yet"); !strings.Contains(line, "address=127.0.0.1:"+port) || !strings.Contains(line, "connection refused") {
		t.Errorf("logged %s", line)
	}
	if line := <-r.lines; line != "got terminated" { // 4 s later
		t.Errorf("then it said %s", line)
	}
	r.says("is not ready at 127.0.0.1:" + port + " after 7s: dial tcp 127.0.0.1:" + port + ": connect: connection refused")
	r.ends(1)
	gone(t, pid)

	r = startRegister(t, "ends", "nothing", common...)
	pid = r.pid()
	r.signal(syscall.SIGTERM)
	r.says("got terminated")
	r.ends(3)
	gone(t, pid)

	edge.locked(func() {
		if len(edge.calls) > 0 {
			t.Errorf("the edge was told: %v", edge.calls)
		}
	})
}

// TestRegisterRefused: a program that no edge will take does not continue as if it
// were registered.
func TestRegisterRefused(t *testing.T) {
	edge := newStandIn(t, true) // wants a token
	port := freePorts(t, 1)[0]
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, []byte(certificatePEM(edge.Certificate().Raw)), 0o600); err != nil {
		t.Fatal(err)
	}
	r := startRegister(t, "ends", "127.0.0.1:"+port, "--edges", edge.URL, "--ca-file", ca, "--port", port)
	pid := r.pid()
	if line := r.says("grayfed: register users/p1: PUT " + edge.URL); !strings.Contains(line, "name a file with a token") {
		t.Errorf("it says %s", line)
	}
	r.ends(1)
	gone(t, pid)
}

// TestRegisterReadsItsTokenAgain: tokens are replaced while programs run.
func TestRegisterReadsItsTokenAgain(t *testing.T) {
	edge := newStandIn(t, true)
	port := freePorts(t, 1)[0]
	dir := writeFiles(t, "ca.pem", certificatePEM(edge.Certificate().Raw), "token", standInToken)
	startRegister(t, "ends", "127.0.0.1:"+port, "--edges", edge.URL, "--port", port, "--ttl", "1s",
		"--ca-file", filepath.Join(dir, "ca.pem"), "--token-file", filepath.Join(dir, "token"))
	edge.await("POST " + thePath + "/heartbeat")
	edge.locked(func() { edge.token, edge.calls = "the-next-token-of-this-edge", nil })
	if err := os.WriteFile(filepath.Join(dir, "token"), []byte("the-next-token-of-this-edge"), 0o600); err != nil {
		t.Fatal(err)
	}
	edge.await("POST " + thePath + "/heartbeat")
}

func TestRegisterCannotRun(t *testing.T) {
	common := []string{"register", "--service", "s", "--zone", "z", "--port", "1", "--"}
	refused(t, grayfed(t, append(common, "no-such-program")...), 127, "no-such-program", "not found")
	refused(t, grayfed(t, append(common, "./no/such/program")...), 127, "./no/such/program", "no such file")
	plain := filepath.Join(writeFiles(t, "plain", "text"), "plain")
	refused(t, grayfed(t, append(common, plain)...), 126, plain, "permission denied")
}

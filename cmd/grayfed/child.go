package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Exit codes as in a shell. The number of a signal is added to exitSignal.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignal        = 128
)

// child is the program that register or preview runs.
type child struct {
	name     string
	command  *exec.Cmd
	stopping atomic.Bool     // it has been asked to stop
	running  context.Context // ends when the program has exited
}

// startChild runs a command in its own process group, so that Ctrl-C does not reach it before the
// drain. If this process is killed, the kernel sends the child SIGTERM. Linux ties that to the
// parent thread, so the caller must be locked to a thread that lives as long as this process.
func startChild(args, environment []string, stdout, stderr io.Writer, log *slog.Logger) (*child, error) {
	p := &child{name: args[0], command: exec.Command(args[0], args[1:]...)}
	p.command.Stdout, p.command.Stderr, p.command.Env = stdout, stderr, append(os.Environ(), environment...)
	p.command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	if err := p.command.Start(); err != nil {
		code := exitNotExecutable
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			code = exitNotFound
		}
		return nil, exitError{code, fmt.Errorf("run %s: %w", p.name, err)}
	}
	started := time.Now()
	var exited context.CancelFunc
	p.running, exited = context.WithCancel(context.Background())
	go func() {
		defer exited()
		_ = p.command.Wait() // child.code reports the result
		p.logEnd(log, time.Since(started))
	}()
	return p, nil
}

// logEnd logs how the program ended.
func (p *child) logEnd(log *slog.Logger, ran time.Duration) {
	log = log.With("program", p.name, "ran", ran.Round(time.Millisecond))
	if status, ok := p.command.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		log = log.With("signal", status.Signal().String())
	} else {
		log = log.With("exit_code", p.code())
	}
	if p.stopping.Load() {
		log.Info("program ended")
	} else {
		log.Warn("program ended unexpectedly")
	}
}

// signal sends a signal to the process group, unless the program has exited.
func (p *child) signal(s syscall.Signal) {
	if p.running.Err() == nil {
		_ = syscall.Kill(-p.command.Process.Pid, s) // it may have ended by now
	}
}

// duplicateSignalWindow is how long after the first stop signal another one is ignored. For
// example, timeout(1) signals a process and then its group.
const duplicateSignalWindow = time.Second

// relay forwards signals until ctx ends. The caller handles the first SIGINT or SIGTERM by
// draining. The second kills the program.
func (p *child) relay(ctx context.Context) {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2)
	defer signal.Stop(signals)
	var asked time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-signals:
			switch s := s.(syscall.Signal); {
			case s != syscall.SIGINT && s != syscall.SIGTERM:
				p.signal(s)
			case asked.IsZero():
				asked = time.Now()
				p.stopping.Store(true)
			case time.Since(asked) >= duplicateSignalWindow:
				p.signal(syscall.SIGKILL)
			}
		}
	}
}

// stop ends the program: SIGTERM, and SIGKILL when it takes longer than grace.
func (p *child) stop(grace time.Duration) {
	p.stopping.Store(true)
	p.signal(syscall.SIGTERM)
	select {
	case <-p.running.Done():
	case <-time.After(grace):
		p.signal(syscall.SIGKILL)
		<-p.running.Done()
	}
}

// stopGroup is like stop, but also ends the processes that the program has started, as go run does,
// even if they are stopped or the program has exited.
func (p *child) stopGroup(grace time.Duration) {
	p.stopping.Store(true)
	group := -p.command.Process.Pid
	_, _ = syscall.Kill(group, syscall.SIGTERM), syscall.Kill(group, syscall.SIGCONT) // it may be empty
	for deadline := time.Now().Add(grace); syscall.Kill(group, 0) == nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			_ = syscall.Kill(group, syscall.SIGKILL) // as above
			break
		}
	}
	p.stop(0) // in case it has left its group
}

// code returns the exit code as a shell would. The program must have exited.
func (p *child) code() int {
	status, ok := p.command.ProcessState.Sys().(syscall.WaitStatus)
	if ok && status.Signaled() {
		return exitSignal + int(status.Signal())
	}
	return p.command.ProcessState.ExitCode()
}

// readiness is the check that the program must pass before it is registered.
type readiness struct {
	address  string
	protocol federation.Protocol
	path     string // if empty, accepting a connection is enough
	timeout  time.Duration
}

// slowStart is how long a program may take to be ready before that is logged.
const slowStart = 3 * time.Second

// await polls until the program serves or ctx ends.
func (r readiness) await(ctx context.Context, name string, log *slog.Logger) error {
	limited, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	slow := time.After(slowStart)
	var failure error
	for {
		err := r.check(limited)
		if err == nil {
			return nil
		}
		if timeout, ok := errors.AsType[net.Error](err); failure == nil || !ok || !timeout.Timeout() {
			failure = err // a timeout would hide a more useful earlier error
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-limited.Done():
			return fmt.Errorf("%s is not ready at %s after %s: %w; is the port right, and does it listen on that address?", name, r.address, r.timeout, failure)
		case <-slow:
			log.Info("program is not ready yet, so it gets no requests; is the port right, and does it listen on this address?",
				"program", name, "address", r.address, "ready_timeout", r.timeout, "error", failure)
		case <-ticker.C:
		}
	}
}

func (r readiness) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if r.path == "" {
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, "tcp", r.address)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		Protocols:         new(http.Protocols),
		// The edges verify the certificate. Here it may be for a name that only they use.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // as Kubernetes' probes
	}
	transport.Protocols.SetHTTP1(r.protocol == federation.HTTP1 || r.protocol == federation.HTTPS)
	transport.Protocols.SetHTTP2(r.protocol == federation.H2)
	transport.Protocols.SetUnencryptedHTTP2(r.protocol == federation.H2C)
	scheme := "http"
	if r.protocol == federation.H2 || r.protocol == federation.HTTPS {
		scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+r.address+r.path, nil)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	if response.StatusCode/100 != 2 {
		err = fmt.Errorf("GET %s: %s", r.path, response.Status)
	}
	return errors.Join(err, response.Body.Close())
}

package main

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/template"
	"time"

	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
)

const (
	self         = "/proc/self/exe"
	stopTimeout  = 3 * time.Second // between SIGTERM and SIGKILL
	readyTimeout = 20 * time.Second
)

//go:embed configs
var configs embed.FS

// group owns the processes of one measurement and the folder with their files.
type group struct {
	dir       string
	env       []string // for the processes that start next, in addition to the usual variables
	processes []*process
}

// inGroup calls measure with a new group and then stops the group. A process that exits
// unexpectedly is an error.
func (b *bench) inGroup(measure func(*group) error) error {
	dir, err := os.MkdirTemp(b.root.dir, "run-")
	if err != nil {
		return err
	}
	g := &group{dir: dir}
	defer g.stop()
	if err = measure(g); err != nil {
		return err
	}
	for _, p := range slices.Concat(b.root.processes, g.processes) {
		if !p.mayExit {
			err = errors.Join(err, p.alive())
		}
	}
	return err
}

func (g *group) path(file string) string { return filepath.Join(g.dir, file) }

// render fills the template configs/name.tmpl and writes it to a file in the group's folder.
func (g *group) render(file, name string, data any) error {
	t, err := template.ParseFS(configs, "configs/"+name+".tmpl")
	if err != nil {
		return err
	}
	var text bytes.Buffer
	if err := t.Option("missingkey=error").Execute(&text, data); err != nil {
		return err
	}
	return os.WriteFile(g.path(file), text.Bytes(), 0o600)
}

// stop stops the processes in the reverse order of their start.
func (g *group) stop() {
	for _, p := range slices.Backward(g.processes) {
		p.stop()
	}
}

// process is a child that leads a Unix process group of its own.
type process struct {
	name    string
	pid     int
	address string // where it listens, if startServer started it
	log     string // the file with its output
	mayExit bool
	cmd     *exec.Cmd
	exited  chan struct{}
}

// start runs a program in the group's folder.
func (g *group) start(name, program string, args ...string) (*process, error) {
	return g.startLimited(0, name, program, args...)
}

// startLimited is like start, but limits a Go program to the given number of processors,
// unless that is 0. Only proxies are limited, so that etcd does not become the bottleneck.
func (g *group) startLimited(workers int, name, program string, args ...string) (*process, error) {
	log, err := os.CreateTemp(g.dir, name+"-*.log")
	if err != nil {
		return nil, err
	}
	defer log.Close() // the child has its own copy
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = g.dir, append(os.Environ(), "LC_ALL=C", "HOME="+g.dir, "XDG_DATA_HOME="+g.dir, "XDG_CONFIG_HOME="+g.dir)
	cmd.Env = append(cmd.Env, g.env...)
	if workers > 0 {
		cmd.Env = append(cmd.Env, "GOMAXPROCS="+strconv.Itoa(workers))
	}
	cmd.Stdout, cmd.Stderr = log, log
	// Not SIGKILL: nginx's master must stop its workers. Linux sends the signal when the
	// parent thread exits, which in Go only threads locked to a goroutine do early.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p := &process{name: name, pid: cmd.Process.Pid, log: log.Name(), cmd: cmd, exited: make(chan struct{})}
	g.processes = append(g.processes, p)
	go p.reap()
	return p, nil
}

// startServer runs a server on a free port and waits until it listens.
func (g *group) startServer(ctx context.Context, name string, newServer func(address string) server) (*process, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return nil, err
	}
	p, err := g.start(name, self, serverArgs(newServer(addresses[0]))...)
	if err != nil {
		return nil, err
	}
	p.address = addresses[0]
	return p, p.awaitListener(ctx, p.address)
}

// reap waits for the process to exit and kills the rest of its process group. It does so
// while the process is a zombie, so that the group's id cannot have been reused.
func (p *process) reap() {
	for errors.Is(unix.Waitid(unix.P_PID, p.pid, nil, unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
	}
	_ = unix.Kill(-p.pid, unix.SIGKILL)
	_ = p.cmd.Wait() // the result is in cmd.ProcessState
	close(p.exited)
}

func (p *process) signal(s syscall.Signal) {
	p.mayExit = true
	_ = p.cmd.Process.Signal(s) // it may have exited already
}

// stop returns when the process has exited.
func (p *process) stop() {
	p.signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(stopTimeout):
		p.signal(syscall.SIGKILL)
		<-p.exited
	}
}

// alive returns an error if the process has exited.
func (p *process) alive() error {
	select {
	case <-p.exited:
		return fmt.Errorf("%s exited unexpectedly (%v), last output:\n%s", p.name, p.cmd.ProcessState, p.tail())
	default:
		return nil
	}
}

// output waits for the process to exit successfully and returns what it printed.
func (p *process) output(ctx context.Context) (string, error) {
	p.mayExit = true
	select {
	case <-ctx.Done():
		return "", fmt.Errorf("wait for %s: %w", p.name, ctx.Err())
	case <-p.exited:
	}
	if !p.cmd.ProcessState.Success() {
		return "", p.alive()
	}
	text, err := os.ReadFile(p.log)
	return string(text), err
}

// tail returns the end of the process's output, for an error message.
func (p *process) tail() string {
	text, _ := os.ReadFile(p.log)
	return strings.TrimSpace(string(text[max(0, len(text)-2000):]))
}

// poll repeats check until it passes. It gives up when the process exits.
func (p *process) poll(ctx context.Context, interval, timeout time.Duration, check func() error) error {
	for start := time.Now(); ; pause(interval) {
		err := check()
		if err == nil {
			return nil
		}
		if err := errors.Join(p.alive(), ctx.Err()); err != nil {
			return err
		}
		if time.Since(start) > timeout {
			return fmt.Errorf("%s is not ready after %v: %w, last output:\n%s", p.name, timeout, err, p.tail())
		}
	}
}

// await is poll for waits that are not measured.
func (p *process) await(ctx context.Context, check func() error) error {
	return p.poll(ctx, 50*time.Millisecond, readyTimeout, check)
}

func (p *process) awaitListener(ctx context.Context, address string) error {
	return p.await(ctx, func() error {
		conn, err := net.DialTimeout("tcp4", address, time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// freeAddresses returns n unused loopback addresses that no concurrent test or lab gets.
func freeAddresses(n int) (addresses []string, err error) {
	ports, err := freeport.Take(n)
	for _, port := range ports {
		addresses = append(addresses, "127.0.0.1:"+strconv.Itoa(port))
	}
	return addresses, err
}

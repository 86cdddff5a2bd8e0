package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"time"
)

// startTimeout limits how long a restarted part may take to listen.
const startTimeout = 30 * time.Second

// Kinds of parts.
const (
	etcdPart     = "etcd"
	consulPart   = "consul"
	edgePart     = "edge"
	instancePart = "instance"
)

// part is one component of the lab, with its current process.
type part struct {
	kind string
	name string // "az1/edge"
	node string // where it runs
	// Of an instance.
	id, version string
	args        []string
	address     string // where it listens; "" if addressFile has it
	// addressFile is written by the process once it listens.
	addressFile string

	// Guarded by Lab.mu.
	binary   string
	process  *process
	expected bool // its exit is not a failure of the lab
}

// Parts returns the names of the lab's processes: "az1/edge", "az1/etcd" (on loopback
// "etcd"), "az1/user-service v2-beta", "w1/consul".
func (l *Lab) Parts() []string {
	names := make([]string, len(l.parts))
	for n, p := range l.parts {
		names[n] = p.name
	}
	return names
}

// Nodes returns the lab's zones and witnesses. On loopback there is no network, and it
// returns none.
func (l *Lab) Nodes() []string {
	if !l.opts.Namespaces {
		return nil
	}
	var nodes []string
	for _, z := range l.opts.Zones {
		nodes = append(nodes, z.Name)
	}
	return append(nodes, witnesses()...)
}

func (l *Lab) part(name string) (*part, error) {
	for _, p := range l.parts {
		if p.name == name {
			return p, nil
		}
	}
	return nil, fmt.Errorf("no part %q: there are %s", name, strings.Join(l.Parts(), ", "))
}

// Pid returns the process id of a running part.
func (l *Lab) Pid(name string) (int, error) {
	_, process, err := l.running(name)
	if err != nil {
		return 0, err
	}
	return process.command.Process.Pid, nil
}

// running returns a part and its process, or an error if that has exited.
func (l *Lab) running(name string) (*part, *process, error) {
	p, err := l.part(name)
	if err != nil {
		return nil, nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.process == nil || !p.process.running() {
		return nil, nil, fmt.Errorf("%s is not running: %w", name, os.ErrProcessDone)
	}
	return p, p.process, nil
}

// Signal sends a signal to a part. If the part exits because of it, the lab keeps
// running. After SIGKILL, Signal waits for the exit. Signal 0 only checks that the part
// is running. For a part that has exited, the error wraps [os.ErrProcessDone].
func (l *Lab) Signal(name string, signal syscall.Signal) error {
	p, process, err := l.running(name)
	if err != nil {
		return err
	}
	if signal != 0 && signal != syscall.SIGSTOP && signal != syscall.SIGCONT {
		l.mu.Lock()
		p.expected = true
		l.mu.Unlock()
	}
	err = process.command.Process.Signal(signal)
	if errors.Is(err, os.ErrProcessDone) || err == nil && signal == syscall.SIGKILL {
		<-process.exited // so that the caller can restart it
	}
	return err
}

// SetBinary sets the program for a part's next start. "" restores the lab's own.
func (l *Lab) SetBinary(name, path string) error {
	p, err := l.part(name)
	if err != nil {
		return err
	}
	if path == "" {
		path = l.program(p)
	} else if err := executable(path); err != nil {
		return fmt.Errorf("program of %s: %w", name, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p.binary = path
	return nil
}

func executable(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.IsDir() || info.Mode()&0o111 == 0 {
		return fmt.Errorf("%s is not executable", path)
	}
	return nil
}

// Start restarts a part with its previous arguments and waits until it listens. It fails
// if the part is already running or exits first. A part that does not listen in time is
// killed, so that it can be started again.
func (l *Lab) Start(ctx context.Context, name string) error {
	p, err := l.part(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	process, err := l.start(p)
	if err != nil {
		return err
	}
	for err := l.listens(ctx, p); err != nil; err = l.listens(ctx, p) {
		select {
		case <-ctx.Done():
			_ = process.command.Process.Kill() // it may have ended by now
			<-process.exited
			return fmt.Errorf("start %s: it does not listen: %w", name, err)
		case <-process.exited:
			return fmt.Errorf("start %s: it exited before listening: %s", name, process.describe())
		case <-time.After(pollInterval):
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p.expected = false
	return nil
}

// start starts a part's process. The caller handles an exit before the part listens.
func (l *Lab) start(p *part) (*process, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.ended: // nothing would stop the process
		return nil, fmt.Errorf("start %s: the lab has ended", p.name)
	default:
	}
	if p.process != nil && p.process.running() {
		return nil, fmt.Errorf("start %s: it is already running", p.name)
	}
	if p.addressFile != "" {
		if err := os.Remove(p.addressFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("start %s: %w", p.name, err)
		}
	}
	process, err := startProcess(p.name, l.Namespace(p.node), p.binary, p.args, l.out)
	if err != nil {
		return nil, err
	}
	p.process, p.expected = process, true
	l.watchers.Go(func() {
		<-process.exited
		select {
		case l.exits <- exit{p, process}:
		case <-l.ended:
		}
	})
	return process, nil
}

// listens checks that a part accepts connections from its own node, which network faults
// do not affect.
func (l *Lab) listens(ctx context.Context, p *part) error {
	address, err := l.addressOf(p)
	if err != nil {
		return err
	}
	conn, err := l.dial(ctx, p.node, address)
	if err != nil {
		return err
	}
	return conn.Close()
}

func (l *Lab) addressOf(p *part) (string, error) {
	if p.addressFile == "" {
		return p.address, nil
	}
	text, err := os.ReadFile(p.addressFile)
	if err != nil {
		return "", fmt.Errorf("%s has not written its address file: %w", p.name, err)
	}
	return string(text), nil
}

// dial connects from inside a node.
func (l *Lab) dial(ctx context.Context, node, address string) (conn net.Conn, err error) {
	var dialer net.Dialer
	if l.network == nil {
		return dialer.DialContext(ctx, "tcp", address)
	}
	err = l.network.within(node, func() (err error) {
		conn, err = dialer.DialContext(ctx, "tcp", address)
		return err
	})
	return conn, err
}

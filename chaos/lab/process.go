package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation/guard"
)

// grace is the time between SIGTERM and SIGKILL.
const grace = 5 * time.Second

// process is one child of the lab.
type process struct {
	name    string // "az1/edge", as its log lines are prefixed
	command *exec.Cmd
	exited  chan struct{} // closed when it has ended and its output is drained
	err     error         // set before exited is closed
}

// startProcess runs binary in a network namespace, or in the caller's if that is "". It copies
// the output to out, with name before each line.
func startProcess(name, namespace, binary string, args []string, out *lineWriter) (*process, error) {
	p := &process{name: name, command: exec.Command(binary, args...), exited: make(chan struct{})}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p.command.Stdout, p.command.Stderr = writer, writer
	// A separate process group keeps Ctrl-C from the children, so the lab can stop them in
	// order. Pdeathsig kills them if the lab is killed.
	p.command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		// Linux sends Pdeathsig when the thread that started the child ends, not the process.
		// So this goroutine keeps its thread until the child has exited.
		runtime.LockOSThread()
		var err error
		if namespace == "" {
			err = guard.Do(p.command.Start)
		} else {
			err = inNamespace(namespace, p.command.Start) // the child inherits it
		}
		if started <- err; err == nil {
			p.wait(reader, out)
			runtime.UnlockOSThread()
		}
	}()
	if err := errors.Join(<-started, writer.Close()); err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), reader.Close())
	}
	return p, nil
}

func (p *process) wait(output io.ReadCloser, out *lineWriter) {
	defer close(p.exited)
	copied := make(chan struct{})
	var copyErr error
	go func() {
		defer close(copied)
		copyErr = guard.Do(func() error {
			out.copy(p.name, output)
			return nil
		})
		_, _ = io.Copy(io.Discard, output) // a process blocks if its output is not read
	}()
	p.err = p.command.Wait()
	select {
	case <-copied:
	case <-time.After(time.Second): // a grandchild holds the pipe open
	}
	closed := output.Close()
	<-copied
	p.err = errors.Join(p.err, closed, copyErr)
}

// running reports whether the process has not ended.
func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// killed reports whether the process was ended by a signal instead of failing by itself.
func (p *process) killed() bool {
	exit, ok := errors.AsType[*exec.ExitError](p.err)
	if !ok {
		return false
	}
	status, ok := exit.Sys().(syscall.WaitStatus)
	return ok && status.Signaled()
}

func (p *process) describe() string {
	if p.err == nil {
		return "exited"
	}
	return p.err.Error()
}

// terminate sends SIGTERM to the parts and waits for them. It kills those that are still running
// after the grace period, or when ctx ends.
func terminate(ctx context.Context, parts []*part) {
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	parts = slices.DeleteFunc(parts, func(p *part) bool { return p.process == nil })
	for _, p := range parts {
		child := p.process.command.Process
		_ = child.Signal(syscall.SIGTERM)
		_ = child.Signal(syscall.SIGCONT)                   // a frozen process handles no signals
		context.AfterFunc(ctx, func() { _ = child.Kill() }) // does nothing after the exit
	}
	for _, p := range parts {
		<-p.process.exited
	}
}

// lineWriter writes whole lines of several processes to one writer.
type lineWriter struct {
	mu    sync.Mutex
	out   io.Writer
	width int // prefixes are padded to it
}

// maxLine is the length in bytes at which log lines are truncated.
const maxLine = 64 << 10

func (w *lineWriter) copy(name string, from io.Reader) {
	lines := bufio.NewReaderSize(from, maxLine)
	for {
		line, prefix, err := lines.ReadLine()
		if err != nil {
			return
		}
		w.print(name, string(line))
		for prefix && err == nil {
			_, prefix, err = lines.ReadLine()
		}
	}
}

func (w *lineWriter) print(name, line string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, _ = fmt.Fprintf(w.out, "%-*s | %s\n", w.width, name, line)
}

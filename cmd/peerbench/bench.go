package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// bench is one run of the program.
type bench struct {
	settings
	progress  io.Writer
	programs  map[string]string // paths by name
	openFiles int               // the limit per process
	// settle is the wait before memory is read. It lets a process release what it no
	// longer needs.
	settle time.Duration

	root    *group // owns the origins and the folder of the run
	origins [2]*process
	cert    certificate
}

// newBench checks that the machine has what the run needs. It starts nothing.
func newBench(s settings, progress io.Writer) (b *bench, err error) {
	if len(s.peers()) == 0 {
		return nil, fmt.Errorf("nothing to measure: mode %s has none of %v", s.Mode, s.Only)
	}
	b = &bench{settings: s, progress: progress, settle: 5 * time.Second, programs: make(map[string]string)}
	for _, name := range s.neededPrograms() {
		if b.programs[name], err = s.findProgram(name); err != nil {
			return nil, err
		}
	}
	if b.openFiles, err = raiseOpenFiles(); err != nil {
		return nil, fmt.Errorf("raise the limit of open files: %w", err)
	}
	if need := s.Idle + 1000; s.Mode == "idle" && b.openFiles < need {
		return nil, fmt.Errorf("%d idle connections need %d open files, but the limit is %d: raise it with ulimit -n", s.Idle, need, b.openFiles)
	}
	return b, nil
}

// findProgram returns a program's path. It also searches sbin, which PATH often lacks.
func (s settings) findProgram(name string) (string, error) {
	if name == peerGrayfed {
		path, err := filepath.Abs(s.Grayfed)
		if err != nil {
			return "", err
		}
		return exec.LookPath(path)
	}
	for _, dir := range []string{"", "/usr/local/sbin/", "/usr/sbin/", "/sbin/"} {
		if path, err := exec.LookPath(dir + name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not installed: cmd/peerbench/install.sh installs it from Debian's packages", name)
}

// raiseOpenFiles raises the limit that children inherit, and returns the new limit.
func raiseOpenFiles() (int, error) {
	const want = 65536 // enough for mode idle
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, err
	}
	if syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: want, Max: max(want, limit.Max)}) == nil {
		return want, nil
	}
	limit.Cur = limit.Max // raising the hard limit needs privileges
	return int(limit.Cur), syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
}

// run takes the mode's measurements and cleans up.
func (b *bench) run(ctx context.Context) (r *report, err error) {
	dir, err := os.MkdirTemp("", "peerbench-")
	if err != nil {
		return nil, err
	}
	b.root = &group{dir: dir}
	defer func() {
		b.root.stop()
		if b.Keep {
			b.logf("kept %s", dir)
		} else {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	if err := b.prepare(ctx); err != nil {
		return nil, err
	}
	r = &report{Mode: b.Mode, Settings: b.settings, Started: time.Now().UTC(), Machine: readMachine(ctx, b.programs)}
	return r, b.mode.run(b, ctx, r)
}

// prepare starts the origins and creates the certificate.
func (b *bench) prepare(ctx context.Context) (err error) {
	for i, release := range releases {
		b.origins[i], err = b.root.startServer(ctx, "origin-"+release, func(address string) server {
			return &origin{Address: address, Release: release}
		})
		if err != nil {
			return err
		}
	}
	b.cert, err = newCertificate(b.root.path("pair.pem"))
	return err
}

// logf prints a line of progress.
func (b *bench) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(b.progress, format+"\n", args...)
}

// settledMemory waits for b.settle and returns the memory of p.
func (b *bench) settledMemory(ctx context.Context, p *process) (memory, error) {
	sleep(ctx, b.settle)
	used, err := readUsage("/proc")
	return used[p.pid].Memory, errors.Join(err, ctx.Err(), p.alive())
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// pause sleeps in the kernel, because Go's timers round up to milliseconds in an idle program.
func pause(d time.Duration) {
	for rest := syscall.NsecToTimespec(int64(d)); d > 0; {
		if !errors.Is(syscall.Nanosleep(&rest, &rest), syscall.EINTR) {
			return
		}
	}
}

// pace calls send count times, rate times per second, or until ctx ends.
func pace(ctx context.Context, count, rate int, send func(n int, due time.Time)) {
	start := time.Now()
	for n := 0; n < count && ctx.Err() == nil; n++ {
		due := start.Add(time.Duration(n) * time.Second / time.Duration(rate))
		pause(time.Until(due))
		send(n, due)
	}
}

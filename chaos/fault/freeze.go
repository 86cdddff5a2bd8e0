package fault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// newFreeze suspends processes: their sockets stay open, but nothing answers.
func newFreeze(b *builder) *plan {
	processes, parts := b.processes(), b.parts()
	freeze := func(_ context.Context, u *undo, part string) error {
		if err := processes.Signal(part, syscall.SIGSTOP); err != nil {
			return err
		}
		u.push("resume "+part, func(context.Context) error {
			if err := processes.Signal(part, syscall.SIGCONT); !errors.Is(err, os.ErrProcessDone) {
				return err
			}
			return nil // it was killed in the meantime
		})
		return nil
	}
	frozen := func(ctx context.Context, pids Pids, part string) error {
		pid, err := pids.Pid(part)
		if err != nil {
			return err
		}
		// The signal takes a moment to reach all threads.
		return await(ctx, pollInterval, func() error { return stopped(pid) })
	}
	return &plan{name: "freeze " + list(parts), do: injectEach(parts, freeze), effect: checkEach(b, parts, frozen)}
}

// stopped checks that a process is suspended. It reads "pid (name) state ..." of
// proc_pid_stat(5), where the name may contain parentheses.
func stopped(pid int) error {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return fmt.Errorf("check whether process %d is stopped: %w", pid, err)
	}
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) == 0 || string(fields[0]) != "T" {
		return fmt.Errorf("process %d is still running", pid)
	}
	return nil
}

package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
)

const (
	// maxOutput is how many bytes of a command's output its error includes.
	maxOutput = 1000
	// outputDelay limits reading after a command has exited. A child that it left running
	// may keep the output open forever.
	outputDelay = time.Second
	// injectGrace is how long an inject command may continue after its run ends. If it were
	// killed at once, what it started on another machine could take effect after the revert.
	injectGrace = 10 * time.Second
)

// commands injects and reverts faults in a real deployment.
type commands struct {
	dir    string // where they run
	byKind map[string]command
}

var _ fault.Commands = commands{}

// Command implements fault.Commands.
func (c commands) Command(spec fault.Spec) (fault.Fault, bool) {
	own, ok := c.byKind[spec.Kind]
	if !ok {
		return nil, false
	}
	own.Timeout = cmp.Or(own.Timeout, defaultCommandTimeout)
	name := strings.TrimSpace(spec.Kind + " " + strings.Join(slices.Concat(spec.Parts, spec.From, spec.Zones), ", "))
	if len(spec.To) > 0 {
		name += " to " + strings.Join(spec.To, ", ")
	}
	return &commandFault{command: own, dir: c.dir, environment: spec.Environment(), name: name, grace: injectGrace}, true
}

// commandFault is a fault that the operator's commands implement.
type commandFault struct {
	command     command
	dir         string
	environment []string
	name        string
	grace       time.Duration
	begun       bool // there may be something to revert
}

var _ fault.Fault = (*commandFault)(nil)

// Inject implements fault.Fault. After ctx ends, the command gets a grace period.
func (f *commandFault) Inject(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	f.begun = true
	running, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()
	stop := context.AfterFunc(ctx, func() {
		sleep(running, f.grace)
		kill()
	})
	defer stop()
	return f.run(running, f.command.Inject)
}

// Revert implements fault.Fault. Only the command's own timeout applies, because
// interrupting it could leave the deployment broken.
func (f *commandFault) Revert(ctx context.Context) error {
	if !f.begun {
		return nil
	}
	err := f.run(context.WithoutCancel(ctx), f.command.Revert)
	f.begun = err != nil
	return err
}

// String implements fault.Fault.
func (f *commandFault) String() string { return f.name }

// run runs a command. At the timeout it kills the command and its children; children
// that outlive a normal exit keep running. It writes no files, since the fault may be a
// full disk.
func (f *commandFault) run(ctx context.Context, argv []string) error {
	limited, cancel := context.WithTimeout(ctx, f.command.Timeout)
	defer cancel()
	program := exec.CommandContext(limited, argv[0], argv[1:]...)
	program.Dir = f.dir
	program.Env = append(os.Environ(), f.environment...)
	output := &Tail{Max: maxOutput}
	program.Stdout, program.Stderr = output, output
	program.WaitDelay = outputDelay
	// A separate process group, so that Ctrl-C reaches only the drill.
	program.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	program.Cancel = func() error { return syscall.Kill(-program.Process.Pid, syscall.SIGKILL) }
	failed := program.Run()
	if failed == nil || errors.Is(failed, exec.ErrWaitDelay) { // ErrWaitDelay: it succeeded and left a child running
		return nil
	}
	if ctx.Err() == nil && limited.Err() != nil {
		failed = fmt.Errorf("timed out after %s", f.command.Timeout)
	}
	if text := strings.TrimSpace(output.String()); text != "" {
		failed = fmt.Errorf("%w: %s", failed, text)
	}
	return fmt.Errorf("%s: %w", f.line(argv), failed)
}

// line returns the shell line that runs the command by hand.
func (f *commandFault) line(argv []string) string {
	words := make([]string, 0, 3+len(f.environment)+len(argv))
	if f.dir != "" {
		words = append(words, "cd", quoted(f.dir), "&&")
	}
	for _, assignment := range f.environment {
		name, value, _ := strings.Cut(assignment, "=")
		words = append(words, name+"="+quoted(value))
	}
	for _, word := range argv {
		words = append(words, quoted(word))
	}
	return strings.Join(words, " ")
}

// quoted quotes a word for a POSIX shell. The result has one line, as verdicts do.
func quoted(word string) string {
	if lines := strings.Split(word, "\n"); len(lines) > 1 {
		for i := range lines {
			lines[i] = quoted(lines[i])
		}
		return `"$(printf '%s\n' ` + strings.Join(lines, " ") + `)"`
	}
	if regexp.MustCompile(`^[\w./:=,@%+-]+$`).MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Tail keeps the last Max bytes written to it. It is not safe for concurrent use.
type Tail struct {
	Max  int
	kept []byte
}

// Write implements io.Writer.
func (t *Tail) Write(text []byte) (int, error) {
	t.kept = append(t.kept, text...)
	t.kept = t.kept[max(0, len(t.kept)-t.Max):]
	return len(text), nil
}

func (t *Tail) String() string { return string(t.kept) }

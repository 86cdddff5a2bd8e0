package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/edge/api"
)

// operator runs commands in a folder and a workspace of its own.
type operator struct {
	t    *testing.T
	dev  *dev
	name string // of the workspace
	dir  string
}

func newOperator(t *testing.T, d *dev, workspace string) *operator {
	return &operator{t: t, dev: d, name: workspace, dir: t.TempDir()}
}

// command returns a shell that runs a script, with grayfed on its PATH.
func (o *operator) command(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(o.t.Context(), deadline)
	o.t.Cleanup(cancel)
	command := exec.CommandContext(ctx, "sh", "-c", script)
	command.Dir = o.dir
	command.Env = append(os.Environ(), "PATH="+filepath.Dir(binary(o.t))+":"+os.Getenv("PATH"),
		edgeEnv+"="+o.dev.admin[0], workspaceEnv+"="+o.name, tokenFileEnv+"=", caFileEnv+"=",
		"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1", "GIT_CEILING_DIRECTORIES="+filepath.Dir(o.dir))
	return command
}

// start starts a script. wait checks its exit code, and that its output has all the texts.
func (o *operator) start(script string) (wait func(code int, says ...string) result) {
	o.t.Helper()
	command := o.command(script)
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Start(); err != nil {
		o.t.Fatal(err)
	}
	return func(code int, says ...string) result {
		o.t.Helper()
		_ = command.Wait() // the exit code says the same
		got := result{stdout.String(), stderr.String(), command.ProcessState.ExitCode()}
		if got.code != code || !containsAll(got.stdout+got.stderr, says) {
			o.t.Fatalf("%s: exit code %d, want %d and %q\n%s%s", script, got.code, code, says, got.stdout, got.stderr)
		}
		return got
	}
}

// run is start and wait.
func (o *operator) run(script string, code int, says ...string) result {
	o.t.Helper()
	return o.start(script)(code, says...)
}

func (o *operator) write(file, text string) {
	o.t.Helper()
	if err := os.WriteFile(filepath.Join(o.dir, file), []byte(text), 0o600); err != nil {
		o.t.Fatal(err)
	}
}

// route writes NAME.yaml with a route whose name and path begin with the workspace's name.
func (o *operator) route(name, path string) {
	o.t.Helper()
	o.write(name+".yaml", fmt.Sprintf(`# The route %[2]s.
apiVersion: grayfed/v1
kind: Route
metadata: { name: %[1]s-%[2]s }
spec:
  path: /%[1]s%[3]s
  upstream: http://127.0.0.1:1
`, o.name, name, path))
}

// serves checks that all edges have routes for exactly these paths in the workspace. It does not
// wait, because a command that has ended promises that.
func (o *operator) serves(paths ...string) {
	o.t.Helper()
	for zone := range o.dev.admin {
		var list api.Routes
		o.dev.get(zone, "/v1/routes", &list)
		var got []string
		for _, r := range list.Routes {
			if strings.HasPrefix(r.ID, o.name+"-") {
				got = append(got, strings.TrimPrefix(r.Path, "/"+o.name))
			}
		}
		if len(got) != len(paths) || !containsAll(strings.Join(got, " "), paths) {
			o.t.Fatalf("edge %d has the paths %q, want %q", zone+1, got, paths)
		}
	}
}

func printed[T any](t *testing.T, r result) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.stdout), &value); err != nil {
		t.Fatalf("%v:\n%s", err, r.stdout)
	}
	return value
}

// openTerminal returns both ends of a new pseudo-terminal.
func openTerminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = user.Close() })
	number, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	if program, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	return user, program
}

// inTerminal runs a command in a pseudo-terminal. If it asks, reply returns the keys to press. The
// result has the whole screen as stdout.
func (o *operator) inTerminal(script string, reply func(screen string) string) result {
	o.t.Helper()
	user, program := openTerminal(o.t)
	command := o.command("exec " + script)
	command.Stdin, command.Stdout, command.Stderr = program, program, program
	command.SysProcAttr = &unix.SysProcAttr{Setsid: true, Setctty: true}
	if err := errors.Join(command.Start(), program.Close()); err != nil {
		o.t.Fatal(err)
	}
	var screen strings.Builder
	for { // until the command ends, which makes reading fail
		if _, err := io.CopyN(&screen, user, 1); err != nil {
			break
		}
		if strings.HasSuffix(screen.String(), "[y/N] ") {
			if _, err := user.WriteString(reply(screen.String())); err != nil {
				o.t.Fatal(err)
			}
		}
	}
	_ = command.Wait() // the exit code says the same
	return result{stdout: screen.String(), code: command.ProcessState.ExitCode()}
}

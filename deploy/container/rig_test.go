package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// patience bounds every wait. It only matters when something is broken.
const patience = time.Minute

// program builds the binary once for all tests.
var program = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "grayfed-test-")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "grayfed")
	command := exec.Command("go", "build", "-o", path, "../../cmd/grayfed")
	command.Env = append(os.Environ(), "CGO_ENABLED=0") // as make builds it: the image has no C library
	if out, err := command.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w: %s", err, out)
	}
	return path, nil
})

func TestMain(m *testing.M) {
	code := m.Run()
	if path, err := program(); err == nil {
		_ = os.RemoveAll(filepath.Dir(path))
	}
	os.Exit(code)
}

func binary(t *testing.T) string {
	t.Helper()
	path, err := program()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// load returns the image in an archive for docker load.
func load(t *testing.T, archive string) (v1.Image, *v1.ConfigFile) {
	t.Helper()
	image, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	return image, config
}

// unpack writes the image's files into a new folder and returns it.
func unpack(t *testing.T, image v1.Image) string {
	t.Helper()
	root := t.TempDir()
	files := mutate.Extract(image)
	defer func() { _ = files.Close() }()
	command := exec.Command("tar", "--extract", "--numeric-owner", "--same-permissions", "--directory", root)
	command.Stdin = files
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	return root
}

// container is a process in a container of runc, as an engine would start it:
// as the image's user, without capabilities, on a read-only root.
type container struct {
	id      string
	volumes map[string]string // folders of this machine by their path in the container
	process *exec.Cmd
	exited  chan struct{}
	log     bytes.Buffer // to be read after exited
}

// options are what an engine takes from its user.
type options struct {
	args    []string          // instead of the image's
	env     []string          // NAME=VALUE, besides the image's
	mounts  map[string]string // folders and files of this machine by their path in the container, read-only
	network string            // path of a network namespace; default this machine's
}

// start runs the image, whose files are at root.
func start(t *testing.T, config *v1.ConfigFile, root string, o options) *container {
	t.Helper()
	args := config.Config.Cmd
	if o.args != nil {
		args = o.args
	}
	var user, group int
	if _, err := fmt.Sscanf(config.Config.User, "%d:%d", &user, &group); err != nil {
		t.Fatalf("user %q: %v", config.Config.User, err)
	}
	type object = map[string]any
	mounts := []object{
		{"destination": "/proc", "type": "proc", "source": "proc"},
		// Containers share their root. Without a /dev each, they race to create its files.
		{"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": []string{"mode=755"}},
	}
	for path, source := range o.mounts {
		mounts = append(mounts, object{"destination": path, "source": source, "options": []string{"rbind", "ro"}})
	}
	volumes := make(map[string]string)
	for path := range config.Config.Volumes {
		volumes[path] = newVolume(t, filepath.Join(root, path))
		mounts = append(mounts, object{"destination": path, "source": volumes[path], "options": []string{"rbind", "rw"}})
	}
	namespaces := []object{{"type": "pid"}, {"type": "mount"}, {"type": "ipc"}, {"type": "uts"}}
	if o.network != "" {
		namespaces = append(namespaces, object{"type": "network", "path": o.network})
	}
	spec, err := json.Marshal(object{
		"ociVersion": "1.0.2",
		"process": object{
			"user": object{"uid": user, "gid": group},
			"args": append(append([]string{}, config.Config.Entrypoint...), args...),
			"env":  append(append([]string{}, config.Config.Env...), o.env...), "cwd": config.Config.WorkingDir, "noNewPrivileges": true,
		},
		"root":   object{"path": root, "readonly": true},
		"mounts": mounts,
		"linux":  object{"namespaces": namespaces},
	})
	if err != nil {
		t.Fatal(err)
	}
	bundle := t.TempDir()
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), spec, 0o600); err != nil {
		t.Fatal(err)
	}
	c := &container{volumes: volumes, id: "grayfed" + strings.ReplaceAll(strings.TrimPrefix(bundle, os.TempDir()), "/", "-"), exited: make(chan struct{})}
	c.process = exec.Command("runc", "run", "--bundle", bundle, c.id)
	c.process.Stdout, c.process.Stderr = &c.log, &c.log
	if err := c.process.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = c.process.Wait()
		close(c.exited)
	}()
	t.Cleanup(func() {
		_ = exec.Command("runc", "delete", "--force", c.id).Run()
		<-c.exited
		if t.Failed() {
			t.Logf("%s:\n%s", c.id, c.log.String())
		}
	})
	return c
}

// newVolume returns a folder with the owner and the mode that the image's has, as a
// new volume of Docker and Podman has them.
func newVolume(t *testing.T, image string) string {
	t.Helper()
	info, err := os.Stat(image)
	if err != nil {
		t.Fatal(err)
	}
	volume, owner := t.TempDir(), info.Sys().(*syscall.Stat_t)
	if err := errors.Join(os.Chown(volume, int(owner.Uid), int(owner.Gid)), os.Chmod(volume, info.Mode())); err != nil {
		t.Fatal(err)
	}
	return volume
}

// exec runs another program in the container.
func (c *container) exec(args ...string) (string, error) {
	out, err := exec.Command("runc", append([]string{"exec", c.id}, args...)...).CombinedOutput()
	return string(out), err
}

// stop sends the signal and returns the exit code.
func (c *container) stop(t *testing.T, signal string) int {
	t.Helper()
	if out, err := exec.Command("runc", "kill", c.id, signal).CombinedOutput(); err != nil {
		t.Fatalf("runc kill: %v: %s", err, out)
	}
	select {
	case <-c.exited:
	case <-time.After(patience):
		t.Fatalf("the container still runs %s after %s", patience, signal)
	}
	return c.process.ProcessState.ExitCode()
}

// Package sitetest runs edges as processes, for the tests of deployment files.
package sitetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

// Timeout limits every wait in these tests. It is not a performance goal.
const Timeout = 60 * time.Second

const documents = `
apiVersion: grayfed/v1
kind: Service
metadata: { name: shop }
spec: { baseline: { version: v1 } }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: shop }
spec: { path: "/**", upstream: shop }
`

// Site is a set of edge processes with instances of a service. Each edge has its own
// loopback address, so that it can use the default ports.
type Site struct {
	T       *testing.T
	Dir     string
	Network string // the prefix "127.a.b." of all addresses; hosts from 10 up are free
	Edges   []*Edge
	// Instances is the log of the instances' registrars.
	Instances *os.File

	program string
}

// Edge is one edge of a site, running or not.
type Edge struct {
	Zone, Address, File string
	Group               uint32 // the group id of the process; 0 keeps the test's

	command *exec.Cmd
	log     *os.File
}

// Build builds grayfed and returns its path.
func Build(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "grayfed")
	if out, err := exec.Command("go", "build", "-o", program, "github.com/grayfed/grayfed/cmd/grayfed").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, out)
	}
	return program
}

// New returns a site with edges in the zones az1, az2 and so on. None runs yet.
func New(t *testing.T, program string, edges int) *Site {
	t.Helper()
	s := &Site{T: t, Dir: t.TempDir(), Network: reserve(t), program: program}
	for n := range edges {
		s.Edges = append(s.Edges, &Edge{Zone: "az" + strconv.Itoa(n+1), Address: s.Network + strconv.Itoa(n+1)})
	}
	return s
}

// Start starts the edges, and an instance in the zone of each edge that serves selects.
// settings returns an edge's additional settings. They must put the admin API on port 9081
// and the health checks on port 9181 of its address.
func (s *Site) Start(etcd string, settings func(*Edge) string, serves func(*Edge) bool) {
	s.T.Helper()
	s.Write("documents.yaml", documents)
	for _, e := range s.Edges {
		e.File = s.Write(e.Zone+".yaml", s.common(e, etcd)+settings(e))
		s.start(e)
	}
	for _, e := range s.Edges {
		s.awaitReady(e)
	}
	s.Instances = s.Log("instances")
	for _, e := range s.Edges {
		if serves(e) {
			s.instance(e)
		}
	}
	for _, e := range s.Edges {
		s.awaitRoute(e)
	}
}

// reserve returns a network that no other test uses. A listener on its last address is the
// lock.
func reserve(t *testing.T) string {
	t.Helper()
	for range 100 {
		network := fmt.Sprintf("127.%d.%d.", 1+rand.N(60), rand.N(256))
		if taken, err := net.Listen("tcp", network+"255:8443"); err == nil {
			t.Cleanup(func() { _ = taken.Close() })
			return network
		}
	}
	t.Fatal("there is no free network")
	return ""
}

// Write writes a file into the folder of the site and returns its path.
func (s *Site) Write(name, text string) string {
	s.T.Helper()
	path := filepath.Join(s.Dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return path
}

// common returns the settings that all sites share.
func (s *Site) common(e *Edge, etcd string) string {
	var peers []string
	for _, other := range s.Edges {
		peers = append(peers, strconv.Quote(other.Address+":7946"))
	}
	return fmt.Sprintf(`
id: %[1]s-edge
zone: %[1]s
region: east
data_dir: %[2]s/%[1]s
documents: %[2]s/documents.yaml
etcd: { endpoints: [%[3]q] }
gossip: { bind: "%[4]s:7946", peers: [%[5]s] }
log: { access: false }
`, e.Zone, s.Dir, etcd, e.Address, strings.Join(peers, ", "))
}

// Log opens a file whose end is shown if the test fails.
func (s *Site) Log(name string) *os.File {
	s.T.Helper()
	file, err := os.Create(filepath.Join(s.Dir, name+".log"))
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() {
		if s.T.Failed() {
			text, _ := os.ReadFile(file.Name())
			s.T.Logf("log of %s:\n%s", name, text[max(0, len(text)-8<<10):])
		}
		_ = file.Close()
	})
	return file
}

func (s *Site) start(e *Edge) {
	s.T.Helper()
	if e.log == nil {
		e.log = s.Log(e.Zone)
		s.T.Cleanup(func() { end(e.command) })
	}
	e.command = s.run(e.Group, e.log, s.program, "edge", "-c", e.File)
}

func end(command *exec.Cmd) {
	_ = command.Process.Kill() // it may have ended
	_ = command.Wait()
}

// Run starts a program that does not outlive the test.
func (s *Site) Run(log io.Writer, program string, args ...string) *exec.Cmd {
	s.T.Helper()
	return s.run(0, log, program, args...)
}

func (s *Site) run(group uint32, log io.Writer, program string, args ...string) *exec.Cmd {
	s.T.Helper()
	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = log, log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if group != 0 {
		command.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(os.Getuid()), Gid: group}
	}
	if err := command.Start(); err != nil {
		s.T.Fatal(err)
	}
	return command
}

// Restart does what "systemctl restart" does: it returns when the edge is ready.
func (s *Site) Restart(e *Edge) {
	s.T.Helper()
	if err := e.command.Process.Signal(syscall.SIGTERM); err != nil {
		s.T.Fatal(err)
	}
	if err := e.command.Wait(); err != nil {
		s.T.Errorf("edge of %s: %v", e.Zone, err)
	}
	s.start(e)
	s.awaitReady(e)
}

func (s *Site) awaitReady(e *Edge) {
	s.T.Helper()
	s.Eventually("edge of "+e.Zone+" is ready", func() error {
		response, err := http.Get("http://" + e.Address + ":9181/readyz")
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("answered %s", response.Status)
		}
		return nil
	})
}

// awaitRoute waits until an edge knows where to send a request.
func (s *Site) awaitRoute(e *Edge) {
	s.T.Helper()
	client, err := api.NewClient(api.ClientOptions{URL: "http://" + e.Address + ":9081"})
	if err != nil {
		s.T.Fatal(err)
	}
	defer client.Close()
	s.Eventually("edge of "+e.Zone+" has an endpoint", func() error {
		x, err := client.Explain(s.T.Context(), api.ExplainRequest{Path: "/"})
		if err == nil && x.Endpoint == nil {
			err = errors.New("it has none")
		}
		return err
	})
}

// Eventually waits until check returns nil.
func (s *Site) Eventually(what string, check func() error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), Timeout)
	defer cancel()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		err := check()
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			s.T.Fatalf("%s: %v", what, err)
		case <-ticker.C:
		}
	}
}

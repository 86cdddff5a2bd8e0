// Package consultest runs real Consul agents for tests.
package consultest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// oldest is the oldest supported version, which deploy/consul/fetch.sh downloads.
var oldest = version{1, 8, 7}

type version [3]int

func (v version) before(w version) bool { return slices.Compare(v[:], w[:]) < 0 }

// Binary returns the Consul on PATH if it is new enough, or else the one from `make consul`.
// Without either, the test fails.
func Binary(t testing.TB) string {
	t.Helper()
	path, _ := find(t)
	return path
}

func find(t testing.TB) (string, version) {
	t.Helper()
	if path, err := exec.LookPath("consul"); err == nil {
		if v, err := versionOf(path); err == nil && !v.before(oldest) {
			return path, v
		}
	}
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	check(t, err)
	path := filepath.Join(filepath.Dir(string(goMod)), ".cache", "consul", "consul")
	v, err := versionOf(path)
	if err != nil {
		t.Fatalf("there is no Consul agent, run `make consul`: %v", err)
	}
	return path, v
}

func versionOf(path string) (v version, err error) {
	out, err := exec.Command(path, "version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(out), "Consul v%d.%d.%d", &v[0], &v[1], &v[2])
	}
	return v, err
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

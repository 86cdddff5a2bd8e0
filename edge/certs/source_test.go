package certs

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A renewed key is often readable only by root at first. chmod changes neither its size nor its time.
func TestUnreadableKeyIsReadAgain(t *testing.T) {
	a, dir := newAuthority(t, "ca"), t.TempDir()
	pair := a.issue(1, ellipticKey(t), "x.test").write(t, dir, "x")
	s := newStore(t, Options{Name: "x", Pairs: []Pair{pair}})
	a.issue(2, ellipticKey(t), "x.test").write(t, dir, "x")
	past := time.Now().Add(-time.Hour)
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755), os.Chmod(pair.KeyFile, 0),
		os.Chtimes(pair.CertFile, past, past), os.Chtimes(pair.KeyFile, past, past)); err != nil {
		t.Fatal(err)
	}

	// root may read any file, so this thread reads as nobody. For other users the calls do nothing.
	runtime.LockOSThread()
	_ = unix.Setfsuid(65534)
	s.Reload()
	_ = unix.Setfsuid(os.Geteuid())
	runtime.UnlockOSThread()
	if s.Status()[0].Rejected == "" {
		t.Fatal("the unreadable key was not rejected")
	}

	if err := os.Chmod(pair.KeyFile, 0o600); err != nil {
		t.Fatal(err)
	}
	s.Reload()
	if serial := s.pairs[0].value.Leaf.SerialNumber.Int64(); serial != 2 || s.Status()[0].Rejected != "" {
		t.Errorf("certificate %d is active: %+v", serial, s.Status())
	}
}

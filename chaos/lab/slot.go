package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// slots is the number of labs that can run at once. Each slot has its own names and
	// addresses.
	slots = 16
	// slotFolder has one lock file per slot. The kernel releases a lock when its owner dies.
	slotFolder = "/run/grayfed-lab"
)

// slot is a lab's exclusive claim to a set of names and addresses.
type slot struct {
	number int
	lock   *os.File
}

// takeSlot locks the first free slot. It cleans up after dead labs in all slots and
// returns what it removed. If this lab dies, a later one removes folder too, unless that
// is "".
func takeSlot(ctx context.Context, folder string) (taken *slot, removed []string, err error) {
	if err := os.MkdirAll(slotFolder, 0o755); err != nil {
		return nil, nil, fmt.Errorf("take a slot for the lab: %w", err)
	}
	var owners []string
	for n := range slots {
		s, owner, err := lockSlot(n)
		if err != nil {
			return nil, nil, errors.Join(err, taken.release())
		}
		if s == nil {
			owners = append(owners, owner)
			continue
		}
		left, err := s.sweep(ctx)
		removed = append(removed, left...)
		if err == nil && taken == nil {
			taken = s
		} else if err = errors.Join(err, s.release()); err != nil {
			return nil, nil, errors.Join(err, taken.release())
		}
	}
	if taken == nil {
		return nil, nil, fmt.Errorf("all %d slots are taken by running labs: processes %s", slots, strings.Join(owners, ", "))
	}
	if err := taken.writeOwner(folder); err != nil {
		return nil, nil, errors.Join(err, taken.release())
	}
	return taken, removed, nil
}

// lockSlot locks slot n. If it is taken, lockSlot returns nil and the owner's process
// id.
func lockSlot(n int) (*slot, string, error) {
	path := filepath.Join(slotFolder, strconv.Itoa(n))
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, "", fmt.Errorf("open the lock of slot %d: %w", n, err)
	}
	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	switch {
	case err == nil:
		return &slot{number: n, lock: file}, "", nil
	case errors.Is(err, unix.EWOULDBLOCK):
		owner, _, err := readOwner(file)
		return nil, owner, errors.Join(err, file.Close())
	}
	return nil, "", errors.Join(fmt.Errorf("lock slot %d: %w", n, err), file.Close())
}

// writeOwner records this process's id and its temporary folder in the lock file.
func (s *slot) writeOwner(folder string) error {
	if err := s.lock.Truncate(0); err != nil {
		return err
	}
	_, err := s.lock.WriteAt(fmt.Appendf(nil, "%d\n%s\n", os.Getpid(), folder), 0)
	return err
}

// readOwner reads what writeOwner wrote.
func readOwner(lock *os.File) (owner, folder string, err error) {
	text, err := io.ReadAll(io.NewSectionReader(lock, 0, 1<<16))
	owner, folder, _ = strings.Cut(string(text), "\n")
	return owner, strings.TrimSuffix(folder, "\n"), err
}

// release unlocks the slot. The file stays: removing it would let two labs lock two
// files of the same name.
func (s *slot) release() error {
	if s == nil {
		return nil
	}
	return errors.Join(s.lock.Truncate(0), s.lock.Close())
}

func (s *slot) namespace(node string) string { return s.prefix() + node }
func (s *slot) prefix() string               { return fmt.Sprintf("grayfed%d-", s.number) }

// link returns the name of the caller's interface to the router.
func (s *slot) link() string { return fmt.Sprintf("grayfed%d", s.number) }

// sweep removes the slot's namespaces, link and folder, and returns their names. A
// namespace takes its devices, routing rules and packet filter with it.
func (s *slot) sweep(ctx context.Context) (removed []string, err error) {
	entries, err := os.ReadDir(namespaceFolder)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("look for namespaces of slot %d: %w", s.number, err)
	}
	// The kernel would remove the link with the router, but asynchronously, and a new lab
	// needs its name immediately.
	var commands []string
	if _, err := os.Stat("/sys/class/net/" + s.link()); err == nil {
		commands = append(commands, "link delete "+s.link())
		removed = append(removed, "link "+s.link())
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), s.prefix()) {
			commands = append(commands, "netns delete "+e.Name())
			removed = append(removed, "namespace "+e.Name())
		}
	}
	if len(commands) > 0 {
		if err := ip(ctx, "", commands...); err != nil {
			return nil, fmt.Errorf("remove what is left of slot %d: %w", s.number, err)
		}
	}
	_, folder, err := readOwner(s.lock)
	if err != nil || !strings.HasPrefix(filepath.Base(folder), folderPrefix) {
		return removed, err
	}
	if _, err := os.Stat(folder); errors.Is(err, os.ErrNotExist) {
		return removed, nil
	}
	if err := os.RemoveAll(folder); err != nil {
		return nil, fmt.Errorf("remove what is left of slot %d: %w", s.number, err)
	}
	return append(removed, "folder "+folder), nil
}

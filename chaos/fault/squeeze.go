package fault

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// emptyTimeout limits the wait for a cgroup that processes have just left.
	emptyTimeout = 5 * time.Second
	// groupPrefix starts the names of cgroups. The drill's process id follows.
	groupPrefix = "grayfed-drill-"
	// cpuPeriod is the scheduler's accounting period in microseconds. It is a tenth of the
	// default, so that a squeezed process is slow instead of pausing for long.
	cpuPeriod = 10_000
	// minQuota is the smallest quota that the kernel accepts, in microseconds.
	minQuota = 1000
)

// setting is a cgroup file and its value. A name that ends in "?" is skipped if the
// kernel has no such file.
type setting struct{ file, value string }

// squeeze limits a resource, with one cgroup per process.
type squeeze struct {
	controller string
	v1, v2     []setting
	proc       string // defaults to /proc
}

// newCPUSqueeze limits each process to a share of one CPU.
func newCPUSqueeze(b *builder) *plan {
	period, quota := strconv.Itoa(cpuPeriod), strconv.Itoa(max(cpuPeriod*b.CPU/100, minQuota))
	return b.squeeze(fmt.Sprintf("%d%% of a CPU for ", b.CPU), &squeeze{
		controller: "cpu",
		v1:         []setting{{"cpu.cfs_period_us", period}, {"cpu.cfs_quota_us", quota}},
		v2:         []setting{{"cpu.max", quota + " " + period}},
	})
}

// newMemorySqueeze limits what processes may allocate from now on: earlier pages stay
// charged to the previous cgroup. The kernel kills a process that needs more.
func newMemorySqueeze(b *builder) *plan {
	amount := strconv.FormatInt(b.Memory, 10)
	return b.squeeze(amount+" more bytes of memory for ", &squeeze{
		controller: "memory",
		v1:         []setting{{"memory.limit_in_bytes", amount}, {"memory.memsw.limit_in_bytes?", amount}},
		v2:         []setting{{"memory.max", amount}, {"memory.swap.max?", "0"}},
	})
}

// squeeze returns a fault that moves each of the spec's processes into a limited cgroup.
func (b *builder) squeeze(name string, s *squeeze) *plan {
	parts, pids := b.parts(), need[Pids](b, "processes on this machine")
	if _, err := s.locate(os.Getpid()); err != nil { // find out before the drill starts
		b.fail("%w", err)
	}
	return &plan{name: name + list(parts), do: injectEach(parts, func(_ context.Context, u *undo, part string) error {
		pid, err := pids.Pid(part)
		if err != nil {
			return err
		}
		return s.apply(u, pid, fmt.Sprintf("%s%d-%s-%d", groupPrefix, os.Getpid(), s.controller, slices.Index(parts, part)))
	})}
}

// cgroupDirs locates a process in the cgroup hierarchy.
type cgroupDirs struct {
	unified bool   // cgroup v2
	own     string // folder of the cgroup that the process is in
	parent  string // folder to make the new one in
}

// locate returns a process's cgroup and a writable folder for a new one.
func (s *squeeze) locate(pid int) (*cgroupDirs, error) {
	proc := cmp.Or(s.proc, "/proc")
	mounts, err := os.ReadFile(filepath.Join(proc, "self", "mountinfo"))
	if err != nil {
		return nil, fmt.Errorf("%w: no cgroups: %w", ErrUnsupported, err)
	}
	memberships, err := os.ReadFile(filepath.Join(proc, strconv.Itoa(pid), "cgroup"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("process %d has ended", pid)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: no cgroups: %w", ErrUnsupported, err)
	}
	h, err := s.find(string(mounts), string(memberships))
	if err != nil {
		return nil, err
	}
	if err := syscall.Access(h.parent, 2 /* W_OK */); err != nil {
		return nil, fmt.Errorf("%w: cgroup %s cannot be written: %w", ErrUnsupported, h.parent, err)
	}
	return h, nil
}

// find picks the hierarchy that has the controller, v1 first. mounts has the format of
// proc_pid_mountinfo(5); memberships has lines "id:controllers:path", see cgroups(7).
func (s *squeeze) find(mounts, memberships string) (*cgroupDirs, error) {
	for line := range strings.Lines(memberships) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) < 3 {
			continue
		}
		unified := fields[0] == "0" && fields[1] == ""
		if !unified && !hasWord(fields[1], ",", s.controller) {
			continue
		}
		root, point := s.mount(mounts, unified)
		if point == "" {
			continue
		}
		below, err := filepath.Rel(root, fields[2])
		if err != nil || below == ".." || strings.HasPrefix(below, "../") {
			continue // the cgroup is outside of the mounted part
		}
		h := &cgroupDirs{unified: unified, own: filepath.Join(point, below)}
		h.parent = h.own
		if unified {
			// A cgroup with processes cannot have limited ones below it
			// ("no internal processes"), except the root.
			if h.own != point {
				h.parent = filepath.Dir(h.own)
			}
			available, err := os.ReadFile(filepath.Join(h.parent, "cgroup.controllers"))
			if err != nil || !hasWord(string(available), " ", s.controller) {
				continue
			}
		}
		return h, nil
	}
	return nil, fmt.Errorf("%w: no cgroup controller %s here", ErrUnsupported, s.controller)
}

// mount returns which part of the hierarchy is mounted, and where.
func (s *squeeze) mount(mounts string, unified bool) (root, point string) {
	for line := range strings.Lines(mounts) {
		before, after, ok := strings.Cut(strings.TrimSpace(line), " - ")
		left, right := strings.Fields(before), strings.Fields(after)
		if !ok || len(left) < 6 || len(right) < 3 {
			continue
		}
		if unified && right[0] == "cgroup2" || !unified && right[0] == "cgroup" && hasWord(right[2], ",", s.controller) {
			return left[3], left[4]
		}
	}
	return "", ""
}

func hasWord(text, separator, word string) bool {
	return slices.Contains(strings.Split(strings.TrimSpace(text), separator), word)
}

// apply makes the cgroup, sets its limits and moves the process into it.
func (s *squeeze) apply(u *undo, pid int, name string) error {
	h, err := s.locate(pid)
	if err != nil {
		return err
	}
	settings := s.v1
	if h.unified {
		// In v2 a process has only one cgroup, so a second squeeze would end the first.
		if strings.HasPrefix(filepath.Base(h.own), groupPrefix) {
			return fmt.Errorf("%w: process %d is already squeezed, and cgroup v2 allows only one squeeze per process", ErrUnsupported, pid)
		}
		settings = s.v2
		if err := s.enable(u, h.parent); err != nil {
			return err
		}
	}
	sweep(h.parent)
	group := filepath.Join(h.parent, name)
	if err := os.Mkdir(group, 0o755); err != nil {
		return fmt.Errorf("make a cgroup: %w", err)
	}
	u.push("remove cgroup "+group, func(ctx context.Context) error { return removeGroup(ctx, group) })
	for _, set := range settings {
		file, optional := strings.CutSuffix(set.file, "?")
		err := writeFile(filepath.Join(group, file), set.value)
		if err != nil && (!optional || !errors.Is(err, fs.ErrNotExist)) {
			return fmt.Errorf("limit: %w", err)
		}
	}
	u.push(fmt.Sprintf("move process %d back to %s", pid, h.own), func(context.Context) error { return moveAll(group, h.own) })
	if err := writeFile(filepath.Join(group, "cgroup.procs"), strconv.Itoa(pid)); err != nil {
		return fmt.Errorf("move process %d: %w", pid, err)
	}
	return nil
}

// sweep removes the cgroups of drills that were killed before they could revert. The
// kernel keeps any that still has processes.
func sweep(parent string) {
	entries, _ := os.ReadDir(parent) // creating the new cgroup will report any problem
	for _, entry := range entries {
		rest, ours := strings.CutPrefix(entry.Name(), groupPrefix)
		owner, _, _ := strings.Cut(rest, "-")
		pid, err := strconv.Atoi(owner)
		if ours && err == nil && pid > 0 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = os.Remove(filepath.Join(parent, entry.Name()))
		}
	}
}

// enable makes the controller available to the children of a v2 cgroup.
func (s *squeeze) enable(u *undo, parent string) error {
	control := filepath.Join(parent, "cgroup.subtree_control")
	enabled, err := os.ReadFile(control)
	if err != nil {
		return err
	}
	if hasWord(string(enabled), " ", s.controller) {
		return nil
	}
	if err := writeFile(control, "+"+s.controller); err != nil {
		return fmt.Errorf("%w: enable controller %s: %w", ErrUnsupported, s.controller, err)
	}
	u.push("disable controller "+s.controller, func(context.Context) error { return writeFile(control, "-"+s.controller) })
	return nil
}

// moveAll moves all processes to another cgroup, including those forked in the meantime.
func moveAll(from, to string) error {
	for range 100 {
		members, err := os.ReadFile(filepath.Join(from, "cgroup.procs"))
		if errors.Is(err, fs.ErrNotExist) || err == nil && len(bytes.TrimSpace(members)) == 0 {
			return nil
		}
		if err != nil {
			return err
		}
		for _, pid := range strings.Fields(string(members)) {
			if err := writeFile(filepath.Join(to, "cgroup.procs"), pid); err != nil && !errors.Is(err, syscall.ESRCH) {
				return err
			}
		}
	}
	return errors.New("the cgroup still has processes")
}

// removeGroup removes a cgroup, waiting for processes that are exiting.
func removeGroup(ctx context.Context, group string) error {
	ctx, cancel := context.WithTimeout(ctx, emptyTimeout)
	defer cancel()
	for {
		err := os.Remove(group)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if !errors.Is(err, syscall.EBUSY) || pause(ctx, pollInterval) != nil {
			return err
		}
	}
}

// writeFile writes to an existing file.
func writeFile(path, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

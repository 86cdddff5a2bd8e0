package main

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"regexp"
	"runtime"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// machine describes where the figures were taken. Facts that cannot be read stay empty.
type machine struct {
	Processors int               `json:"processors"`
	Model      string            `json:"model"`
	Kernel     string            `json:"kernel"`
	Go         string            `json:"go"`       // that built this program
	LoadAvg    string            `json:"load_avg"` // over 1, 5 and 15 minutes, before the run
	Versions   map[string]string `json:"versions"`
}

func readMachine(ctx context.Context, programs map[string]string) machine {
	m := machine{Processors: runtime.NumCPU(), Go: runtime.Version(), Versions: make(map[string]string)}
	var name unix.Utsname
	if unix.Uname(&name) == nil {
		m.Kernel = "Linux " + unix.ByteSliceToString(name.Release[:])
	}
	proc, _ := procfs.NewDefaultFS()
	if info, _ := proc.CPUInfo(); len(info) > 0 {
		m.Model = info[0].ModelName
	}
	if load, err := proc.LoadAvg(); err == nil {
		m.LoadAvg = fmt.Sprint(load.Load1, load.Load5, load.Load15)
	}
	for name, path := range programs {
		m.Versions[name] = version(ctx, name, path)
	}
	return m
}

func version(ctx context.Context, name, path string) string {
	if info, err := buildinfo.ReadFile(path); err == nil && name == peerGrayfed {
		return info.Main.Version + " (" + info.GoVersion + ")" // Go stamps the tag or the commit
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	arg := cmp.Or(map[string]string{peerCaddy: "version", "h2load": "--version"}[name], "-v")
	output, _ := exec.CommandContext(ctx, path, arg).CombinedOutput() // wrk exits with 1
	return firstVersion(string(output))
}

func firstVersion(text string) string {
	return cmp.Or(regexp.MustCompile(`\d+\.\d\S*`).FindString(text), "unknown")
}

// memory is the sum over the processes of a process group, in bytes.
type memory struct {
	Resident  int64 `json:"rss"`      // VmRSS
	Anonymous int64 `json:"rss_anon"` // RssAnon
	Peak      int64 `json:"peak"`     // VmHWM, the highest VmRSS so far
	// PeakLargest is the highest peak of a single process. Peak counts the pages that
	// forked processes share once per process.
	PeakLargest int64 `json:"peak_largest"`
	Processes   int   `json:"processes"`
}

// usage is what a process group has used.
type usage struct {
	CPU    time.Duration // user and system time, including that of reaped children
	Memory memory
}

// readUsage returns the usage of all process groups by their id.
func readUsage(mountPoint string) (map[int]usage, error) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 wherever Go runs on Linux
	proc, err := procfs.NewFS(mountPoint)
	if err != nil {
		return nil, err
	}
	all, err := proc.AllProcs()
	groups := make(map[int]usage)
	for _, p := range all {
		stat, statErr := p.Stat()
		status, statusErr := p.NewStatus()
		if err := errors.Join(statErr, statusErr); errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			continue // it exited after it was listed
		} else if err != nil {
			return nil, err
		}
		u := groups[stat.PGRP]
		u.CPU += time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime) * tick
		u.Memory.Resident += int64(status.VmRSS)
		u.Memory.Anonymous += int64(status.RssAnon)
		u.Memory.Peak += int64(status.VmHWM)
		u.Memory.PeakLargest = max(u.Memory.PeakLargest, int64(status.VmHWM))
		u.Memory.Processes++
		groups[stat.PGRP] = u
	}
	return groups, err
}

// machineTimes are the seconds that all processors have spent since boot.
type machineTimes struct{ Busy, Steal, Total float64 }

func readMachineTimes() (machineTimes, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return machineTimes{}, err
	}
	stat, err := proc.Stat()
	t := stat.CPUTotal
	busy := t.User + t.Nice + t.System + t.IRQ + t.SoftIRQ
	return machineTimes{Busy: busy, Steal: t.Steal, Total: busy + t.Steal + t.Idle + t.Iowait}, err
}

// ownCPU returns the CPU time of this process and of its reaped children.
func ownCPU() (total time.Duration) {
	for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
		var used unix.Rusage
		_ = unix.Getrusage(who, &used) // fails only for invalid arguments
		total += time.Duration(used.Utime.Nano() + used.Stime.Nano())
	}
	return total
}

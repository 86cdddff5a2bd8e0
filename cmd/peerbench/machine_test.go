package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func statLine(pid, group int, name string, utime, stime, cutime, cstime int) string {
	return fmt.Sprintf("%d (%s) S 1 %d 1 0 -1 4194560 500 600 0 0 %d %d %d %d 20 0 4 0 12345 1000000 200%s\n",
		pid, name, group, utime, stime, cutime, cstime, strings.Repeat(" 0", 28))
}

func statusText(rss, anon, peak int) string {
	return fmt.Sprintf("Name:\tx\nVmHWM:\t%8d kB\nVmRSS:\t%8d kB\nRssAnon:\t%8d kB\nRssFile:\t 9999 kB\n", peak, rss, anon)
}

func TestUsageOfAProcessGroup(t *testing.T) {
	proc := t.TempDir()
	add := func(pid, group, ticks, rss int) {
		dir := filepath.Join(proc, strconv.Itoa(pid))
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(
			os.WriteFile(filepath.Join(dir, "stat"), []byte(statLine(pid, group, "p", ticks, ticks, ticks, ticks)), 0o600),
			os.WriteFile(filepath.Join(dir, "status"), []byte(statusText(rss, rss, rss)), 0o600),
		); err != nil {
			t.Fatal(err)
		}
	}
	add(1, 0, 1000, 1000)
	add(10, 10, 1, 10)
	add(11, 10, 2, 20)
	add(12, 10, 4, 40)
	add(13, 10, 8, 30)
	add(14, 1, 5000, 5000)
	if err := os.Mkdir(filepath.Join(proc, "15"), 0o755); err != nil {
		t.Fatal(err) // a process that ended after the listing
	}
	got, err := readUsage(proc)
	if err != nil {
		t.Fatal(err)
	}
	want := usage{CPU: 600 * time.Millisecond, Memory: memory{
		Resident: 100 << 10, Anonymous: 100 << 10, Peak: 100 << 10, PeakLargest: 40 << 10, Processes: 4}}
	if got[10] != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	if _, found := got[99]; found {
		t.Error("a process that does not exist has a usage")
	}
}

func TestReadOwnUsage(t *testing.T) {
	all, err := readUsage("/proc")
	must(t, err)
	if m := all[syscall.Getpgrp()].Memory; m.Resident <= 0 || m.Anonymous > m.Resident || m.Peak < m.Resident/2 {
		t.Errorf("implausible memory: %+v", m)
	}
	if m, err := readMachineTimes(); err != nil || m.Total <= 0 || m.Busy+m.Steal > m.Total {
		t.Errorf("implausible machine times: %+v, %v", m, err)
	}
}

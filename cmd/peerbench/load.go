package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// wrkThreads is also the lowest number of connections that wrk accepts.
const wrkThreads = 2

// load is one run of a closed-loop load generator. Half of its requests have the release tag.
type load struct {
	target
	paths       []string
	users       bool // wrk sends a user for each path, and no tags
	connections int
	streams     int           // per HTTP/2 connection
	duration    time.Duration // whole seconds
}

// loadResult is what a load generator reports. configs/wrk.lua.tmpl prints it as JSON.
type loadResult struct {
	Requests  int64            `json:"requests"` // completed
	PerSecond float64          `json:"requests_per_second"`
	P50       time.Duration    `json:"p50_ns"` // 0 with h2load
	P99       time.Duration    `json:"p99_ns"`
	Bytes     int64            `json:"bytes"`  // of response bodies; wrk includes the headers
	Errors    map[string]int64 `json:"errors"` // by kind
}

// faults returns what went wrong in the run.
func (r loadResult) faults() []string {
	list := describeCounts("%d %s", r.Errors)
	if r.Requests == 0 {
		return append(list, "no requests completed")
	}
	if size := r.Bytes / r.Requests; size < bodySize {
		return append(list, fmt.Sprintf("%d bytes read per request, less than the body", size))
	}
	return list
}

// describeCounts formats each positive count with its name, sorted by name.
func describeCounts(format string, counts map[string]int64) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] > 0 {
			list = append(list, fmt.Sprintf(format, counts[name], name))
		}
	}
	return list
}

func (l load) run(ctx context.Context, g *group) (loadResult, error) {
	ctx, cancel := context.WithTimeout(ctx, l.duration+30*time.Second) // in case the generator hangs
	defer cancel()
	switch {
	case l.duration == 0:
		return loadResult{}, nil
	case l.HTTP2:
		return l.runH2load(ctx, g)
	}
	return l.runWrk(ctx, g)
}

func (l load) runWrk(ctx context.Context, g *group) (r loadResult, err error) {
	script := map[string]any{"Host": loadHost, "TagHeader": tagHeader, "Tag": canaryRelease, "Paths": l.paths, "Users": l.users}
	if err := g.render("wrk.lua", "wrk.lua", script); err != nil {
		return r, err
	}
	p, err := g.start("wrk", "wrk", "--threads", strconv.Itoa(wrkThreads), "--connections", strconv.Itoa(l.connections),
		"--duration", fmt.Sprint(l.duration.Seconds()), "--timeout", "5s", "--script", "wrk.lua", l.Scheme()+"://"+l.Address)
	if err != nil {
		return r, err
	}
	text, err := p.output(ctx)
	if _, result, _ := strings.Cut(text, "result:"); err == nil && json.Unmarshal([]byte(result), &r) != nil {
		err = fmt.Errorf("unexpected output of wrk: %q", text)
	}
	return r, err
}

// runH2load runs two h2load processes, each with half of the connections, because one
// process sends the same headers with all requests.
func (l load) runH2load(ctx context.Context, g *group) (r loadResult, err error) {
	var halves [2]*process
	for i := range halves {
		if halves[i], err = g.start("h2load", "h2load", l.h2loadArgs((l.connections+i)/2, i == 1)...); err != nil {
			return r, err
		}
	}
	r.Errors = make(map[string]int64)
	for _, p := range halves {
		text, err := p.output(ctx)
		if err != nil {
			return r, err
		}
		if err := r.addH2load(text, l.protocol); err != nil {
			return r, fmt.Errorf("unexpected output of h2load: %w in %q", err, text)
		}
	}
	return r, nil
}

func (l load) h2loadArgs(connections int, tagged bool) []string {
	args := []string{
		"--threads=1", "--clients=" + strconv.Itoa(connections), "--max-concurrent-streams=" + strconv.Itoa(l.streams),
		fmt.Sprint("--duration=", l.duration.Seconds()), "--connection-inactivity-timeout=5", "--connect-to=" + l.Address,
		"--header=user-agent: peerbench", "--header=accept: application/json",
	}
	if tagged {
		args = append(args, "--header="+tagHeader+": "+canaryRelease)
	}
	for _, path := range l.paths[:len(l.paths)/2] {
		args = append(args, l.Scheme()+"://"+loadHost+path)
	}
	return args
}

var h2loadSummary = regexp.MustCompile(`finished in [\d.]+m?s, ([\d.]+) req/s, .*
requests: .* (\d+) done, .* (\d+) failed, .* (\d+) timeout
status codes: .* (\d+) 4xx, (\d+) 5xx
traffic: .* \((\d+)\) data`)

// addH2load adds the output of one h2load process, which must have spoken p.
func (r *loadResult) addH2load(text string, p protocol) error {
	want := []string{"Application protocol: h2c"}
	if p.TLS {
		want = []string{"Application protocol: h2", "TLS Protocol: TLSv1.3", "Cipher: " + tls.CipherSuiteName(cipherSuite)}
	}
	for _, line := range want {
		if !strings.Contains(text, line+"\n") {
			return fmt.Errorf("no line %q", line)
		}
	}
	var rate float64
	var done, failed, timeouts, status4xx, status5xx, bytes int64
	numbers := h2loadSummary.ReplaceAllString(h2loadSummary.FindString(text), "$1 $2 $3 $4 $5 $6 $7")
	if _, err := fmt.Sscan(numbers, &rate, &done, &failed, &timeouts, &status4xx, &status5xx, &bytes); err != nil {
		return fmt.Errorf("read the summary: %w", err)
	}
	r.Requests += done
	r.PerSecond += rate
	r.Bytes += bytes
	r.Errors["bad statuses"] += status4xx + status5xx
	r.Errors["timeouts"] += timeouts
	r.Errors["read errors"] += max(0, failed-status4xx-status5xx-timeouts) // failed includes the others
	return nil
}

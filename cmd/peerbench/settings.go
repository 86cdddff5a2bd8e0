package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// mode is one kind of measurement.
type mode struct {
	help     string
	run      func(*bench, context.Context, *report) error
	peers    []string // that take part
	protocol protocol
	// connections is the default of -connections. It is nil without a load generator.
	connections []int
	// goal is the highest acceptable ratio of grayfed's CPU time to the baseline's, or 0.
	goal float64
	// changes is the default of -changes. It is 0 unless the mode runs grayfed apply.
	changes int
	// runs is the default of -runs. It is 0 unless the mode ends releases.
	runs int
}

func modes() map[string]mode {
	grayfed := []string{peerGrayfed}
	return map[string]mode{
		"load": {help: "cost per request, compared with other proxies",
			run: (*bench).compare, peers: allPeers, connections: []int{64, 512}, goal: 1},
		"tls": {help: "like load, over TLS", protocol: protocol{TLS: true},
			run: (*bench).compare, peers: allPeers, connections: []int{64}, goal: 1},
		"h2": {help: "like load, HTTP/2 over TLS", protocol: protocol{TLS: true, HTTP2: true},
			run: (*bench).compare, peers: allPeers, connections: []int{32}, goal: 1.5},
		"h2c": {help: "like load, cleartext HTTP/2", protocol: protocol{HTTP2: true},
			run: (*bench).compare, peers: allPeers, connections: []int{32}},
		"routes": {help: "cost per request with many routes",
			run: (*bench).routes, peers: grayfed, connections: []int{64}, goal: 1.1},
		"idle":        {help: "memory of idle connections and edges", run: (*bench).idle, peers: []string{peerNginx, peerGrayfed}},
		"register":    {help: "time until all edges serve a new instance", run: (*bench).register, peers: grayfed},
		"kill":        {help: "failover when a zone's canaries die under load", run: (*bench).kill, peers: grayfed},
		"instances":   {help: "start time and memory with many instances", run: (*bench).instances, peers: grayfed},
		"apply":       {help: "time until all edges serve a changed route", run: (*bench).applySmall, peers: grayfed, changes: 1000},
		"apply-large": {help: "like apply, among many routes", run: (*bench).applyLarge, peers: grayfed, changes: 300},
		"apply-kill":  {help: "edges that differ after an apply, while processes are killed", run: (*bench).applyKill, peers: grayfed, changes: 200},
		"apply-git":   {help: "time from a Git commit until all edges run it", run: (*bench).applyGit, peers: grayfed, changes: 10},

		"abort":         {help: "time from an abort until the last answer of a canary", run: (*bench).abortWithEtcd, peers: grayfed, runs: 200},
		"abort-no-etcd": {help: "like abort, while etcd is down", run: (*bench).abortWithoutEtcd, peers: grayfed, runs: 200},
		"release-harm":  {help: "time until the edges stop a release whose errors rise", run: (*bench).harm, peers: grayfed, runs: 20},
		"release-users": {help: "users who change sides over steps, a lost zone and restarts", run: (*bench).releaseUsers, peers: grayfed},
		"release-cost":  {help: "cost per request with a release in progress", run: (*bench).releaseCost, peers: grayfed, connections: []int{64}},
	}
}

// settings are the validated flags.
type settings struct {
	Mode        string        `json:"mode"`
	Rounds      int           `json:"rounds"`
	Duration    time.Duration `json:"duration_ns"`
	Warmup      time.Duration `json:"warmup_ns"`
	Connections []int         `json:"connections"`
	Streams     int           `json:"streams"`
	Only        []string      `json:"only,omitempty"`
	Workers     int           `json:"workers"`
	Bucket      int           `json:"bucket"`
	Idle        int           `json:"idle_connections"`
	Grayfed     string        `json:"grayfed"`

	Registrations    int `json:"registrations"`
	RegistrationRate int `json:"registration_rate"`
	Rate             int `json:"rate"`
	Instances        int `json:"instances"`
	Changes          int `json:"changes"`
	Routes           int `json:"routes"`
	Seed             int `json:"seed"`
	Runs             int `json:"runs"`
	Parallel         int `json:"parallel"`
	Users            int `json:"users"`

	Output string `json:"-"`
	Keep   bool   `json:"-"`

	mode mode
}

func parseSettings(args []string, stderr io.Writer) (settings, error) {
	s := settings{Warmup: time.Second}
	flags := flag.NewFlagSet("peerbench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	number := func(into *int, name string, value, low, high int, help string) {
		*into = value
		flags.Func(name, fmt.Sprintf("%s (default %d)", help, value), func(text string) (err error) {
			*into, err = parseInt(text, low, high)
			return err
		})
	}
	seconds := func(into *time.Duration, name string, low, high time.Duration, help string) {
		flags.Func(name, help, func(text string) (err error) {
			if *into, err = time.ParseDuration(text); err != nil || *into < low || *into > high || *into%time.Second != 0 {
				return fmt.Errorf("allowed whole seconds from %v to %v", low, high)
			}
			return nil
		})
	}
	list := func(name, help string, add func(string) error) {
		flags.Func(name, help, func(text string) (err error) {
			for field := range strings.SplitSeq(text, ",") {
				err = cmp.Or(err, add(strings.TrimSpace(field)))
			}
			return err
		})
	}

	names, help := slices.Sorted(maps.Keys(modes())), "what to measure:\n"
	for _, name := range names {
		help += fmt.Sprintf("  %-13s %s\n", name, modes()[name].help)
	}
	flags.StringVar(&s.Mode, "mode", "load", help)
	number(&s.Rounds, "rounds", 5, 1, 100, "how often each measurement is repeated")
	seconds(&s.Duration, "duration", time.Second, 10*time.Minute, "length of one measurement (default 4s, in mode kill 10s)")
	seconds(&s.Warmup, "warmup", 0, time.Minute, "length of the load before each measurement (default 1s)")
	list("connections", "comma-separated connection counts (default 64,512 for load, 64 for routes and tls, 32 for h2 and h2c)", func(text string) error {
		n, err := parseInt(text, wrkThreads, 4096)
		s.Connections = append(s.Connections, n)
		return err
	})
	list("only", "measure only these, comma-separated: "+strings.Join(allPeers, ", "), func(name string) error {
		s.Only = append(s.Only, name)
		return oneOf("name", name, allPeers...)
	})
	number(&s.Streams, "streams", 10, 1, 100, "modes h2 and h2c: concurrent requests per connection")
	number(&s.Workers, "workers", 2, 1, 256, "worker processes or threads of each proxy")
	number(&s.Bucket, "bucket", 100, 1, 10000, "mode routes: how many routes share one literal path prefix")
	number(&s.Idle, "idle", 10000, 1, 30000, "mode idle: connections to keep open")
	number(&s.Registrations, "registrations", 1000, 1, 20000, "mode register: registrations per edge")
	number(&s.RegistrationRate, "registration-rate", 100, 1, 10000, "mode register: registrations per second")
	number(&s.Rate, "rate", 2000, 1, 50000, "modes kill, apply, apply-large, abort* and release-harm: requests per second")
	number(&s.Instances, "instances", 100000, instanceServices, 1000000, "mode instances: instances to register")
	number(&s.Changes, "changes", 0, 0, 100000, "modes apply*: changes to measure; 0 means 1000 for apply, 300 for apply-large, 200 for apply-kill and 10 for apply-git")
	number(&s.Routes, "routes", 10000, routesPerService, 100000, "modes apply-large and apply-git: routes in the documents")
	number(&s.Seed, "seed", 0, 0, math.MaxInt32, "mode apply-kill: seed of the victims and moments; 0 chooses one")
	number(&s.Runs, "runs", 0, 0, 1000, "modes abort* and release-harm: releases to end; 0 means 200 for abort* and 20 for release-harm")
	number(&s.Parallel, "parallel", 2, 1, 20, "mode release-harm: releases at once, each with the full rate")
	number(&s.Users, "users", allUsers, 1000, 10*allUsers, "mode release-users: users to ask in each pass")
	flags.StringVar(&s.Grayfed, "grayfed", "bin/grayfed", "the grayfed binary to measure")
	flags.StringVar(&s.Output, "o", "table", "output format: table or json")
	flags.BoolVar(&s.Keep, "keep", false, "keep the generated configurations and the logs, and print their folder")
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	if flags.NArg() > 0 {
		return s, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}

	s.mode = modes()[s.Mode]
	if s.Connections == nil {
		s.Connections = s.mode.connections
	}
	s.Changes = cmp.Or(s.Changes, s.mode.changes)
	s.Runs = cmp.Or(s.Runs, s.mode.runs)
	if s.Mode == "kill" {
		s.Duration = cmp.Or(s.Duration, 10*time.Second)
	}
	s.Duration = cmp.Or(s.Duration, 4*time.Second)
	return s, errors.Join(oneOf("-mode", s.Mode, names...), oneOf("-o", s.Output, "table", "json"))
}

func parseInt(text string, low, high int) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("allowed %d to %d", low, high)
	}
	return n, nil
}

func oneOf(what, value string, allowed ...string) error {
	if !slices.Contains(allowed, value) {
		return fmt.Errorf("%s: found %q, allowed %s", what, value, strings.Join(allowed, ", "))
	}
	return nil
}

// peers returns the mode's peers that -only selects.
func (s settings) peers() []string {
	return slices.DeleteFunc(slices.Clone(s.mode.peers), func(peer string) bool {
		return s.Only != nil && !slices.Contains(s.Only, peer)
	})
}

// neededPrograms returns the programs that must be installed for the run.
func (s settings) neededPrograms() []string {
	list := slices.DeleteFunc(s.peers(), func(peer string) bool { return peer == peerDirect || peer == peerGo })
	switch {
	case s.mode.protocol.HTTP2:
		return append(list, "h2load")
	case s.Mode == "apply-git":
		return append(list, "git")
	case s.mode.connections != nil:
		return append(list, "wrk")
	}
	return list
}

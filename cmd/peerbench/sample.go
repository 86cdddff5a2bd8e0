package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
)

// sample is one measurement of one proxy under load.
type sample struct {
	loadResult
	CPU       float64  `json:"cpu_us_per_request,omitempty"`        // of the proxy
	OriginCPU float64  `json:"origin_cpu_us_per_request,omitempty"` // of both origins
	Memory    memory   `json:"memory"`
	Foreign   float64  `json:"foreign_cpu"` // share of the machine that other programs used, 0 to 1
	Steal     float64  `json:"stolen_cpu"`  // share that the hypervisor withheld, 0 to 1
	Faults    []string `json:"faults,omitempty"`
	Notes     []string `json:"notes,omitempty"`
}

// measure starts a proxy, verifies it and puts it under load. Every sample has a new process,
// so that peak memory is per sample and the rounds average over memory layouts.
func (b *bench) measure(ctx context.Context, g *group, with setup, connections int) (sample, error) {
	p, err := b.startProxy(ctx, g, with)
	if err != nil {
		return sample{}, err
	}
	if with.started {
		if err := advance(ctx, p.edges, canaryRelease, rollout.CommandStart, costPercent); err != nil {
			return sample{}, err
		}
	}
	l := load{target: p.target, paths: with.paths, users: with.users, connections: connections, streams: b.Streams, duration: b.Warmup}
	warmup, err := l.run(ctx, g)
	if err != nil {
		return sample{}, fmt.Errorf("warm up: %w", err)
	}
	l.duration = b.Duration
	before, beforeErr := b.observe(ctx, p)
	result, err := l.run(ctx, g)
	after, afterErr := b.observe(ctx, p)
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return sample{}, err
	}
	s := newSample(result, before, after, with.peer != peerDirect, connections)
	if canaries := after.stats[1].Requests - before.stats[1].Requests; with.users && with.started != (100*canaries > costPercent/2*s.Requests) {
		s.Faults = append(s.Faults, fmt.Sprintf("the canary got %d of %d requests", canaries, s.Requests))
	}
	if with.accessLog {
		p.stop() // flushes the log
		err = s.checkAccessLog(p.accessLog, warmup.Requests+s.Requests)
	}
	return s, err
}

// observation holds all counters at one moment.
type observation struct {
	at      time.Time
	proxy   usage
	origins [2]usage
	self    time.Duration // CPU time of this program and of the finished load generators
	machine machineTimes
	stats   [2]originStats
}

func (b *bench) observe(ctx context.Context, p proxy) (o observation, err error) {
	for i, origin := range b.origins {
		c := newClient(origin.address)
		e, err := c.echo(ctx, "/", "")
		c.close()
		if err != nil {
			return o, errors.Join(err, origin.alive())
		}
		o.stats[i] = e.Stats
	}
	used, usageErr := readUsage("/proc")
	o.machine, err = readMachineTimes()
	o.at, o.self = time.Now(), ownCPU()
	o.origins = [2]usage{used[b.origins[0].pid], used[b.origins[1].pid]}
	if p.process != nil {
		o.proxy, err = used[p.pid], errors.Join(err, p.alive())
	}
	return o, errors.Join(usageErr, err)
}

// newSample combines a load's result with the observations before and after it.
func newSample(result loadResult, before, after observation, proxied bool, connections int) sample {
	s := sample{loadResult: result, Memory: after.proxy.Memory, Faults: result.faults()}
	var originCPU time.Duration
	var served, accepted, wrong int64
	for i := range after.origins {
		cpu := after.origins[i].CPU - before.origins[i].CPU
		if cpu > after.at.Sub(before.at)*9/10 { // an origin has one thread
			s.Notes = append(s.Notes, "an origin was saturated and may have limited requests/s")
		}
		originCPU += cpu
		served += after.stats[i].Requests - before.stats[i].Requests
		accepted += after.stats[i].Accepted - before.stats[i].Accepted
		wrong += after.stats[i].WrongRelease - before.stats[i].WrongRelease
	}
	proxyCPU := after.proxy.CPU - before.proxy.CPU
	if s.Requests > 0 {
		s.CPU = float64(proxyCPU.Microseconds()) / float64(s.Requests)
		s.OriginCPU = float64(originCPU.Microseconds()) / float64(s.Requests)
	}
	if total := after.machine.Total - before.machine.Total; total > 0 {
		ours := proxyCPU + originCPU + after.self - before.self
		s.Foreign = max(0, (after.machine.Busy-before.machine.Busy-ours.Seconds())/total)
		s.Steal = (after.machine.Steal - before.machine.Steal) / total
	}

	if proxied && wrong > 0 {
		s.Faults = append(s.Faults, fmt.Sprintf("%d requests reached the wrong release", wrong))
	}
	if served < s.Requests {
		s.Faults = append(s.Faults, fmt.Sprintf("only %d of %d requests reached an origin", served, s.Requests))
	}
	// A proxy opens its connections once, and a few more while its pools grow.
	if accepted > int64(8*connections+256) && accepted > served/100 {
		s.Faults = append(s.Faults, fmt.Sprintf("%d connections for %d requests: upstream connections are not kept alive", accepted, served))
	}
	return s
}

// checkAccessLog compares a log with the number of requests, because dropping lines saves
// CPU time. It then removes the file, which can have hundreds of megabytes.
func (s *sample) checkAccessLog(path string, requests int64) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	var lines int64
	scanner := bufio.NewScanner(file)
	for scanner.Scan() {
		lines++
	}
	switch {
	case lines == 0:
		s.Faults = append(s.Faults, "the access log is empty")
	case lines < requests-requests/1000:
		s.Notes = append(s.Notes, fmt.Sprintf("the access log lacks %.1f%% of the requests", 100*(1-float64(lines)/float64(requests))))
	}
	return errors.Join(scanner.Err(), file.Close(), os.Remove(path))
}

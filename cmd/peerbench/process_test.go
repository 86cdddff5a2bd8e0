package main

import (
	"errors"
	"slices"
	"testing"
)

func TestStopKillsTheWholeProcessGroup(t *testing.T) {
	b := testBench(t, "")
	p, err := b.root.start("shell", "/bin/sh", "-c", "sleep 300 & wait")
	must(t, err)
	await := func(what string, reached func(memory) bool) {
		must(t, b.origins[0].await(t.Context(), func() error {
			all, err := readUsage("/proc")
			if !reached(all[p.pid].Memory) {
				return errors.New(what)
			}
			return err
		}))
	}
	await("there is no grandchild", func(m memory) bool { return m.Processes == 2 })
	p.stop()
	await("the grandchild still runs", func(m memory) bool { return m.Resident == 0 }) // it may stay a zombie
}

func TestExitsAreReported(t *testing.T) {
	b := testBench(t, "")
	var p *process
	wantError(t, b.inGroup(func(g *group) (err error) {
		p, err = g.start("fails", "/bin/sh", "-c", "echo bad config; exit 3")
		must(t, err)
		wantError(t, p.await(t.Context(), func() error { return errors.New("not yet") }), "bad config")
		return nil
	}), "exit status 3")
	_, err := p.output(t.Context())
	wantError(t, err, "exit status 3")
	_, err = b.root.start("absent", b.root.path("absent"))
	wantError(t, err, "start absent")
}

func TestWorkersLimitOnlyTheProxies(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	b := testBench(t, "-workers 1")
	must(t, b.inGroup(func(g *group) error {
		etcd, edges, err := b.startFederation(t.Context(), g, threeZones[:1], setup{routes: oneRoute})
		must(t, err)
		peer, err := b.startProxy(t.Context(), g, defaultSetup(peerGo, protocol{}))
		must(t, err)
		for p, want := range map[*process]bool{etcd: false, edges[0].process: true, peer.process: true} {
			if got := slices.Contains(p.cmd.Env, "GOMAXPROCS=1"); got != want {
				t.Errorf("%s is limited: %t, want %t", p.name, got, want)
			}
		}
		return nil
	}))
}

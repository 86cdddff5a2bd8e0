package consistency

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/federation"
)

type ranges = map[string]federation.Fingerprint

func digest(text string) federation.Fingerprint { return federation.FingerprintOf(text, 0, nil) }

func manyRanges(count int) ranges {
	all := make(ranges)
	for n := range count {
		name := fmt.Sprint("service-", n)
		all[name] = digest(name)
	}
	return all
}

// cluster is edges that copy one map, which stands for etcd. Messages arrive at once.
type cluster struct {
	mu       sync.Mutex
	etcd     ranges
	revision int64
	edges    map[string]*testEdge
}

type testEdge struct {
	*Checker
	id      string
	cluster *cluster

	// cluster.mu guards these.
	view     ranges
	revision int64
	noEtcd   bool // its watch and its reads fail
	older    bool // it ignores requests
	stubborn bool // it finds nothing wrong in its view
	reads    int  // ranges read again
	logged   bytes.Buffer
}

// inCluster runs a test with fake time and edges that have the same view.
func inCluster(t *testing.T, etcd ranges, count int, test func(*testing.T, *cluster, []*testEdge)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{etcd: etcd, revision: 10, edges: make(map[string]*testEdge)}
		var edges []*testEdge
		for n := range count {
			e := &testEdge{id: fmt.Sprint("e", n), cluster: c, view: maps.Clone(etcd), revision: c.revision}
			e.Checker = New(Options{Views: map[string]View{Instances: e}, Transport: e, Log: slog.New(slog.NewTextHandler(e, nil))})
			c.edges[e.id], edges = e, append(edges, e)
		}
		for _, e := range edges {
			go func() { _ = e.Run(t.Context()) }()
		}
		c.change(func() {})
		test(t, c, edges)
	})
}

// change runs edit, and then lets all edges announce their summaries.
func (c *cluster) change(edit func()) {
	c.mu.Lock()
	edit()
	c.mu.Unlock()
	c.gossip()
}

func (c *cluster) gossip() {
	for _, from := range c.edges {
		from.Record()
		for _, to := range c.edges {
			if to != from {
				to.Observe(from.id, map[string]Summary{Instances: from.Summary()})
			}
		}
	}
}

// write changes a range in etcd and at the edges that have etcd.
func (c *cluster) write(name string) {
	c.change(func() {
		c.revision++
		c.etcd[name] = digest(fmt.Sprint(name, c.revision))
		for _, e := range c.edges {
			if !e.noEtcd {
				e.view[name], e.revision = c.etcd[name], c.revision
			}
		}
	})
}

// churn writes ten times a second.
func (c *cluster) churn(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		c.write("busy")
	}
}

func (e *testEdge) Write(p []byte) (int, error) {
	e.cluster.mu.Lock()
	defer e.cluster.mu.Unlock()
	return e.logged.Write(p)
}

func (e *testEdge) Summary() Summary {
	e.cluster.mu.Lock()
	defer e.cluster.mu.Unlock()
	s := Summary{Revision: e.revision}
	for _, d := range e.view {
		s.Digest = s.Digest.Add(d)
	}
	return s
}

func (e *testEdge) Ranges() ranges {
	e.cluster.mu.Lock()
	defer e.cluster.mu.Unlock()
	return maps.Clone(e.view)
}

func (e *testEdge) Reread(_ context.Context, names []string) (repaired int, err error) {
	e.cluster.change(func() {
		e.reads += len(names)
		if e.noEtcd {
			err = errors.New("etcd does not answer")
			return
		}
		for _, name := range names {
			if want := e.cluster.etcd[name]; e.view[name] != want && !e.stubborn {
				e.view[name] = want
				repaired++
			}
		}
	})
	return repaired, err
}

func (e *testEdge) SendRangeRequest(to string, r Request) {
	e.cluster.mu.Lock()
	older := e.cluster.edges[to].older
	e.cluster.mu.Unlock()
	if !older {
		e.cluster.edges[to].HandleRequest(e.id, r)
	}
}

func (e *testEdge) SendRangeReply(to string, r Reply) { e.cluster.edges[to].HandleReply(e.id, r) }

// outcome is what an edge has done so far.
type outcome struct {
	right           bool
	reads           int
	warnings, lines int
}

func (e *testEdge) outcome() outcome {
	e.cluster.mu.Lock()
	defer e.cluster.mu.Unlock()
	view := maps.Clone(e.view)
	maps.DeleteFunc(view, func(_ string, d federation.Fingerprint) bool { return d == federation.Fingerprint{} })
	log := e.logged.String()
	return outcome{right: maps.Equal(view, e.cluster.etcd), reads: e.reads, warnings: strings.Count(log, "level=WARN"), lines: strings.Count(log, "\n")}
}

func TestOnlyTheRangesThatDifferAreRead(t *testing.T) {
	inCluster(t, manyRanges(20_000), 2, func(t *testing.T, c *cluster, edges []*testEdge) {
		c.change(func() {
			delete(edges[0].view, "service-1")
			edges[0].view["service-2"], edges[0].view["extra"] = digest("altered"), digest("extra")
		})
		time.Sleep(2 * time.Second)
		if got := edges[0].outcome(); got != (outcome{right: true, reads: 3, warnings: 1, lines: 1}) {
			t.Errorf("the corrupted edge: %+v", got)
		}
		if got := edges[1].outcome(); !got.right || got.warnings != 0 || got.reads > 3 {
			t.Errorf("the edge that was right: %+v", got)
		}
	})
}

func TestAnEmptiedViewIsRepairedInSteps(t *testing.T) {
	inCluster(t, manyRanges(10_000), 2, func(t *testing.T, c *cluster, edges []*testEdge) {
		c.change(func() { clear(edges[0].view) })
		time.Sleep(4 * time.Second)
		if got := edges[0].outcome(); !got.right || got.reads != 10_000 {
			t.Errorf("%+v", got)
		}
	})
}

// A list has etcd's newest revision, and a watch that of its last event.
func TestIdleEdgesAtDifferentRevisions(t *testing.T) {
	for corrupted := range 2 {
		inCluster(t, manyRanges(3), 2, func(t *testing.T, c *cluster, edges []*testEdge) {
			c.change(func() { edges[1].revision += 5 })
			time.Sleep(time.Minute)
			for _, e := range edges {
				if got := e.outcome(); got != (outcome{right: true}) || e.Lag() != 0 {
					t.Errorf("%s with equal digests: %+v, lag %s", e.id, got, e.Lag())
				}
			}
			c.change(func() { delete(edges[corrupted].view, "service-1") })
			time.Sleep(2 * time.Second)
			if got := edges[corrupted].outcome(); !got.right {
				t.Errorf("%s after its corruption: %+v", edges[corrupted].id, got)
			}
		})
	}
}

func TestASiblingThatStaysWrongCostsLittle(t *testing.T) {
	inCluster(t, manyRanges(3), 3, func(t *testing.T, c *cluster, edges []*testEdge) {
		c.change(func() { edges[1].stubborn, edges[1].view["extra"] = true, digest("extra") })
		c.churn(5 * time.Minute)
		if got := edges[0].outcome(); !got.right || got.warnings != 0 || got.reads == 0 || got.reads > 20 || got.lines > 20 {
			t.Errorf("the edge that is right: %+v", got)
		}
		// The backoff is for that sibling only.
		c.change(func() { delete(edges[0].view, "service-1") })
		c.churn(2 * time.Second)
		if got := edges[0].outcome(); !got.right {
			t.Errorf("after its own corruption: %+v", got)
		}
	})
}

func TestAnEdgeWithoutEtcdWarnsOnce(t *testing.T) {
	inCluster(t, manyRanges(3), 4, func(t *testing.T, c *cluster, edges []*testEdge) {
		c.change(func() { edges[0].noEtcd = true })
		c.churn(5 * time.Minute)
		if got := edges[0].outcome(); got.warnings != 1 || got.lines != 1 || got.reads > 20 || edges[0].Lag() != 5*time.Minute {
			t.Errorf("%+v, lag %s", got, edges[0].Lag())
		}
		time.Sleep(time.Minute)
		if got := edges[1].outcome(); got != (outcome{right: true}) {
			t.Errorf("an edge with etcd: %+v", got)
		}
	})
}

func TestAnotherSiblingIsAskedIfOneDoesNotAnswer(t *testing.T) {
	inCluster(t, manyRanges(3), 3, func(t *testing.T, c *cluster, edges []*testEdge) {
		c.change(func() {
			edges[1].older = true
			delete(edges[0].view, "service-1")
		})
		time.Sleep(2 * time.Second)
		if got := edges[0].outcome(); !got.right {
			t.Errorf("%+v", got)
		}
	})
}

// A forger escapes the backoff by agreeing now and then, and claims that all ranges differ.
func TestAForgerCausesALimitedRateOfReads(t *testing.T) {
	inCluster(t, manyRanges(2000), 2, func(t *testing.T, c *cluster, edges []*testEdge) {
		const seconds = 20
		c.change(func() {
			clear(edges[1].view)
			edges[1].stubborn = true
		})
		honest := edges[0].Summary()
		for range 10 * seconds {
			edges[0].Observe("e1", map[string]Summary{Instances: honest})
			edges[0].Observe("e1", map[string]Summary{Instances: {Revision: honest.Revision, Digest: digest("forged")}})
			time.Sleep(100 * time.Millisecond)
		}
		if got := edges[0].outcome(); !got.right || got.warnings != 0 || got.reads == 0 || got.reads > 500*seconds {
			t.Errorf("%+v", got)
		}
	})
}

package registrar_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/api/registrar"
	"github.com/grayfed/grayfed/federation"
)

func TestDrainsAndStaysDrained(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	r := start(t, f.urls())
	f.await(0, "edge 0 POST/heartbeat")
	if err := r.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if i, ok := f.instance(); !ok || !i.Draining {
		t.Fatalf("after the drain it is %+v, %v", i, ok)
	}
	// Heartbeats continue, and the edge that forgets it is not notified again.
	seen := f.await(0, "edge 0 PATCH", "edge 0 POST/heartbeat")

	f.edit(func() { f.instances["u1"].InFlight = 2 })
	idle := make(chan error, 1)
	go func() { idle <- r.AwaitIdle(context.Background()) }()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := r.AwaitIdle(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("idle with two requests in flight: %v", err)
	}
	f.edit(func() { f.instances["u1"].InFlight = 0 })
	if err := <-idle; err != nil {
		t.Error(err)
	}

	f.forget()
	f.await(seen, "edge 0 POST/heartbeat")
	// Two heartbeats' time in which it could come back.
	select {
	case err := <-r.done:
		t.Fatalf("Run: %v", err)
	case <-time.After(700 * time.Millisecond):
	}
	r.stop()
	if err := <-r.done; err != nil {
		t.Errorf("Run: %v", err)
	}
	f.edit(func() {
		if slices.Contains(f.calls[seen:], "edge 0 PUT") {
			t.Errorf("it came back: %v", f.calls)
		}
	})
	if err := r.Deregister(t.Context()); err != nil {
		t.Errorf("deregistering what is gone: %v", err)
	}
}

// TestLeavesAtAnEdgeThatHasEtcd: an edge that etcd does not answer can only queue a drain
// or a removal, so the next one is asked.
func TestLeavesAtAnEdgeThatHasEtcd(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	f.edit(func() { f.cutOff = []int{0} })
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT", "edge 0 POST/heartbeat")
	if err := r.Drain(t.Context()); err != nil {
		t.Errorf("drain: %v", err)
	}
	if i, _ := f.instance(); !i.Draining {
		t.Error("the drain is queued only")
	}
	r.stop()
	if err := r.Deregister(t.Context()); err != nil {
		t.Errorf("deregister: %v", err)
	}
	if _, there := f.instance(); there {
		t.Error("the removal is queued only")
	}
}

// TestWritesMayTakeLonger than heartbeats: while etcd does not answer, an edge queues a write
// after 2 s, whatever the instance's TTL is.
func TestWritesMayTakeLonger(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	f.slow = 2 * time.Second
	r := startWith(t, f.urls(), 0)
	r.logged("instance is registered")
	repeat := func(write func(context.Context) error) (err error) {
		for range 4 { // the machine may stand still
			if err = write(t.Context()); err == nil {
				break
			}
		}
		return err
	}
	if err := repeat(r.Drain); err != nil {
		t.Error(err)
	}
	r.stop()
	if err := repeat(r.Deregister); err != nil {
		t.Error(err)
	}
	if _, there := f.instance(); there {
		t.Error("it is still registered")
	}
}

// TestQueuedRemovalHasToDo: no edge has etcd.
func TestQueuedRemovalHasToDo(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	f.edit(func() { f.cutOff = []int{0, 1} })
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT")
	r.stop()
	if err := r.Deregister(t.Context()); err != nil {
		t.Errorf("deregister: %v", err)
	}
	r.logged("an edge has queued the change until it does")
	if r.log.count("instance is deregistered") != 0 {
		t.Error("logged as deregistered")
	}
}

// TestIdleNeedsAnAnswer: that no edge answers does not say that none sends.
func TestIdleNeedsAnAnswer(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT")
	f.kill(0)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := r.AwaitIdle(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without an edge: %v", err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if err := r.Drain(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("drain without an edge: %v", err)
	}
}

func TestNothingToDoWithoutARegistration(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	f.kill(0)
	r := start(t, f.urls())
	r.logged("no edge accepts the instance")
	r.stop()
	if err := <-r.done; err != nil {
		t.Errorf("Run: %v", err)
	}
	if err := r.Drain(t.Context()); err != nil {
		t.Errorf("drain after the end: %v", err)
	}
}

func TestOptions(t *testing.T) {
	t.Parallel()
	ttl := func(d time.Duration) *federation.Duration { return (*federation.Duration)(&d) }
	log := slog.New(slog.DiscardHandler)
	for name, c := range map[string]struct {
		opts registrar.Options
		says string
	}{
		"no edge":       {registrar.Options{Log: log}, "no edge"},
		"no log":        {registrar.Options{Edges: []string{"http://127.0.0.1:1"}}, "Log is required"},
		"no heartbeats": {registrar.Options{Log: log, Edges: []string{"http://127.0.0.1:1"}, Registration: api.Registration{TTL: ttl(0)}}, "ttl is 0s"},
		"ill-formed":    {registrar.Options{Log: log, Edges: []string{"127.0.0.1:1"}}, "127.0.0.1:1"},
		"well":          {registrar.Options{Log: log, Edges: []string{"http://127.0.0.1:1"}}, ""},
	} {
		_, err := registrar.New(c.opts)
		if (err != nil) != (c.says != "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

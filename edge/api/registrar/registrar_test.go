package registrar_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/api/registrar"
	"github.com/grayfed/grayfed/federation"
)

// running is a registrar in progress.
type running struct {
	*registrar.Registrar
	t    *testing.T
	stop context.CancelFunc
	done chan error
	log  *logLines
}

// logLines is a log that a test can wait for.
type logLines struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logLines) count(words string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), words)
}

func start(t *testing.T, edges []string) *running {
	t.Helper()
	return startWith(t, edges, deadline)
}

// startWith starts a registrar with a time limit for each call; 0: that of its TTL.
func startWith(t *testing.T, edges []string, call time.Duration) *running {
	t.Helper()
	log := &logLines{}
	ttl := federation.Duration(time.Second) // the shortest: heartbeats three times a second
	r, err := registrar.New(registrar.Options{
		Key:          key,
		Registration: api.Registration{Zone: "az1", Address: "127.0.0.1:8080", Version: "v1", TTL: &ttl},
		Edges:        edges,
		Log:          slog.New(slog.NewTextHandler(log, nil)),
	}.WithTimes(call, 600*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	run := &running{Registrar: r, t: t, stop: cancel, done: make(chan error, 1), log: log}
	go func() { run.done <- r.Run(ctx) }()
	t.Cleanup(func() { run.end() })
	return run
}

// end stops Run and takes the instance out.
func (r *running) end() {
	r.t.Helper()
	r.stop()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	_ = r.Deregister(ctx) // where no edge lives any more it fails
}

func (r *running) logged(words string) {
	r.t.Helper()
	r.loggedTimes(words, 1)
}

func (r *running) loggedTimes(words string, times int) {
	r.t.Helper()
	late := time.After(deadline)
	for r.log.count(words) < times {
		select {
		case <-late:
			r.t.Fatalf("logged %q %d times, want %d", words, r.log.count(words), times)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func TestRegistersBeatsAndDeregisters(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT", "edge 0 POST/heartbeat", "edge 0 POST/heartbeat")
	i, ok := f.instance()
	if !ok || i.Zone != "az1" || i.Address != "127.0.0.1:8080" || i.Version != "v1" {
		t.Errorf("registered %+v, %v", i, ok)
	}
	r.stop()
	if err := <-r.done; err != nil {
		t.Errorf("Run: %v", err)
	}
	if _, ok := f.instance(); !ok {
		t.Error("Run's end took the instance out")
	}
	if err := r.Deregister(context.Background()); err != nil {
		t.Errorf("Deregister: %v", err)
	}
	if _, ok := f.instance(); ok {
		t.Error("it is still registered")
	}
	f.edit(func() {
		if slices.ContainsFunc(f.calls, func(call string) bool { return strings.HasPrefix(call, "edge 1") }) {
			t.Errorf("the farther edge was asked though the nearest lives: %v", f.calls)
		}
	})
}

func TestMovesOnWhenAnEdgeDies(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 3)
	r := start(t, f.urls())
	seen := f.await(0, "edge 0 POST/heartbeat")
	f.kill(0)
	seen = f.await(seen, "edge 1 POST/heartbeat", "edge 1 POST/heartbeat")
	f.kill(1)
	f.await(seen, "edge 2 POST/heartbeat")
	f.edit(func() {
		for _, call := range f.calls[1:] {
			if strings.HasSuffix(call, "PUT") {
				t.Errorf("it registered again though no edge forgot it: %v", f.calls)
			}
		}
	})
	r.loggedTimes("switching to another edge", 2)
	f.await(seen, "edge 2 POST/heartbeat", "edge 2 POST/heartbeat")
	if n := r.log.count("switching to another edge"); n != 2 {
		t.Errorf("two moves were logged %d times", n)
	}
	r.end()
	if _, ok := f.instance(); ok {
		t.Error("it could not deregister at the last edge")
	}
}

// TestReturnsToTheNearestEdge: it tries nearer edges now and then, and loses no heartbeat
// while they refuse it.
func TestReturnsToTheNearestEdge(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 3)
	f.edit(func() { f.down = []bool{true, true, false} })
	r := start(t, f.urls())
	seen := f.await(0, "edge 2 PUT", "edge 2 POST/heartbeat", "edge 0 POST/heartbeat", "edge 2 POST/heartbeat")
	f.edit(func() { f.down[1] = false })
	seen = f.await(seen, "edge 1 POST/heartbeat", "edge 1 POST/heartbeat")
	f.edit(func() { f.down[0] = false })
	f.await(seen, "edge 0 POST/heartbeat", "edge 0 POST/heartbeat", "edge 0 POST/heartbeat")
	r.loggedTimes("heartbeats return to it", 2)
	f.edit(func() {
		for _, call := range f.calls[seen:] {
			if strings.HasSuffix(call, "PUT") {
				t.Errorf("it registered again though no edge forgot it: %v", f.calls)
			}
		}
	})
}

// TestStartsBeforeItsEdges: instances and edges start in any order.
func TestStartsBeforeItsEdges(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	f.kill(0)
	start(t, f.urls())
	f.await(0, "edge 1 PUT", "edge 1 POST/heartbeat")

	late := newFederated(t, 1)
	late.edit(func() {
		late.refuse = &api.Problem{Type: api.ProblemUnavailable, Title: "Service Unavailable", Status: http.StatusServiceUnavailable}
	})
	r := start(t, late.urls())
	r.logged("no edge accepts the instance")
	late.edit(func() { late.refuse = nil })
	late.await(0, "edge 0 PUT", "edge 0 POST/heartbeat")
	if n := r.log.count("no edge accepts the instance"); n != 1 {
		t.Errorf("one trouble was logged %d times", n)
	}
}

func TestRegistersAgainWhenForgotten(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	start(t, f.urls())
	seen := f.await(0, "edge 0 PUT", "edge 0 POST/heartbeat")
	f.forget()
	f.await(seen, "edge 0 POST/heartbeat", "edge 0 PUT", "edge 0 POST/heartbeat")
	if _, ok := f.instance(); !ok {
		t.Error("it is not registered")
	}
}

// TestNoticesWhatKeepsRequestsAway: what an edge says of the instance is logged when it
// changes.
func TestNoticesWhatKeepsRequestsAway(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	r := start(t, f.urls())
	f.await(0, "edge 0 POST/heartbeat")
	for _, c := range []struct {
		change func(*api.Instance)
		says   string
	}{
		{func(i *api.Instance) { i.Health.Status, i.Health.Reason = "unhealthy", "GET /healthz: 404" }, "GET /healthz: 404; name another path with --health-path"},
		{func(i *api.Instance) {
			i.Health.Status, i.Health.Reason = "unhealthy", "GET /healthz: "+federation.OtherProtocol
		}, "with --protocol"},
		{func(i *api.Instance) { i.Draining = true }, "grayfed undrain"},
		{func(i *api.Instance) { i.RegisteredWeight = new(100) }, "grayfed weight"},
		{func(i *api.Instance) { i.Address = "10.0.0.9:80" }, "another program has registered this id, at 10.0.0.9:80"},
	} {
		var before api.Instance
		f.edit(func() {
			i := f.instances["u1"]
			before = *i
			i.Weight = 0
			c.change(i)
		})
		r.logged(c.says)
		again := r.log.count("is usable again")
		f.edit(func() { *f.instances["u1"] = before })
		r.loggedTimes("is usable again", again+1)
	}
	if n := r.log.count("instance gets no requests"); n != 3 {
		t.Errorf("%d reasons are said to keep all requests away, want 3: an unhealthy instance gets some if too few are healthy", n)
	}
}

// TestQueuedRegistration: while etcd does not answer, edges show the address that the
// instance had before. It is no successor's.
func TestQueuedRegistration(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	f.edit(func() {
		f.queues, f.instances["u1"] = true, &api.Instance{ID: "u1", Address: "127.0.0.1:8079", Revision: 1}
	})
	r := start(t, f.urls())
	r.logged("etcd does not answer")
	r.end()
	if i, ok := f.instance(); ok {
		t.Errorf("it has ended, and is still registered: %+v", i)
	}
}

// TestQueuedRegistrationIsRepeated: an edge queues the registration of a restarted program,
// and ends before etcd answers. The instance stays as it was registered before. Somebody
// drains it meanwhile, which holds, even if the edge does not know of it yet.
func TestQueuedRegistrationIsRepeated(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	f.edit(func() {
		f.queues, f.instances["u1"] = true, &api.Instance{ID: "u1", Address: "127.0.0.1:8080", Version: "v0", Revision: 1}
	})
	r := start(t, f.urls())
	seen := f.await(0, "edge 0 PUT", "edge 0 POST/heartbeat")
	f.edit(func() {
		before := *f.instances["u1"]
		f.behind = &before
		f.instances["u1"].Draining, f.instances["u1"].Revision = true, 2
	})
	seen = f.await(seen, "edge 0 POST/heartbeat", "edge 0 PUT")
	f.edit(func() { f.queues = false })
	f.await(seen, "edge 0 PUT", "edge 0 POST/heartbeat")
	f.edit(func() { f.behind = nil })
	r.logged("instance is registered")
	r.stop()
	if i, _ := f.instance(); i.Version != "v1" || !i.Draining {
		t.Errorf("registered as %+v", i)
	}
	if r.log.count("trying again") > 0 {
		t.Error("it is logged as refused")
	}
}

// TestDroppedRegistration: an edge could not write a registration that it had queued, and says
// so to the next heartbeat. The drain that came meanwhile holds.
func TestDroppedRegistration(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT", "edge 0 POST/heartbeat")
	f.edit(func() { f.dropped, f.instances["u1"].Draining = true, true })
	r.loggedTimes("instance is registered", 2)
	if i, _ := f.instance(); !i.Draining {
		t.Errorf("registered as %+v", i)
	}
}

// TestLeavesItsSuccessorAlone: a program that ends does not take out another one that has
// its id by now.
func TestLeavesItsSuccessorAlone(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	r := start(t, f.urls())
	f.await(0, "edge 0 POST/heartbeat")
	f.edit(func() { f.instances["u1"].Address = "10.0.0.9:80" })
	if err := errors.Join(r.Drain(t.Context()), r.AwaitIdle(t.Context())); err != nil {
		t.Error(err)
	}
	r.end()
	r.logged("its instance stays")
	if i, ok := f.instance(); !ok || i.Draining {
		t.Errorf("its successor is %+v, %v", i, ok)
	}
}

// TestLogsWarnings: what the edge says of the first registration is logged.
func TestLogsWarnings(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 1)
	f.edit(func() { f.warnings = []string{"no edge runs in zone az1", "no document declares service users"} })
	r := start(t, f.urls())
	r.logged(`reason="no edge runs in zone az1"`)
	r.logged(`reason="no document declares service users"`)
}

func TestWaitsForAnIDThatIsTaken(t *testing.T) {
	t.Parallel()
	f := newFederated(t, 2)
	f.edit(func() {
		f.refuse = &api.Problem{Type: api.ProblemOwned, Title: "Conflict", Status: http.StatusConflict, Owner: "az9-edge"}
	})
	r := start(t, f.urls())
	f.await(0, "edge 0 PUT", "edge 0 PUT")
	r.logged("another instance has this id")
	f.edit(func() { f.refuse = nil })
	f.await(0, "edge 0 PUT", "edge 0 PUT", "edge 0 POST/heartbeat")
	if n := r.log.count("another instance has this id"); n != 1 {
		t.Errorf("one trouble was logged %d times", n)
	}
}

// TestRefusals: what an edge refuses at first will not get better; what it
// refuses later must not end a program that serves.
func TestRefusals(t *testing.T) {
	t.Parallel()
	wrong := &api.Problem{
		Type: api.ProblemFields, Title: "Unprocessable Entity", Status: http.StatusUnprocessableEntity,
		Errors: federation.FieldErrors{{Field: "address", Found: `"8.8.8.8:80"`, Allowed: "an address in 10.0.0.0/8"}},
	}
	f := newFederated(t, 2)
	f.edit(func() { f.refuse = wrong })
	r := start(t, f.urls())
	err := <-r.done
	if problem, ok := errors.AsType[*api.Problem](err); !ok || !strings.Contains(err.Error(), "users/u1") || problem.Errors[0].Field != "address" {
		t.Errorf("Run: %v", err)
	}

	f = newFederated(t, 1)
	r = start(t, f.urls())
	f.await(0, "edge 0 POST/heartbeat")
	f.edit(func() {
		f.refuse = &api.Problem{Type: api.ProblemToken, Title: "Unauthorized", Status: http.StatusUnauthorized}
	})
	r.logged("edge rejects the instance")
	seen := f.await(0, "edge 0 POST/heartbeat", "edge 0 POST/heartbeat")
	f.edit(func() { f.refuse = nil })
	f.await(seen, "edge 0 POST/heartbeat")
	r.logged("edge accepts the instance again")
}

// TestWaitsWhileChangesAreLimited: an edge that takes no more changes of the service for a moment
// keeps the instance neither from registering nor from leaving.
func TestWaitsWhileChangesAreLimited(t *testing.T) {
	t.Parallel()
	limited := func(f *federated, refuse bool) {
		f.edit(func() {
			if f.refuse = nil; refuse {
				f.refuse = &api.Problem{Type: api.ProblemBlank, Title: "Too Many Requests", Status: http.StatusTooManyRequests}
			}
		})
	}
	for what, call := range map[string]func(*running, context.Context) error{
		"drain": func(r *running, ctx context.Context) error { return r.Drain(ctx) },
		"deregister": func(r *running, ctx context.Context) error {
			r.stop()
			return r.Deregister(ctx)
		},
	} {
		f := newFederated(t, 1)
		limited(f, true)
		r := start(t, f.urls())
		seen := f.await(0, "edge 0 PUT", "edge 0 PUT")
		limited(f, false)
		seen = f.await(seen, "edge 0 PUT", "edge 0 POST/heartbeat")
		limited(f, true)
		done := make(chan error, 1)
		go func() { done <- call(r, t.Context()) }()
		method := map[string]string{"drain": "edge 0 PATCH", "deregister": "edge 0 DELETE"}[what]
		f.await(seen, method, method)
		limited(f, false)
		if err := <-done; err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if i, ok := f.instance(); ok && !i.Draining {
			t.Errorf("after %s it is %+v", what, i)
		}
	}
}

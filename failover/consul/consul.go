// Package consul publishes one edge's entry in Consul and reads the entries of all edges.
//
// An edge writes only its own entry, through its local agent. It accepts only reads that a leader
// has confirmed, because an agent without a leader answers with stale data.
package consul

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation/wait"
)

// MaxViewAge is how long a confirmed view is valid. A view is normally confirmed twice a second and
// at most about 1.1 s old. That leaves time for an election with raft_multiplier 1.
const MaxViewAge = 3 * time.Second

var errStarted = errors.New("consul publisher is already started")

// View holds the entries that a Consul leader reported. It is immutable.
type View struct {
	// Entries are the valid entries of all edges, including this one, sorted by edge.
	Entries []failover.ConsulEntry
	// Confirmed is when the query was sent, with Go's monotonic reading. It is zero before the
	// first.
	Confirmed time.Time
}

// Of returns the entry of an edge, or an empty entry if it has none.
func (v *View) Of(edge string) *failover.ConsulEntry {
	n, found := slices.BinarySearchFunc(v.Entries, edge, func(r failover.ConsulEntry, edge string) int { return strings.Compare(r.Edge, edge) })
	if !found {
		return &failover.ConsulEntry{}
	}
	return &v.Entries[n]
}

// Status describes the connection to Consul.
type Status struct {
	Registered bool      // the agent accepted the entry and has answered since
	Leader     bool      // a leader confirmed the view within [MaxViewAge]
	Confirmed  time.Time // of the last view
	Entries    int       // in the last view
	Error      string    // why publishing or reading fails, or ""
}

// Publisher keeps one edge's entry in Consul. It is safe for concurrent use.
type Publisher struct {
	opts      Options
	id        string // of the service, and the prefix of its checks' ids
	token     *token
	transport *http.Transport
	client    *api.Client
	counters  counters

	started  atomic.Bool
	decision atomic.Pointer[failover.Decision]
	// changed wakes publishLoop after a new decision or tampering.
	changed chan struct{}
	// tampered is set if the entry in Consul differs from the published one.
	tampered atomic.Bool
	// published is what the agent last accepted, or nil if that is unknown.
	published atomic.Pointer[publication]

	// cleared is set once the checks of an earlier process are removed. Checks added later, such as
	// maintenance, belong to operators and stay. unanswered is set if the agent may still apply a
	// registration that timed out. Only the goroutine of Run uses both.
	cleared, unanswered bool

	mu         sync.Mutex
	view       View  // guarded by mu
	publishErr error // guarded by mu
	watchErr   error // guarded by mu
}

// publication is this edge's entry as the agent has it.
type publication struct {
	inService bool
	weight    int
	token     string // that it was registered with
	changed   time.Time
}

// New reads the files in the options and returns a publisher. It does not contact Consul.
func New(opts Options) (*Publisher, error) {
	opts.Service, opts.Log = cmp.Or(opts.Service, defaultService), cmp.Or(opts.Log, slog.New(slog.DiscardHandler))
	if err := validEntry(opts.Entry); err != nil {
		return nil, fmt.Errorf("consul: entry: %w", err)
	}
	p := &Publisher{opts: opts, id: serviceID(opts.Service, opts.Entry.Edge), changed: make(chan struct{}, 1)}
	if err := p.connect(); err != nil {
		return nil, fmt.Errorf("consul: %w", err)
	}
	p.decision.Store(&failover.Decision{Weight: opts.Entry.Weight})
	if opts.Registerer == nil {
		return p, nil
	}
	return p, opts.Registerer.Register(prometheus.CollectorFunc(p.collect))
}

// Set publishes d in the background, with its weight clamped. The latest call wins. Until the first
// call, the entry is out of service.
func (p *Publisher) Set(d failover.Decision) {
	d.Weight = failover.ClampWeight(d.Weight)
	if old := p.decision.Swap(&d); *old != d {
		wait.Wake(p.changed)
	}
}

// Status returns the current status.
func (p *Publisher) Status() Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Status{
		Registered: p.published.Load() != nil,
		Leader:     !p.view.Confirmed.IsZero() && time.Since(p.view.Confirmed) <= MaxViewAge,
		Confirmed:  p.view.Confirmed,
		Entries:    len(p.view.Entries),
	}
	if err := errors.Join(p.publishErr, p.watchErr); err != nil {
		s.Error = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return s
}

// Run publishes the entry and watches all entries until ctx ends. It then waits up to 10 s for a
// registration in flight, tries for 2 s to remove the entry, and returns nil. While Consul is
// unavailable, it retries at least every 2 s and then registers again. Run can be called once.
func (p *Publisher) Run(ctx context.Context) error {
	if p.started.Swap(true) {
		return errStarted
	}
	defer p.transport.CloseIdleConnections()
	var wg sync.WaitGroup
	wg.Go(func() { p.watch(ctx) })
	p.publishLoop(ctx)
	wg.Wait()
	if err := p.leave(context.WithoutCancel(ctx)); err != nil {
		p.opts.Log.Warn("entry could not be removed from Consul", "service", p.id, "error", err)
	}
	return nil
}

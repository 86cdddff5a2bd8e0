package filter

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation/guard"
)

// HostOptions configure a [Host]. All are optional.
type HostOptions struct {
	Log        *slog.Logger
	Registerer prometheus.Registerer // may be nil, as promauto.With allows
	// DataDir is the edge's data folder, or "".
	DataDir string
	// DenyAddress returns why an ip:port must not be connected to, or "".
	DenyAddress func(address string) string
	// OnPanic receives the panics of tasks.
	OnPanic guard.Handler
}

// Host is what an edge offers its filters: log, metrics, connections to other servers, and state
// that outlives a configuration. While documents are only validated, filters get a Host that never
// runs, so Compile must not do I/O and must not allocate large tables in advance.
type Host struct {
	HostOptions

	mu      sync.Mutex
	shared  map[sharedKey]any
	tasks   map[any]context.CancelFunc // the shared values in use; nil before Run starts one
	ctx     context.Context            // nil unless Run is running
	running sync.WaitGroup
}

type sharedKey struct {
	of  reflect.Type
	key any // nil for a singleton
}

// Task is a shared value that works in the background. Run is called once, when the first
// configuration that uses the value is active. Its context ends [StopDelay] after the last one.
type Task interface {
	Run(ctx context.Context)
}

// StopDelay lets the requests of the previous configuration finish with its tasks.
const StopDelay = 30 * time.Second

// Sharer is a filter, or a shared value, that holds values from [Share].
type Sharer interface {
	// Shared returns these values. A value that no Sharer returns is dropped.
	Shared() []any
}

// NewHost returns a host. It starts nothing.
func NewHost(o HostOptions) *Host {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return &Host{HostOptions: o, shared: make(map[sharedKey]any)}
}

// Share returns the value that a comparable key has on this edge, and builds it if there is none.
// Routes and configurations that ask for the same type and key get the same value, so the key must
// contain the workspace and all settings that the value depends on. T must be a pointer. See [Sharer].
func Share[T any](h *Host, key any, build func() (T, error)) (T, error) {
	k := sharedKey{reflect.TypeFor[T](), key}
	h.mu.Lock()
	value, ok := h.shared[k]
	h.mu.Unlock()
	if ok {
		return value.(T), nil
	}
	built, err := build() // it may call Share
	if err != nil {
		return built, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.shared[k]; !ok {
		h.shared[k] = built
	}
	return h.shared[k].(T), nil
}

// Singleton is like [Share] for the edge's only value of a type, such as a package's metrics. The
// value stays as long as the edge. The edge may call it first, to give a filter its settings.
func Singleton[T any](h *Host, build func() T) T {
	value, _ := Share(h, nil, func() (T, error) { return build(), nil })
	return value
}

// Activate starts the tasks that the chains of a new configuration use, and drops all other values.
func (h *Host) Activate(chains iter.Seq[*Chain]) {
	used := make(map[any]context.CancelFunc)
	var use func(value any)
	use = func(value any) {
		if _, seen := used[value]; seen {
			return
		}
		used[value] = nil
		if s, ok := value.(Sharer); ok {
			for _, inner := range s.Shared() {
				use(inner)
			}
		}
	}
	for c := range chains {
		for i := 0; c != nil && i < len(c.shared); i++ {
			use(c.shared[i])
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for k, value := range h.shared {
		if _, ok := used[value]; k.key == nil && !ok {
			used[value] = nil
		} else if !ok {
			delete(h.shared, k)
		}
	}
	for value, stop := range h.tasks {
		if _, ok := used[value]; ok {
			used[value] = stop
		} else if stop != nil {
			time.AfterFunc(StopDelay, stop)
		}
	}
	h.tasks = used
	h.startTasks()
}

func (h *Host) startTasks() {
	for value, stop := range h.tasks {
		if task, ok := value.(Task); ok && stop == nil && h.ctx != nil {
			ctx, cancel := context.WithCancel(h.ctx)
			h.tasks[value] = cancel
			h.running.Go(func() {
				defer h.OnPanic.Recover()
				task.Run(ctx)
			})
		}
	}
}

// Run runs the tasks until ctx ends.
func (h *Host) Run(ctx context.Context) error {
	h.mu.Lock()
	h.ctx = ctx
	h.startTasks()
	h.mu.Unlock()
	<-ctx.Done()
	h.mu.Lock()
	h.ctx = nil
	h.mu.Unlock()
	h.running.Wait()
	return nil
}

package registry

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/etcd"
)

// listing is everything that etcd held at one revision.
type listing struct {
	etcd.Position
	mark      int64  // revision of the compaction mark; 0: there is none
	lamport   uint64 // the highest of all stamps
	instances []*federation.Instance
	tombs     map[federation.Key]record
	edges     []knownEdge
	broken    map[federation.Key]error // unreadable instances
	malformed int                      // these, and other unreadable keys
	example   error                    // one of them
	names     intern
}

func newListing() *listing {
	return &listing{tombs: make(map[federation.Key]record), broken: make(map[federation.Key]error), names: make(intern)}
}

// list reads all instances and edges. It calls onPage whenever etcd has answered.
func (r *Registry) list(ctx context.Context, onPage func()) (l *listing, err error) {
	l = newListing()
	l.Position, err = r.watched.List(ctx, func(page []*mvccpb.KeyValue) {
		onPage()
		r.decodePage(l, page)
	})
	return l, err
}

// decodePage decodes a page on all processors and adds it to the listing in the order of its keys.
func (r *Registry) decodePage(l *listing, page []*mvccpb.KeyValue) {
	entries := make([]entry, len(page))
	workers := min(runtime.GOMAXPROCS(0), 1+len(page)/256)
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for n := w * len(page) / workers; n < (w+1)*len(page)/workers; n++ {
				entries[n] = r.decode(page[n])
			}
		})
	}
	all.Wait()
	for n, e := range entries {
		l.lamport = max(l.lamport, e.stamp().Lamport)
		if e.broken != nil {
			l.malformed++
			l.example = fmt.Errorf("%s: %w", page[n].Key, e.broken)
		}
		switch {
		case e.mark:
			l.mark = e.mod
		case e.edge != nil:
			l.edges = append(l.edges, *e.edge)
		case e.broken != nil:
			l.broken[e.key] = e.broken
		case e.tomb != nil:
			l.tombs[e.key] = e.record
		default:
			l.names.instance(e.instance)
			l.instances = append(l.instances, e.instance)
		}
	}
}

// entry is a decoded key of the watched range: the compaction mark, an edge, or an instance's key.
type entry struct {
	record
	key     federation.Key // zero unless it is an instance's key
	edge    *knownEdge
	mark    bool
	deleted bool // by a watch event
}

func (r *Registry) decode(kv *mvccpb.KeyValue) entry {
	name := string(kv.Key)
	e := entry{record: record{mod: kv.ModRevision}, mark: name == r.keys.mark}
	switch id, isEdge := strings.CutPrefix(name, r.keys.edges); {
	case e.mark:
	case isEdge && id != "":
		e.edge = &knownEdge{mod: kv.ModRevision}
		e.edge.Edge, e.broken = decodeEdge(id, kv.Value)
		e.edge.ID = id // an unreadable edge is alive too: its instances must not be adopted
	default:
		if e.key, e.broken = r.keys.instanceKey(name); e.broken == nil {
			e.record = decodeRecord(name, e.key, kv.Value, kv.ModRevision)
		}
	}
	return e
}

// intern keeps one copy of the strings that many instances share. They would otherwise take most of
// the memory.
type intern map[string]string

func (n intern) text(s *string) {
	if known, ok := n[*s]; ok {
		*s = known
		return
	}
	if len(n) < 10_000 {
		n[*s] = *s
	}
}

func (n intern) instance(i *federation.Instance) {
	for _, s := range []*string{
		&i.Service, &i.Cluster, &i.Zone, &i.Region, &i.Version, &i.HealthPath, &i.Owner, &i.Stamp.Origin, (*string)(&i.Protocol),
	} {
		n.text(s)
	}
	if len(i.Tags) == 0 {
		return
	}
	tags := make(map[string]string, len(i.Tags))
	for name, value := range i.Tags {
		n.text(&name)
		n.text(&value)
		tags[name] = value
	}
	i.Tags = tags
}

// accept replaces the view and the sink's content with a listing, and emits the differences as
// events. rolledBack is set if the watch has found that etcd lost writes.
func (r *Registry) accept(l *listing, rolledBack bool) {
	r.applying.Lock()
	defer r.applying.Unlock()
	r.names = l.names
	now := time.Now()
	r.mu.Lock()
	before := r.view
	next := newView(r.self)
	next.Position, next.live, next.changes = l.Position, true, before.changes+1
	next.heartbeats, next.mark = before.heartbeats, l.mark
	rolledBack = rolledBack || before.IsLost(l.Cluster, l.Revision) || l.mark != 0 && l.mark < before.mark
	if rolledBack {
		for key, beat := range next.heartbeats {
			beat.mod = 0 // old revisions mean nothing now
			next.heartbeats[key] = beat
		}
		r.lease.Recheck() // this edge's key is probably lost as well
	}
	if l.keepLost(before.instances, rolledBack) > 0 {
		next.cached = before.cached || !before.live
		wait.Wake(r.wakeRestore)
	}
	for key := range l.broken {
		// The last readable value stays.
		if i := before.instances[key]; i != nil {
			l.instances = append(l.instances, i)
		}
	}
	for _, e := range l.edges {
		known, had := before.edges[e.ID]
		e.seen = now
		if had && known.Incarnation == e.Incarnation {
			e.seen = known.seen
		}
		next.edges[e.ID] = e
	}
	var events []Event
	for _, i := range l.instances {
		old := before.instances[i.Key]
		next.instances[i.Key] = i
		next.count(i, 1)
		next.track(i, old, now)
		if before.live && i.Revision != 0 && (old == nil || old.Fingerprint != i.Fingerprint) {
			events = r.appendEvents(events, old, i, nil, i.Revision)
		}
	}
	if before.live {
		for _, i := range l.instances {
			next.markReplaced(i, before.instances[i.Key])
		}
	}
	for key, beat := range next.heartbeats {
		if next.instances[key] == nil && beat.mod <= l.Revision {
			delete(next.heartbeats, key)
		}
	}
	if !before.live {
		next.restartTTLs(now)
	}
	for key, old := range before.instances {
		if next.instances[key] == nil && before.live {
			gone := l.tombs[key]
			events = r.appendEvents(events, old, nil, gone.tomb, cmp.Or(gone.mod, l.Revision))
		}
	}
	slices.SortStableFunc(events, func(a, b Event) int { return cmp.Compare(a.Revision, b.Revision) })
	r.view = next
	r.mu.Unlock()

	r.publish(l, before.edges, next.edges)
	r.emit(events...)
	r.recordConfirmation()
	r.markReady()
	wait.Wake(r.wakeSweep)
	r.log.Info("registry listed", "instances", len(l.instances), "edges", len(l.edges), "revision", l.Revision)
}

// publish passes a listing to the clock and the sinks. before and after are the edges of the old
// and the new view.
func (r *Registry) publish(l *listing, before, after map[string]knownEdge) {
	r.opts.Clock.Witness(l.lamport)
	if l.malformed > 0 {
		r.counters.malformed.Add(uint64(l.malformed))
		r.log.Warn("registry holds values that cannot be read", "count", l.malformed, "error", l.example)
	}
	for id := range before {
		if _, still := after[id]; !still {
			r.opts.Edges.RemoveEdge(id)
		}
	}
	for id, e := range after {
		if old, had := before[id]; (!had || old.mod != e.mod) && !e.isUnreadable() {
			r.opts.Edges.PutEdge(e.Edge)
		}
	}
	r.opts.Sink.Replace(l.instances, l.Revision)
	r.anticipateAll()
}

// anticipateAll applies the queued writes to the sink again, after its instances were replaced.
func (r *Registry) anticipateAll() {
	for _, w := range r.pending.inOrder() {
		r.anticipate(w.key)
	}
}

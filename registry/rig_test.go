package registry

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcd"
)

// rig is one federation in an etcd.
type rig struct {
	testing.TB
	etcd   string
	prefix string
	raw    *clientv3.Client // for looking at what etcd holds
	keys   keyspace
}

func newRig(t testing.TB) *rig {
	t.Helper()
	return newRigAt(t, sharedEtcd)
}

func newRigAt(t testing.TB, etcd string) *rig {
	t.Helper()
	// The time keeps runs of one test apart (-count), which share the etcd.
	name := strings.NewReplacer("/", "-", "#", "-").Replace(t.Name())
	r := &rig{TB: t, etcd: etcd, prefix: fmt.Sprintf("/%s-%d", name, time.Now().UnixNano())}
	// Unlike an edge's client, it never gives up on an etcd that stands still.
	var err error
	if r.raw, err = clientv3.New(clientv3.Config{Endpoints: []string{"http://" + etcd}, Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.raw.Close() })
	r.keys = newKeyspace(r.prefix)
	return r
}

func connect(t testing.TB, endpoint string) *clientv3.Client {
	t.Helper()
	client, err := etcd.Connect(etcd.Options{Endpoints: []string{"http://" + endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// node is one edge's registry with all that is around it.
type node struct {
	*Registry
	t       testing.TB
	catalog *federation.Catalog
	sink    *checkedSink
	events  *eventLog
	log     *logBuffer
	gate    *gate // before etcd

	cancel context.CancelFunc
	done   chan struct{}
	err    error // after done
}

// fast are intervals that tests can wait for.
func fast() Timing {
	return Timing{
		EdgeLease: 20 * time.Second, Write: 30 * time.Second, Progress: 300 * time.Millisecond,
		AdoptGrace: 50 * time.Millisecond, AdoptTier: 300 * time.Millisecond, OrphanProbe: 100 * time.Millisecond, StaleProbe: 100 * time.Millisecond,
		ReplayAge: time.Hour, CacheAfter: 100 * time.Millisecond, CacheEvery: 20 * time.Millisecond,
		Save: 30 * time.Second, BackoffMax: 50 * time.Millisecond,
	}
}

// mortal is for an edge whose lease is to run out within a test by itself. On a
// slow machine that may be too early: see endLease.
func mortal(o *Options) { o.Timing.EdgeLease = 2 * time.Second }

// lasting is for an edge that keeps its lease while it is cut off from etcd.
func lasting(o *Options) { o.Timing.EdgeLease = time.Minute }

var incarnations atomic.Uint64

func (r *rig) node(id, zone, region string, edits ...func(*Options)) *node {
	r.Helper()
	n := &node{t: r.TB, events: &eventLog{}, log: &logBuffer{}, gate: newGate(r.TB, r.etcd), done: make(chan struct{})}
	clock, err := federation.OpenClock(id, "")
	if err != nil {
		r.Fatal(err)
	}
	n.catalog = federation.NewCatalog(federation.CatalogOptions{
		Self: id, NewRuntime: func(*federation.Instance) federation.Runtime { return noRuntime{} }, RecordTTL: time.Minute,
	})
	n.sink = &checkedSink{t: r.TB, to: n.catalog}
	log := slog.New(slog.NewTextHandler(n.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	opts := Options{
		Client: connect(r.TB, n.gate.addr()), Prefix: r.prefix,
		Self: federation.Edge{
			ID: id, Locality: federation.Locality{Zone: zone, Region: region}, Incarnation: incarnations.Add(1),
			Admin: "http://" + id + ":9081",
		},
		Clock: clock, Sink: n.sink, Edges: n.catalog, OnEvent: n.events.add, Timing: fast(),
		Log: log, Changes: log,
		Probe: func(context.Context, *federation.Instance) bool { return true },
	}
	for _, edit := range edits {
		edit(&opts)
	}
	if n.Registry, err = New(opts); err != nil {
		r.Fatal(err)
	}
	return n
}

// start runs a node until the test ends or it is killed or stopped, and waits
// until it is a part of the federation.
func (r *rig) start(id, zone, region string, edits ...func(*Options)) *node {
	r.Helper()
	n := r.node(id, zone, region, edits...)
	n.run()
	eventually(r, id+" is registered and synced", func() bool {
		s := n.Status()
		return s.Registered && s.Synced && n.edge(id) != nil
	})
	return n
}

// Drain begins a drain.
func (n *node) Drain(ctx context.Context, key federation.Key, opts PutOptions) (federation.Instance, error) {
	return n.Update(ctx, key, federation.InstanceUpdate{Draining: new(true)}, opts)
}

func (n *node) run() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	go func() {
		defer close(n.done)
		n.err = n.Run(ctx)
	}()
	n.t.Cleanup(n.stop)
}

// stop says goodbye.
func (n *node) stop() {
	n.cancel()
	<-n.done
}

// kill does not: nothing of this node reaches etcd any more.
func (n *node) kill() {
	n.gate.shut()
	_ = n.client.Close()
	n.stop()
}

// endLease has the lease of a node that is cut off from etcd run out at once.
func (r *rig) endLease(n *node) {
	r.Helper()
	id, _, _ := n.lease.Get()
	n.lease.Set(id, time.Now())
	if _, err := r.raw.Revoke(context.Background(), id); err != nil {
		r.Fatal(err)
	}
}

// bury kills a node and ends its lease.
func (r *rig) bury(n *node) {
	r.Helper()
	n.gate.shut()
	r.endLease(n)
	n.kill()
}

func (n *node) edge(id string) *federation.Edge {
	for _, e := range n.catalog.Snapshot().Edges {
		if e.ID == id {
			return &e
		}
	}
	return nil
}

// get returns what the node's sink has of an instance, nil when nothing.
func (n *node) get(id string) *federation.Instance {
	e := n.catalog.Snapshot().Endpoint(key(id))
	if e == nil {
		return nil
	}
	return e.Instance
}

// left is how long an instance that the node owns may yet be silent.
func (n *node) left(id string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Until(n.view.heartbeats[key(id)].until)
}

// age takes d from that, as if so much time had gone by.
func (n *node) age(id string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if held, own := n.view.heartbeats[key(id)]; own {
		held.until = held.until.Add(-d)
		n.view.heartbeats[key(id)] = held
	}
}

// knows makes as if the node had seen the edge for so long, which is what lets it
// believe gossip about it.
func (n *node) knows(id string, d time.Duration) {
	n.t.Helper()
	eventually(n.t, n.self+" knows "+id, func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		e, known := n.view.edges[id]
		if known {
			e.seen = time.Now().Add(-d)
			n.view.edges[id] = e
		}
		return known
	})
}

func (n *node) put(i federation.Instance) federation.Instance {
	n.t.Helper()
	stored, err := n.Register(context.Background(), i, PutOptions{})
	if err != nil {
		n.t.Fatalf("register at %s: %v", n.self, err)
	}
	return stored
}

func (n *node) has(id string) func() bool { return func() bool { return n.get(id) != nil } }

func (n *node) ownedBy(id, owner string) func() bool {
	return func() bool {
		i := n.get(id)
		return i != nil && i.Owner == owner && i.OrphanedAt.IsZero()
	}
}

func key(id string) federation.Key { return federation.Key{Service: "user-service", ID: id} }

func instance(id, zone string) federation.Instance {
	return federation.Instance{
		Key: key(id), Locality: federation.Locality{Zone: zone, Region: regionOf(zone)},
		Address: "10.0.0.7:8080", Version: "v1", Weight: 100, TTL: federation.Duration(time.Hour),
	}
}

// another is an instance that another program registers under the same id.
func another(id string) federation.Instance {
	i := instance(id, "az1")
	i.Address = "10.0.0.8:8080"
	return i
}

func regionOf(zone string) string {
	if zone == "az3" {
		return "south"
	}
	return "east"
}

// stored returns everything etcd holds below the instances.
func (r *rig) stored() (instances map[federation.Key]*federation.Instance, tombs map[federation.Key]*tombstone, revision int64) {
	r.Helper()
	return r.storedAt(0)
}

// storedAt returns what etcd held at a revision; 0: what it holds now.
func (r *rig) storedAt(at int64) (instances map[federation.Key]*federation.Instance, tombs map[federation.Key]*tombstone, revision int64) {
	r.Helper()
	resp, err := r.raw.Get(context.Background(), r.keys.instances, clientv3.WithPrefix(), clientv3.WithRev(at))
	if err != nil {
		r.Fatal(err)
	}
	instances, tombs = make(map[federation.Key]*federation.Instance), make(map[federation.Key]*tombstone)
	for _, kv := range resp.Kvs {
		k, err := r.keys.instanceKey(string(kv.Key))
		if err != nil {
			continue
		}
		rec := decodeRecord(string(kv.Key), k, kv.Value, kv.ModRevision)
		if rec.instance != nil {
			instances[k] = rec.instance
		}
		if rec.tomb != nil {
			tombs[k] = rec.tomb
		}
	}
	return instances, tombs, resp.Header.Revision
}

func (r *rig) write(name, value string) {
	r.Helper()
	if _, err := r.raw.Put(context.Background(), name, value); err != nil {
		r.Fatal(err)
	}
}

// mark writes the key that moves every watch, and returns its revision.
func (r *rig) mark() int64 {
	r.Helper()
	resp, err := r.raw.Put(context.Background(), r.keys.mark, time.Now().String())
	if err != nil {
		r.Fatal(err)
	}
	return resp.Header.Revision
}

// registerAs writes an instance to etcd as if an edge had registered it just now.
func (r *rig) registerAs(owner string, i federation.Instance) {
	r.Helper()
	i.Owner, i.Stamp = owner, federation.Stamp{Lamport: 1 << 20, Origin: owner}
	data, err := federation.EncodeInstance(&i)
	if err != nil {
		r.Fatal(err)
	}
	r.write(r.keys.instance(i.Key), string(data))
}

// revision returns when the key of an instance was last written.
func (r *rig) revision(id string) int64 {
	r.Helper()
	got, err := r.raw.Get(context.Background(), r.keys.instance(key(id)))
	if err != nil || len(got.Kvs) != 1 {
		r.Fatalf("%s: %+v, %v", id, got, err)
	}
	return got.Kvs[0].ModRevision
}

// agree waits until the sinks of all nodes have come to what etcd holds, and checks
// that they are what it held at their revision: somebody may write meanwhile.
func (r *rig) agree(nodes ...*node) {
	r.Helper()
	revision := r.mark()
	for _, n := range nodes {
		eventually(r, n.self+" has what etcd has", func() bool { return n.catalog.Snapshot().Revision >= revision })
		snap := n.catalog.Snapshot()
		want, _, _ := r.storedAt(snap.Revision)
		var digest federation.Fingerprint
		for _, i := range want {
			digest = digest.Add(i.Fingerprint)
		}
		if snap.Instances != len(want) {
			r.Errorf("%s has %d instances, etcd %d", n.self, snap.Instances, len(want))
		}
		for k, i := range want {
			e := snap.Endpoint(k)
			if e == nil {
				r.Errorf("%s lacks %s", n.self, k)
			} else if e.Revision != i.Revision || e.Stamp != i.Stamp || e.Owner != i.Owner {
				r.Errorf("%s has %+v, etcd %+v", n.self, e.Instance, i)
			}
		}
		if snap.Digest != digest {
			r.Errorf("%s has digest %s, etcd %s", n.self, snap.Digest, digest)
		}
		eventually(r, n.self+" has told of it", n.told)
	}
}

// told reports whether the events of all that the sink has are out: after them
// the view is confirmed.
func (n *node) told() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.sink.busy.Load() && n.state.confirmed.After(*n.sink.called.Load())
}

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(60 * time.Second)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s", what)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

type noRuntime struct{}

func (noRuntime) InFlight() int64 { return 0 }
func (noRuntime) Admits() bool    { return true }
func (noRuntime) Close()          {}

// logBuffer is what a node logged.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logBuffer) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.buf.String(), text)
}

package registry

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/grayfed/grayfed/registry/etcdtest"
)

// movableEtcd is an etcd of its own for some edges, which can be replaced while they are cut off.
type movableEtcd struct {
	*rig
	server *embed.Etcd
	dir    string
	nodes  []*node
	lists  map[*node]int64 // that they had before etcd was replaced
}

func newMovableEtcd(t *testing.T) *movableEtcd {
	m := &movableEtcd{dir: t.TempDir()}
	m.server = startEtcd(t, m.dir, nil)
	t.Cleanup(func() { m.server.Close() })
	m.rig = newRigAt(t, etcdtest.Address(m.server))
	return m
}

// replace ends etcd and starts one with a copy of the data in a folder. The edges reach it
// when connect is called.
func (m *movableEtcd) replace(backup string, edit func(*embed.Config)) {
	m.Helper()
	m.lists = make(map[*node]int64)
	for _, n := range m.nodes {
		n.gate.shut()
		m.lists[n] = n.sink.replaced.Load()
	}
	m.server.Close()
	m.dir = m.copy(backup)
	m.server = startEtcd(m, m.dir, edit)
	m.etcd = etcdtest.Address(m.server)
	m.raw.SetEndpoints("http://" + m.etcd)
}

func (m *movableEtcd) connect() {
	for _, n := range m.nodes {
		n.gate.reopen(m.etcd)
	}
}

// listed waits until the edges have a list of the new etcd.
func (m *movableEtcd) listed(nodes ...*node) {
	m.Helper()
	for _, n := range nodes {
		eventually(m, n.self+" has a new list", func() bool { return n.sink.replaced.Load() > m.lists[n] })
	}
}

func (m *movableEtcd) copy(dir string) string {
	m.Helper()
	to := m.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		m.Fatal(err)
	}
	return to
}

// backup copies the data of etcd, which is restarted for that.
func (m *movableEtcd) backup() string {
	m.Helper()
	m.replace(m.dir, nil)
	for _, n := range m.nodes {
		n.gate.shut()
	}
	m.server.Close()
	backup := m.copy(m.dir)
	m.server = startEtcd(m, m.dir, nil)
	m.etcd = etcdtest.Address(m.server)
	m.raw.SetEndpoints("http://" + m.etcd)
	m.connect()
	return backup
}

// An etcd that was rolled back to a backup, or is empty, gets the instances back that it lacks.
// No edge drops them meanwhile. What is written there before that counts.
func TestEtcdThatWasSetBackGetsInstancesBack(t *testing.T) {
	t.Parallel()
	for name, anew := range map[string]func(*embed.Config){
		"backup":          nil,
		"empty":           func(*embed.Config) {},
		"another cluster": func(c *embed.Config) { c.InitialClusterToken = "other" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := context.Background()
			m := newMovableEtcd(t)
			a, b := m.start("a", "az1", "east", lasting, noProbe), m.start("b", "az2", "east", lasting, noProbe)
			m.nodes = []*node{a, b}
			for _, id := range []string{"moved", "removed", "again"} {
				a.put(instance(id, "az1"))
			}
			if _, err := a.Deregister(ctx, key("again"), PutOptions{}); err != nil {
				t.Fatal(err)
			}
			backup := t.TempDir()
			if anew == nil {
				backup = m.backup()
			}
			a.put(another("moved")) // at another address than in the backup
			a.put(instance("again", "az1"))
			a.put(instance("new", "az1"))
			forever := instance("forever", "az2")
			forever.TTL = 0
			b.put(forever)
			b.put(instance("replaced", "az2"))
			if _, err := a.Deregister(ctx, key("removed"), PutOptions{}); err != nil {
				t.Fatal(err)
			}
			m.agree(a, b)

			m.replace(backup, anew)
			m.registerAs("b", another("replaced"))
			m.connect()
			m.listed(a, b)
			eventually(t, "etcd has all instances", func() bool {
				stored, _, _ := m.stored()
				for _, id := range []string{"moved", "again", "new", "forever", "replaced"} {
					if stored[key(id)] == nil {
						return false
					}
				}
				return true
			})
			if a.log.count(`examples="[user-service/`) == 0 {
				t.Errorf("the log names none of the instances:\n%s", a.log.text())
			}
			m.agree(a, b)
			for _, n := range m.nodes {
				for _, id := range []string{"moved", "new", "forever", "replaced"} {
					if gone := n.events.of(id, EventDeregistered, EventExpired); len(gone) > 0 {
						t.Errorf("%s dropped %s: %+v", n.self, id, gone)
					}
				}
				for _, id := range []string{"moved", "replaced"} {
					if i := n.get(id); i == nil || i.Address != another(id).Address {
						t.Errorf("%s has %s as %+v", n.self, id, i)
					}
				}
			}
			for _, id := range []string{"moved", "again", "new"} {
				if err := a.Heartbeat(ctx, key(id)); err != nil || a.left(id) < time.Minute {
					t.Errorf("heartbeat of %s: %v", id, err)
				}
			}
		})
	}
}

// A lost instance can be changed and removed before it is written again, also at an edge that
// has not noticed yet what became of etcd.
func TestLostInstanceIsChanged(t *testing.T) {
	t.Parallel()
	m := newMovableEtcd(t)
	a, b := m.start("a", "az1", "east", lasting, noProbe), m.start("b", "az2", "east", lasting, noProbe)
	m.nodes = []*node{a, b}
	a.put(instance("removed", "az1"))
	a.put(instance("drained", "az1"))
	m.agree(a, b)
	m.replace(t.TempDir(), nil)
	b.gate.reopen(m.etcd) // the owner, a, does not write them
	if _, err := b.Deregister(context.Background(), key("removed"), PutOptions{}); err != nil {
		t.Error(err)
	}
	if _, err := b.Drain(context.Background(), key("drained"), PutOptions{}); err != nil {
		t.Error(err)
	}
	a.gate.reopen(m.etcd)
	m.listed(a, b)
	m.agree(a, b)
	for _, n := range []*node{a, b} {
		if i := n.get("drained"); i == nil || !i.Draining || n.get("removed") != nil {
			t.Errorf("%s has %+v and %+v", n.self, i, n.get("removed"))
		}
	}
}

// An instance whose owner has forgotten it is written by another edge.
func TestLostInstanceOfForgetfulOwner(t *testing.T) {
	t.Parallel()
	m := newMovableEtcd(t)
	a, b := m.start("a", "az1", "east", lasting), m.start("b", "az2", "east", lasting, noProbe)
	m.nodes = []*node{b}
	a.put(instance("u1", "az1"))
	m.agree(a, b)
	a.kill()
	m.replace(t.TempDir(), nil)
	a = m.start("a", "az1", "east", lasting, noProbe)
	m.connect()
	eventually(t, "its owner has it again", func() bool { return a.get("u1") != nil && a.left("u1") > 0 })
	if i := a.get("u1"); i.Owner != "a" || !i.OrphanedAt.IsZero() {
		t.Errorf("it is %+v", i)
	}
}

// slowTier lets an edge stand still for some seconds before it gives other edges up.
func slowTier(o *Options) { o.Timing.AdoptTier = 600 * time.Millisecond }

// leaveCache starts two edges and registers instances at a. Then b is stopped, which leaves its cache at
// a path.
func leaveCache(t *testing.T, ids ...string) (m *movableEtcd, a *node, path string) {
	m = newMovableEtcd(t)
	path = filepath.Join(t.TempDir(), "snapshot.json")
	a = m.start("a", "az1", "east", lasting)
	b := m.start("b", "az2", "east", lasting, cachedAt(path))
	m.nodes = []*node{a}
	for range 100 { // so that the next etcd is behind the cache
		m.write(m.prefix+"/else", "x")
	}
	a.putAll(ids...)
	m.agree(a, b)
	b.stop()
	return m, a, path
}

// startFromCache starts b while etcd does not answer, and connects it then.
func (m *movableEtcd) startFromCache(path string) *node {
	b := m.node("b", "az2", "east", lasting, slowTier, cachedAt(path))
	b.gate.shut()
	b.run()
	<-b.Ready()
	if b.catalog.Snapshot().Instances == 0 {
		m.Fatal("the cache has no instances")
	}
	b.gate.reopen(m.etcd)
	return b
}

// An edge is stopped while an instance is removed, and starts when etcd has lost everything and does
// not answer at once. Its cache does not bring back the instance, which is another edge's.
func TestOldCacheBringsNothingBack(t *testing.T) {
	t.Parallel()
	m, a, path := leaveCache(t, "removed", "kept")
	if _, err := a.Deregister(t.Context(), key("removed"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	m.agree(a)
	m.replace(t.TempDir(), nil)
	m.connect()
	b := m.startFromCache(path)
	eventually(t, "it is forgotten", func() bool { return b.get("removed") == nil })
	m.agree(a, b)
	if a.get("removed") != nil || a.get("kept") == nil || b.get("kept") == nil {
		t.Errorf("removed: %v, kept: %v and %v", a.get("removed"), a.get("kept"), b.get("kept"))
	}
}

// An edge owns so many instances that it needs long to write them again. Another one has read about
// them in its cache, and leaves them alone.
func TestOldCacheLeavesABusyOwnerTime(t *testing.T) {
	t.Parallel()
	ids := []string{"u1", "u2", "u3", "u4", "u5", "u6"}
	m, a, path := leaveCache(t, ids...)
	m.replace(t.TempDir(), nil)
	living, err := encodeEdge(a.opts.Self)
	if err != nil {
		t.Fatal(err)
	}
	m.write(m.keys.edge("a"), string(living))
	b := m.startFromCache(path)
	for _, id := range ids {
		time.Sleep(2 * b.timing.AdoptTier) // a is slow: all together take longer than b waits for one
		m.registerAs("a", *a.get(id))
	}
	m.agree(b)
	for _, id := range ids {
		if len(b.events.of(id, EventExpired)) != 0 {
			t.Errorf("%s was removed", id)
		}
	}
}

// "etcdutl snapshot restore" with --bump-revision and --mark-compacted takes etcd beyond the revision
// that edges know, and leaves no history to compare. An instance without heartbeats would never
// come back.
func TestRestoreWithBumpedRevisionIsNoticed(t *testing.T) {
	t.Parallel()
	m := newMovableEtcd(t)
	a, b := m.start("a", "az1", "east", lasting, noProbe), m.start("b", "az2", "east", lasting, noProbe)
	m.nodes = []*node{a, b}
	backup := m.backup()
	lost := instance("lost", "az1")
	lost.TTL = 0
	a.put(lost)
	m.agree(a, b)
	m.replace(backup, nil)
	for range a.Status().Revision {
		m.write(m.prefix+"/else", "x")
	}
	m.compact()
	m.connect()
	m.listed(a, b)
	eventually(t, "etcd has the instance", func() bool { stored, _, _ := m.stored(); return stored[key("lost")] != nil })
	m.agree(a, b)
	for _, n := range m.nodes {
		if gone := n.events.of("lost", EventDeregistered, EventExpired); len(gone) > 0 {
			t.Errorf("%s dropped %+v", n.self, gone)
		}
	}
}

// After a restore, writes can take etcd beyond the revision that edges know before they are
// connected again. They notice all the same.
func TestEtcdThatWasSetBackAndGrewIsNoticed(t *testing.T) {
	t.Parallel()
	m := newMovableEtcd(t)
	a, b := m.start("a", "az1", "east", lasting, noProbe), m.start("b", "az2", "east", lasting, noProbe)
	m.nodes = []*node{a, b}
	a.put(instance("old", "az1"))
	m.agree(a, b)
	backup := m.backup()
	a.put(instance("lost", "az1"))
	m.agree(a, b)
	m.replace(backup, nil)
	m.registerAs("b", instance("unseen", "az2"))
	for m.mark() < a.Status().Revision+10 {
	}
	m.connect()
	m.listed(a, b)
	eventually(t, "etcd has all instances", func() bool { stored, _, _ := m.stored(); return len(stored) == 3 })
	m.agree(a, b)
	for _, n := range m.nodes {
		if gone := n.events.of("lost", EventDeregistered, EventExpired); len(gone) > 0 || n.get("unseen") == nil {
			t.Errorf("%s dropped %+v and has %+v", n.self, gone, n.get("unseen"))
		}
	}
}

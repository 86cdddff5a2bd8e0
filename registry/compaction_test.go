package registry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/grayfed/grayfed/registry/etcdtest"
)

// smallEtcd starts an etcd whose database may have so many bytes.
func smallEtcd(t *testing.T, quota int64) *rig {
	t.Helper()
	server := startEtcd(t, t.TempDir(), func(c *embed.Config) { c.QuotaBackendBytes = quota })
	t.Cleanup(server.Close)
	return newRigAt(t, etcdtest.Address(server))
}

func compacting(o *Options) { o.CompactionRetention, o.Timing.Space = time.Hour, 20*time.Millisecond }

// fill writes 100 KB of new revisions of the same keys.
func (r *rig) fill() error {
	value := strings.Repeat("x", 10_000)
	var ops []clientv3.Op
	for n := range 10 {
		ops = append(ops, clientv3.OpPut(fmt.Sprint(r.prefix, "/else/", n), value))
	}
	_, err := r.raw.Txn(context.Background()).Then(ops...).Commit()
	return err
}

// fillSteadily writes several times the quota of a small etcd, while two edges set their marks. It
// returns the last mark of b.
func (r *rig) fillSteadily(a, b *node) (markB int64) {
	r.Helper()
	var markA int64
	for interval := range 60 {
		if err := r.fill(); err != nil {
			r.Fatalf("write refused in interval %d: %v", interval, err)
		}
		markA = a.compactor.Step(r.Context(), markA)
		markB = b.compactor.Step(r.Context(), markB)
	}
	return markB
}

func TestSteadyWritesFitIntoASmallEtcd(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 2<<20)
	a, b := r.node("a", "az1", "east", compacting), r.node("b", "az2", "east", compacting)
	markB := r.fillSteadily(a, b)
	if _, err := r.raw.Get(t.Context(), "x", clientv3.WithRev(markB-2)); err != nil {
		t.Errorf("the last interval is not kept: %v", err)
	}
}

// TestEdgesThatDoNotCompactHinderNobody: the edge that always replaces the mark first leaves
// compaction to others.
func TestEdgesThatDoNotCompactHinderNobody(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 2<<20)
	a, b := r.node("a", "az1", "east"), r.node("b", "az2", "east", compacting)
	r.fillSteadily(a, b)
}

// After a restore from a backup, compaction continues from the revisions of the backup. Nobody is
// told that etcd is not compacted, and advised to turn that off.
func TestCompactionGoesOnAfterRestore(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 2<<20)
	a := r.node("a", "az1", "east", compacting)
	mark := a.compactor.Step(t.Context(), 0)
	later := mark + 1000 // of the etcd that was
	if got := a.compactor.Step(t.Context(), later); got != mark {
		t.Errorf("goes on from revision %d, want %d", got, mark)
	}
	if n := a.log.count("etcd is not compacted"); n != 0 {
		t.Errorf("%d warnings", n)
	}
}

// Nobody who follows etcd lists again because of regular compaction, also when no
// instance has changed for long.
func TestWatchResumesAfterCompaction(t *testing.T) {
	t.Parallel()
	server := startEtcd(t, t.TempDir(), nil)
	t.Cleanup(server.Close)
	r := newRigAt(t, etcdtest.Address(server))
	a := r.start("a", "az1", "east", func(o *Options) { o.Timing.EdgeLease = time.Minute })
	for range 3 {
		if err := r.fill(); err != nil {
			t.Fatal(err)
		}
	}
	mark := r.mark()
	eventually(t, "a is at the mark", func() bool { return a.Status().Revision >= mark })
	if _, err := r.raw.Compact(t.Context(), mark); err != nil {
		t.Fatal(err)
	}
	a.gate.shut()
	eventually(t, "stale", func() bool { return !a.Status().StaleSince.IsZero() })
	a.gate.reopen(r.etcd)
	r.agree(a)
	if n := a.counters.relists.Load(); n != 0 {
		t.Errorf("%d lists", n)
	}
}

func TestFullEtcdIsRepaired(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 4<<20)
	full := func() {
		t.Helper()
		for {
			if err := r.fill(); errors.Is(err, rpctypes.ErrNoSpace) {
				return
			} else if err != nil {
				t.Fatal(err)
			}
		}
	}
	full()
	// A full etcd grants no lease.
	a := r.start("a", "az1", "east", compacting)
	b := r.start("b", "az2", "east", compacting)
	repairs := a.log.count("member of etcd is defragmented")
	full()
	eventually(t, "etcd accepts writes", func() bool { return r.fill() == nil })
	b.put(instance("u1", "az1"))
	r.agree(a, b)
	if repairs == 0 || a.log.count("member of etcd is defragmented") == repairs || b.log.count("defragmented") != 0 {
		t.Errorf("not repaired by the first edge:\n%s\n%s", a.log.text(), b.log.text())
	}
}

// TestNextEdgeRepairsAFullEtcd: the edge with the first id leaves etcd alone.
func TestNextEdgeRepairsAFullEtcd(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 4<<20)
	r.start("a", "az1", "east")
	r.start("b", "az2", "east", compacting, func(o *Options) { o.Timing.SpaceTurn = time.Millisecond })
	for err := r.fill(); !errors.Is(err, rpctypes.ErrNoSpace); err = r.fill() {
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "etcd accepts writes", func() bool { return r.fill() == nil })
}

// However long etcd stays full, one edge at a time repairs it. Some have lost their lease.
func TestEdgesRepairInTurn(t *testing.T) {
	t.Parallel()
	const turn = 5 * time.Minute
	ids := []string{"a", "b", "c"}
	for full := time.Duration(0); full < 10*turn; full += turn / 5 {
		for n, id := range ids {
			r := &Registry{self: id, view: newView(id), timing: Timing{SpaceTurn: turn}}
			r.view.edges["b"] = knownEdge{}
			r.view.owned["a"], r.view.owned["c"] = 1, 1
			if want := int(full/turn)%len(ids) == n; r.hasRepairTurn(full) != want {
				t.Errorf("after %s, turn of %s: %t", full, id, !want)
			}
		}
	}
}

// One member whose file is still too large is enough for etcd to refuse all writes.
func TestAllMembersOfAFullEtcdAreRepaired(t *testing.T) {
	t.Parallel()
	const quota = 4 << 20
	members := startCluster(t, func(c *embed.Config) { c.QuotaBackendBytes = quota })
	leader := slices.IndexFunc(members, func(m etcdMember) bool { return m.Server.Leader() == m.Server.MemberID() })
	known, hidden := members[max(leader, 0)], members[(leader+1)%3]
	r := newRigAt(t, known.clients.addr())
	for err := r.fill(); !errors.Is(err, rpctypes.ErrNoSpace); err = r.fill() {
		if err != nil {
			t.Fatal(err)
		}
	}
	hidden.clients.shut()
	a := r.node("a", "az1", "east", compacting, func(o *Options) { o.Timing.Write = 3 * time.Second })
	a.run()
	eventually(t, "the hidden member is reported", func() bool { return a.log.count("member "+hidden.Config().Name+" of etcd does not answer") > 0 })
	eventually(t, "the alarm returns", func() bool { return errors.Is(r.fill(), rpctypes.ErrNoSpace) })
	hidden.clients.reopen(etcdtest.Address(hidden.Etcd))
	eventually(t, "etcd accepts writes", func() bool { return r.fill() == nil })
	for _, m := range members {
		if size := m.Server.Backend().Size(); size >= quota {
			t.Errorf("the file of %s has %d bytes", m.Config().Name, size)
		}
	}
	if log := a.log.text(); strings.Index(log, "leader=true") < strings.Index(log, "leader=false") {
		t.Errorf("the leader is defragmented before others:\n%s", log)
	}
}

package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
)

// wantHistory compares a history with lines of "id action by author", and returns its changes.
func (n *node) wantHistory(of federation.Key, limit int, want ...string) []federation.InstanceChange {
	n.t.Helper()
	history, err := n.History(n.t.Context(), of, limit)
	var got []string
	for _, c := range history.Changes {
		got = append(got, fmt.Sprintf("%s %s by %s", c.ID, c.Action, c.Author))
		if c.EarlierCompacted {
			got = append(got, "compacted")
		}
	}
	if history.More {
		got = append(got, "more")
	}
	if err != nil || !slices.Equal(got, want) {
		n.t.Fatalf("history of %s: %q, %v; want %q", of, got, err, want)
	}
	return history.Changes
}

func TestEveryWriteNamesItsAuthor(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az1", "east")
	stored, err := a.Register(ctx, instance("u1", "az1"), PutOptions{Author: "alice"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Drain(ctx, key("u1"), PutOptions{Author: strings.Repeat("x", 300)}); err != nil {
		t.Fatal(err)
	}
	a.stop()
	eventually(t, "adopted", b.ownedBy("u1", "b"))
	if _, err := b.Deregister(ctx, key("u1"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	for line, times := range map[string]int{
		"instance changed": 2, "instance=user-service/u1 action=register author=alice": 1, "instance=user-service/u1 action=drain author=xxx": 1,
	} {
		if got := a.log.count(line) + b.log.count(line); got != times {
			t.Errorf("logged %q %d times, want %d", line, got, times)
		}
	}
	changes := b.wantHistory(key("u1"), 10,
		"u1 deregister by edge b", "u1 adopt after probe by edge b", "u1 drain by "+strings.Repeat("x", 256), "u1 register by alice")
	for n, c := range changes {
		if c.Key != key("u1") || c.Time.IsZero() || c.Removed != (n == 0) || c.Edge != "bbaa"[n:n+1] {
			t.Errorf("change %d: %+v", n, c)
		}
	}
	if c := changes[3]; c.Revision != stored.Revision || c.Address != stored.Address || c.Version != stored.Version {
		t.Errorf("the registration of %+v is %+v", stored, c)
	}
	receipts, err := r.raw.Get(ctx, r.keys.receipts, clientv3.WithPrefix())
	if err != nil || len(receipts.Kvs) != len(changes) {
		t.Fatalf("receipts: %+v, %v", receipts, err)
	}
	for _, kv := range receipts.Kvs {
		if kv.Lease == 0 {
			t.Errorf("%s stays forever", kv.Key)
		}
	}
}

func TestHistoryIsMergedFilteredAndLimited(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.start("a", "az1", "east")
	other := instance("o1", "az1")
	other.Service += "-2"
	a.registers("u1")
	a.registers("u10")
	a.put(other)
	a.weigh("u1", 1)
	a.weigh("u10", 2)
	a.weigh("u1", 3)
	all := []string{
		"u1 set weight 3 by edge a", "u10 set weight 2 by edge a", "u1 set weight 1 by edge a",
		"o1 register by edge a", "u10 register by edge a", "u1 register by edge a",
	}
	for limit := 1; limit < len(all); limit++ {
		a.wantHistory(federation.Key{}, limit, append(all[:limit:limit], "more")...)
	}
	r.write(r.keys.instances+"no-slash", "{}")
	a.wantHistory(federation.Key{}, len(all), all...)
	a.wantHistory(key(""), 10, all[0], all[1], all[2], all[4], all[5])
	a.wantHistory(key("u1"), 10, all[0], all[2], all[5])
	a.wantHistory(key("u"), 10)
}

func TestHistorySaysWhereCompactionEndedIt(t *testing.T) {
	t.Parallel()
	r := smallEtcd(t, 16<<20)
	a := r.start("a", "az1", "east")
	a.registers("u1")
	a.registers("u2")
	a.registers("u3")
	a.weigh("u3", 1)
	a.weigh("u1", 2)
	if _, err := r.raw.Compact(t.Context(), r.mark()); err != nil {
		t.Fatal(err)
	}
	a.weigh("u1", 3)
	a.wantHistory(federation.Key{}, 10, "u1 set weight 3 by edge a", "u1 set weight 2 by edge a", "compacted",
		"u3 set weight 1 by edge a", "compacted", "u2 register by edge a")
}

func TestHistoryDuringAndAfterAnOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	b := r.start("b", "az2", "east")
	a := outage(t, r, []string{"u1"}, lasting)
	if _, err := a.Drain(t.Context(), key("u1"), PutOptions{Author: "alice"}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.History(t.Context(), key("u1"), 1); !errors.Is(err, ErrUnavailable) {
		t.Errorf("without etcd: %v", err)
	}
	a.gate.reopen(r.etcd)
	eventually(t, "the history is readable", func() bool { _, err := a.History(t.Context(), key("u1"), 1); return err == nil })
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	b.wantHistory(key("u1"), 1, "u1 drain by alice", "more")
}

// An edge from before attributions rewrites a value and keeps the fields that it does not know.
func TestWriteOfAnOlderEdgeHasNoAuthor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.start("a", "az1", "east")
	a.registers("u1")
	stored, _, _ := r.stored()
	if unknown := stored[key("u1")].Unknown; unknown != nil {
		t.Errorf("an older edge would keep %s", unknown)
	}
	r.registerAs("old", *stored[key("u1")])
	r.write(r.keys.instance(key("u1")), "nonsense")
	if changes := a.wantHistory(key("u1"), 10, "u1  by ", "u1  by ", "u1 register by edge a"); changes[0].Edge != "" || changes[1].Edge != "old" {
		t.Errorf("%+v", changes)
	}
}

// A write may stay queued while its edge is upgraded.
func TestReceiptOfAnOlderEdgeIsRead(t *testing.T) {
	t.Parallel()
	if name := newKeyspace("/grayfed").receipt("a", 7); name != "/grayfed/v1/audit/a/7" {
		t.Errorf("receipt at %s", name)
	}
	var got receipt
	err := json.Unmarshal([]byte(`{"schema":1,"action":"drain","stamp":{"lamport":3,"origin":"a"},"write":9,"actor":"alice"}`), &got)
	if want := (receipt{Write: 9, Stamp: federation.Stamp{Lamport: 3, Origin: "a"}}); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}

// One malformed value must not break the history, inflate it, or control an operator's terminal.
func TestHistoryOfHostileValues(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.start("a", "az1", "east")
	text := `\u001b[2J\n` + strings.Repeat("x", 100_000)
	for n, at := range []string{"2999-01-01T00:00:00+24:00", "9999-12-31T23:00:00-24:00"} {
		id := fmt.Sprint("u", n)
		r.write(r.keys.instance(key(id)), fmt.Sprintf(`{"schema":1,"tombstone":{"service":%q,"id":%q,"at":"2999-01-01T00:00:00Z",`+
			`"stamp":{"lamport":1,"time":%q,"origin":"%[4]s","action":"%[4]s","author":"%[4]s"}}}`, key(id).Service, id, at, text))
	}
	history, err := a.History(t.Context(), federation.Key{}, 10)
	if _, encodeErr := json.Marshal(history); err != nil || encodeErr != nil || len(history.Changes) != 2 {
		t.Errorf("%d changes, %v, %v", len(history.Changes), err, encodeErr)
	}
	for _, c := range history.Changes {
		for _, got := range []string{c.Edge, c.Action, c.Author} {
			if got == "" || len(got) > maxAuthorBytes || strings.ContainsAny(got, "\x1b\n") {
				t.Errorf("%s: %s", c.ID, federation.Quote(got))
			}
		}
	}
}

// hookedKV calls a function before each read.
type hookedKV struct {
	clientv3.KV
	beforeGet func()
}

func (kv hookedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	kv.beforeGet()
	return kv.KV.Get(ctx, key, opts...)
}

// Otherwise a client that hangs up could start any number of concurrent scans in etcd.
func TestHistoryWaitsForEtcdAfterItsCallerHasLeft(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a := newRig(t).node("a", "az1", "east", func(o *Options) { o.Client.KV = hookedKV{o.Client.KV, cancel} })
	if _, err := a.History(ctx, federation.Key{}, 1); err != nil {
		t.Error(err)
	}
}

package bundle

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcd"
)

func TestOneChangedDocumentWritesAndReadsOneChunk(t *testing.T) {
	r := newRig(t)
	documents := routes(5000, "old\n")
	r.must(r.commit(r.plan("a", federation.GenerationApplied, documents)))
	documents[2500].Text = "new\n"
	c := r.plan("a", federation.GenerationApplied, documents)

	var transactions, written, read int
	r.aroundTxn = func(request *etcdserverpb.TxnRequest, send func() error) error {
		transactions++
		for _, op := range request.Success {
			if strings.HasPrefix(string(op.GetRequestPut().GetKey()), r.chunks) {
				written++
			} else if strings.HasPrefix(string(op.GetRequestRange().GetKey()), r.chunks) {
				read++
			}
		}
		return send()
	}
	r.must(r.commit(c))
	if written != 1 || transactions != 1 {
		t.Errorf("%d chunks were written in %d transactions, want 1 in 1", written, transactions)
	}
	_, err := r.Load(t.Context(), "a", c.Bundle, c.current)
	if err != nil || read != 1 {
		t.Errorf("%d chunks were read, want 1: %v", read, err)
	}
	if r.expectStored(c); read < 20 {
		t.Errorf("a load without a known bundle read only %d chunks", read)
	}
}

func TestBundleLargerThanARequest(t *testing.T) {
	r := newRig(t)
	c := r.plan("a", federation.GenerationApplied, routes(40, strings.Repeat("x", 100<<10))) // etcd takes 1.5 MiB
	r.must(r.commit(c))
	r.expectStored(c)
	_, err := r.Build("a", routes(1, strings.Repeat("x", MaxDocument+1)), new(Bundle))
	expectError(t, "a document that is too large", err, "Route/r00000 has")
}

func TestCommitComparesAllPointers(t *testing.T) {
	r := newRig(t)
	for _, winner := range []string{"a", "b"} {
		late := r.plan("a", federation.GenerationApplied, routes(1, "late"))
		r.applied(winner, "first")
		if err := r.commit(late); !errors.Is(err, ErrConflict) || r.view().Workspace("a").Pointer.ID == late.ID {
			t.Errorf("after a write to workspace %s: got %v, want a conflict", winner, err)
		}
	}
	c := r.plan("a", federation.GenerationPending, routes(1, "next"))
	r.must(r.PutReport(t.Context(), "a", "edge", &Report{}))
	r.must(r.commit(c)) // a report is no conflict

	pointer := r.view().Workspace("a").Pointer
	c.State = federation.GenerationApplied
	r.must(r.Advance(t.Context(), &pointer, &c.Generation))
	c.State = federation.GenerationReverted
	if err := r.Advance(t.Context(), &pointer, &c.Generation); !errors.Is(err, ErrConflict) {
		t.Errorf("a second decision: got %v, want a conflict", err)
	}
}

func TestCommitWhoseAnswerIsLost(t *testing.T) {
	r := newRig(t)
	for _, test := range []struct {
		name               string
		arrives, overtaken bool
		want               error
	}{
		{"the request is lost", false, false, nil},
		{"the answer is lost", true, false, nil},
		{"the answer is lost and another change follows", true, true, nil},
		{"the request is lost and another change wins", false, true, ErrConflict},
	} {
		c := r.plan("a", federation.GenerationApplied, routes(1, test.name))
		r.onNextSwap(func(send func() error) error {
			if test.arrives {
				r.must(send())
			}
			if test.overtaken {
				r.applied("a", "after "+test.name)
			}
			return errors.New("connection reset")
		})
		err := r.commit(c)
		stored, _ := r.Generation(t.Context(), "a", c.Number)
		if !errors.Is(err, test.want) || (stored.ID == c.ID) != (test.want == nil) {
			t.Errorf("%s: got %v and generation %+v, want %v", test.name, err, stored, test.want)
		}
	}
}

func TestUnusableBundles(t *testing.T) {
	r := newRig(t)
	stored := func(text string) string { r.put(r.bundles+hashOf(text), text); return hashOf(text) }
	of := func(chunks ...string) string {
		return stored(`{"schema":1,"federation":"/grayfed","workspace":"a","chunks":["` + strings.Join(chunks, `","`) + `"]}`)
	}
	good := r.applied("a", "text").next.chunks[0].hash
	r.put(r.chunks+hashOf("altered"), "Route/x 1\nx")
	r.put(r.chunks+hashOf("Route/x 9\nx"), "Route/x 9\nx")
	r.put(r.bundles+hashOf("altered"), "{}")
	for want, hash := range map[string]string{
		"it does not exist":                   hashOf("missing"),
		"its content does not have that hash": hashOf("altered"),
		"not in grayfed's format":             stored("garbage"),
		"a newer version":                     stored(`{"schema":2}`),
		`belongs to workspace "b"`:            r.applied("b", "text").Bundle,
		`of federation "/other"`:              stored(`{"schema":1,"federation":"/other","workspace":"a"}`),
		"its chunk":                           of(hashOf("missing")),
		"the content of chunk":                of(hashOf("altered")),
		"not a list of documents":             of(hashOf("Route/x 9\nx")),
		"not sorted":                          of(good, good),
	} {
		_, err := r.Load(t.Context(), "a", hash, new(Bundle))
		if expectError(t, "load", err, want); !errors.Is(err, ErrUnusable) {
			t.Errorf("%v does not wrap ErrUnusable", err)
		}
	}
}

// FuzzStoredValues passes the same bytes as a chunk, a manifest, a pointer, a secret and a report.
func FuzzStoredValues(f *testing.F) {
	s, of := NewStore(nil, "/grayfed"), owner{"/grayfed", "a"}
	seed, _ := build(of, routes(3, "text\n"), new(Bundle))
	for _, value := range []string{
		seed.manifest, seed.chunks[0].data, "Route/x -1\n", "",
		encode(federation.Generation{Workspace: "a", Number: 1, State: federation.GenerationTrial, Bundle: seed.Hash}),
		encode(Secret{Key: "k", Data: []byte("data")}), encode(Report{Trial: &Measurement{}}),
	} {
		f.Add(value)
	}
	keys := testKeys(f, 1)
	f.Fuzz(func(t *testing.T, value string) {
		hash := hashOf(value)
		naming := `{"schema":1,"federation":"/grayfed","workspace":"a","chunks":["` + hash + `"]}`
		read := func([]string) (map[string]string, error) {
			return map[string]string{hash: value, hashOf(naming): naming, seed.chunks[0].hash: seed.chunks[0].data}, nil
		}
		for _, hash := range []string{hash, hashOf(naming)} {
			if b, err := load(of, hash, new(Bundle), read, read); err != nil && !errors.Is(err, ErrUnusable) {
				t.Errorf("%v does not wrap ErrUnusable", err)
			} else if err == nil && !slices.IsSortedFunc(slices.Collect(b.Documents()), func(a, b Document) int { return strings.Compare(a.Name, b.Name) }) {
				t.Error("the documents are not sorted")
			}
		}
		var events []*clientv3.Event
		for _, key := range []string{s.pointers + "a", s.secrets + "a/key", s.reports + "a/edge"} {
			events = append(events, &clientv3.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), ModRevision: 1}})
		}
		w := s.apply(new(View), events, etcd.Position{}).Workspace("a")
		if p := w.Pointer; p.Err == nil && (p.Number < 1 || p.Workspace != "a" || p.State.Rank() == 0) {
			t.Errorf("accepted the pointer %+v", p)
		}
		secret := w.Secrets["key"]
		secret.Key = keys.IDs()[0]
		if _, err := keys.Open("a", "key", secret); err == nil {
			t.Error("a secret that was never sealed was opened")
		}
	})
}

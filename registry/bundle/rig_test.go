package bundle

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a store on a real etcd.
type rig struct {
	*Store
	t *testing.T
	// aroundTxn, if set, is called instead of the next transactions. send passes one on to etcd.
	aroundTxn func(request *etcdserverpb.TxnRequest, send func() error) error
}

func newRig(t *testing.T) *rig {
	t.Helper()
	t.Parallel()
	endpoint, _ := etcdtest.Start(t)
	r := &rig{t: t}
	intercept := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		send := func() error { return invoke(ctx, method, request, reply, conn, opts...) }
		if txn, ok := request.(*etcdserverpb.TxnRequest); ok && r.aroundTxn != nil {
			return r.aroundTxn(txn, send)
		}
		return send()
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	r.Store = NewStore(client, "/grayfed/")
	return r
}

// onNextSwap calls act instead of the next transaction that has a condition.
func (r *rig) onNextSwap(act func(send func() error) error) {
	r.aroundTxn = func(request *etcdserverpb.TxnRequest, send func() error) error {
		if len(request.Compare) == 0 {
			return send()
		}
		r.aroundTxn = nil
		return act(send)
	}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// routes returns sorted documents that all have a text.
func routes(count int, text string) (all []Document) {
	for n := range count {
		all = append(all, Document{fmt.Sprintf("Route/r%05d", n), text})
	}
	return all
}

func (r *rig) view() *View {
	r.t.Helper()
	view, err := r.List(r.t.Context())
	r.must(err)
	return view
}

// change is a generation that is ready to be committed.
type change struct {
	federation.Generation
	base          *View
	current, next *Bundle
}

func (r *rig) plan(workspace string, state federation.GenerationState, documents []Document) *change {
	r.t.Helper()
	c := &change{base: r.view()}
	pointer := c.base.Workspace(workspace).Pointer
	number, hash := pointer.ActiveIn("")
	var err error
	c.current, err = r.Load(r.t.Context(), workspace, hash, new(Bundle))
	r.must(err)
	c.next, err = r.Build(workspace, documents, c.current)
	r.must(err)
	c.Generation = federation.Generation{
		Workspace: workspace, Number: pointer.Number + 1, ID: rand.Text(), State: state, Time: time.Now(),
		Bundle: c.next.Hash, Previous: number, PreviousBundle: hash,
	}
	return c
}

func (r *rig) commit(c *change) error {
	return r.Commit(r.t.Context(), Since{c.base.Revision, c.base.Revision}, &c.Generation, c.current, c.next)
}

// applied commits a generation whose one document has a text.
func (r *rig) applied(workspace, text string) *change {
	r.t.Helper()
	c := r.plan(workspace, federation.GenerationApplied, routes(1, text))
	r.must(r.commit(c))
	return c
}

// expectStored fails unless an edge that knows nothing can load the change's documents.
func (r *rig) expectStored(c *change) {
	r.t.Helper()
	b, err := r.Load(r.t.Context(), c.Workspace, c.Bundle, new(Bundle))
	if err != nil || b.Digest != c.next.Digest || !slices.Equal(slices.Collect(b.Documents()), slices.Collect(c.next.Documents())) {
		r.t.Errorf("generation %d is not stored as it was committed: %v", c.Number, err)
	}
}

func (r *rig) put(key, value string) {
	r.t.Helper()
	_, err := r.client.Put(r.t.Context(), key, value)
	r.must(err)
}

func (r *rig) count(prefix string) int {
	r.t.Helper()
	resp, err := r.get(r.t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	r.must(err)
	return int(resp.Count)
}

func expectError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", what, err, want)
	}
}

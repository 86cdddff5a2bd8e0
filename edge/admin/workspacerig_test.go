package admin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/registry/bundle"
	"github.com/grayfed/grayfed/registry/etcd"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

const (
	shopToken  = "shop-token-0123456789"  // write blog,shop
	otherToken = "other-token-0123456789" // write shop2
	diffToken  = "diff-token-0123456789"  // diff shop
	// otherDiffToken may show the differences of shop2.
	otherDiffToken = "other-diff-token-0123456789"

	shop = "/v1/workspaces/shop"
)

// workspaceRig is a server with tokens, and with a real manager of workspaces on a real etcd.
type workspaceRig struct {
	*rig
	etcd *clientv3.Client
	spec *document
	// silentEdge adds a living edge that confirms nothing, so that changes stay pending.
	silentEdge atomic.Bool
	active     atomic.Pointer[config.Documents]
}

var _ workspace.Target = (*workspaceRig)(nil)

func (r *workspaceRig) Active() *config.Documents { return r.active.Load() }
func (r *workspaceRig) SetProblem(error)          {}

func (r *workspaceRig) Activate(documents *config.Documents, _ time.Time) error {
	r.active.Store(documents)
	return nil
}

func (r *workspaceRig) edges() []workspace.Edge {
	edges := []workspace.Edge{{ID: "az1-edge", Zone: "az1", Follows: true}}
	if r.silentEdge.Load() {
		edges = append(edges, workspace.Edge{ID: "az2-edge", Zone: "az2", Follows: true})
	}
	return edges
}

func newWorkspaceRig(t *testing.T) *workspaceRig {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	endpoint, _ := etcdtest.Start(t)
	client, err := etcd.Connect(etcd.Options{Endpoints: []string{endpoint}})
	must(err)
	t.Cleanup(func() { _ = client.Close() })
	r := &workspaceRig{etcd: client, spec: readOpenAPI(t)}
	r.active.Store(new(config.Documents))

	b, events := config.DefaultBootstrap(), NewEvents()
	b.ID, b.Zone, b.DataDir = "az1-edge", "az1", t.TempDir()
	b.Secrets.KeyFile = filepath.Join(b.DataDir, "key")
	tokens := filepath.Join(b.DataDir, "tokens")
	must(os.WriteFile(b.Secrets.KeyFile, []byte(base64.StdEncoding.EncodeToString([]byte(strings.Repeat("k", 32)))), 0o600))
	must(os.WriteFile(tokens, []byte(strings.Join([]string{
		"read " + readToken, "write " + writeToken, "register shop,user-service " + usersToken,
		"write blog,shop " + shopToken, "write shop2 " + otherToken, "diff shop " + diffToken, "diff shop2 " + otherDiffToken,
	}, "\n")), 0o600))
	log := slog.New(slog.DiscardHandler)
	manager, err := workspace.New(workspace.Options{
		Instances:     federation.NewCatalog(federation.CatalogOptions{}).Snapshot,
		ReleaseStates: func() map[string]rollout.State { return nil },
		LastGoodFiles: func() (*config.LastGood, error) { return nil, os.ErrNotExist },
		KnowsEdges:    func() bool { return true },
		Bootstrap:     b, Store: bundle.NewStore(client, "/test"), Target: r, Edges: r.edges,
		Traffic: func() map[string]federation.Traffic { return nil },
		Publish: events.Publish, OnChange: func() {}, Now: time.Now, Log: log, Changes: log, Registerer: prometheus.NewRegistry(),
	})
	must(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- manager.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		must(<-ended)
	})
	eventually(t, manager.NotReady)
	r.rig = newRig(t, func(o *Options) {
		o.TokensFile, o.Events, o.Workspaces = tokens, events, func() *workspace.Manager { return manager }
	})
	return r
}

// call sends a request with a token, and checks the response against openapi.json. line is
// "METHOD PATH".
func (r *workspaceRig) call(token, line, body string) *answer {
	r.t.Helper()
	method, url, _ := strings.Cut(line, " ")
	got := r.send(method, url, body, "Authorization", "Bearer "+token, "Accept", api.ContentTypeJSON)
	e, _ := r.match(&request{Request: got.Request})
	if e == nil {
		r.t.Fatalf("%s is no endpoint", line)
	}
	described, ok := r.spec.Paths[e.path][strings.ToLower(method)].Responses[strconv.Itoa(got.StatusCode)]
	s := described.Content[api.ContentTypeJSON].Schema
	if described.Ref != "" {
		s = schema{Ref: "#/components/schemas/Problem"}
	}
	if !ok {
		r.t.Errorf("%s: response %s is not described", line, got.Status)
	} else if got.StatusCode != http.StatusNoContent {
		r.spec.conforms(r.t, line, &s, got.body)
	}
	return got
}

// expect is call for a request that must get a status.
func (r *workspaceRig) expect(status int, token, line, body string) *answer {
	r.t.Helper()
	got := r.call(token, line, body)
	if got.StatusCode != status {
		r.t.Fatalf("%s: %s, want %d: %s", line, got.Status, status, got.body)
	}
	return got
}

// stored returns the keys in etcd with their revisions and values. It leaves out the reports,
// which the edge writes by itself.
func (r *workspaceRig) stored() string {
	r.t.Helper()
	all, err := r.etcd.Get(r.t.Context(), "\x00", clientv3.WithFromKey())
	if err != nil {
		r.t.Fatal(err)
	}
	var text strings.Builder
	for _, kv := range all.Kvs {
		if !strings.HasPrefix(string(kv.Key), "/test/v1/status/") {
			fmt.Fprintf(&text, "%s %d %s\n", kv.Key, kv.ModRevision, kv.Value)
		}
	}
	return text.String()
}

// routeProposal returns a proposal of the route orders with a path. more are further keys of the route.
func routeProposal(path string, more ...string) string {
	route := fmt.Sprintf("[{ id: orders, path: %q, upstream: 'http://10.0.0.1:80', %s }]", path, strings.Join(more, ", "))
	data, _ := json.Marshal(api.Proposal{Files: []api.File{{Name: "orders.yaml", Content: route}}}) // it always encodes
	return string(data)
}

func decoded[T any](t *testing.T, a *answer) (value T) {
	t.Helper()
	if err := json.Unmarshal(a.body, &value); err != nil {
		t.Fatalf("%v: %s", err, a.body)
	}
	return value
}

package edge

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
)

var corruptionCount = flag.Int("corruptions", 0, "how many views TestCorruptedViewsAreRepaired corrupts; 0: one of each kind")

const repairedWarning = `"level":"WARN","msg":"view differed from etcd and was repaired"`

// siblings are the edges of one federation. Each reaches etcd through a proxy of its own.
type siblings struct {
	t         *testing.T
	edges     []*running
	proxies   map[*running]*watchProxy
	instances int // registered so far
	changes   int // of documents and secrets, so far
}

// startSiblings starts edges and waits until they know each other. tune may change their settings.
func startSiblings(t *testing.T, count int, tune ...func(n int, p *config.Bootstrap)) *siblings {
	t.Helper()
	etcd, _ := startEtcd(t)
	f := &siblings{t: t, proxies: make(map[*running]*watchProxy)}
	for n := range count {
		proxy := newWatchProxy(t, etcd)
		p := settings(t, fmt.Sprint("az", n+1), proxy.url)
		p.Log.Format = "json"
		for _, change := range tune {
			change(n, p)
		}
		r := start(t, p)
		r.ready()
		f.edges, f.proxies[r] = append(f.edges, r), proxy
	}
	f.awaitAgreement(consistency.Instances)
	return f
}

func (r *running) summary(view string) consistency.Summary {
	if view == consistency.Documents {
		return r.edge.workspaces.Summary()
	}
	return instancesView{r.edge}.Summary()
}

// awaitAgreement waits until all edges have the same digest of a view, and have told each other.
func (f *siblings) awaitAgreement(view string) {
	f.t.Helper()
	eventually(f.t, "edges agree on the "+view, func() error {
		want := f.edges[0].summary(view).Digest
		for _, r := range f.edges {
			known := slices.DeleteFunc(r.edge.members.All(), func(e federation.Edge) bool {
				announced := map[string]string{consistency.Instances: e.Digest, consistency.Documents: e.Documents.Digest.String()}
				return e.Status != federation.EdgeAlive || announced[view] != want.String()
			})
			if got := r.summary(view).Digest; got != want || len(known) != len(f.edges) {
				return fmt.Errorf("%s has digest %s, want %s, and knows that of %d edges", r.edge.self.ID, got, want, len(known))
			}
		}
		return nil
	})
}

// other returns an edge other than r.
func (f *siblings) other(r *running) *running {
	return f.edges[(slices.Index(f.edges, r)+1)%len(f.edges)]
}

// nextKey returns the key of the next instance. It is the only one of its service.
func (f *siblings) nextKey() federation.Key {
	return federation.Key{Service: fmt.Sprint("service-", f.instances), ID: "only"}
}

// add registers a new instance at an edge.
func (f *siblings) add(at *running) federation.Key {
	key := f.nextKey()
	f.instances++
	register(f.t, at.api, key, api.Registration{Zone: at.edge.self.Zone, Address: fmt.Sprintf("127.1.%d.%d:9", f.instances/250, 1+f.instances%250)})
	return key
}

// shared registers a new instance, and returns it once all edges have it.
func (f *siblings) shared(at *running) federation.Instance {
	key := f.add(at)
	eventually(f.t, "the instance arrives", func() error {
		if at.edge.catalog.Snapshot().Endpoint(key) == nil {
			return errors.New("not in the catalog")
		}
		return nil
	})
	f.awaitAgreement(consistency.Instances)
	return *at.edge.catalog.Snapshot().Endpoint(key).Instance
}

func (f *siblings) deregister(at *running, key federation.Key) {
	write(f.t, "deregister "+key.String(), func() error {
		_, err := at.api.Deregister(f.t.Context(), key, api.WriteOptions{})
		return err
	})
}

func (f *siblings) drain(at *running, key federation.Key) {
	write(f.t, "drain "+key.String(), func() error {
		_, err := at.api.Update(f.t.Context(), key, federation.InstanceUpdate{Draining: new(true)}, api.WriteOptions{})
		return err
	})
}

// loseEvent hides a change of a key from an edge's watch, which then continues with a later event.
func (f *siblings) loseEvent(victim *running, key federation.Key, change func(*running, federation.Key)) {
	f.proxies[victim].lose(key.String())
	change(f.other(victim), key)
	eventually(f.t, "the event is lost", func() error {
		if !f.proxies[victim].hasLost() {
			return errors.New("etcd has not sent it")
		}
		return nil
	})
	f.add(f.other(victim))
}

// corruptCatalog replaces the instances of a service in an edge's catalog.
func (r *running) corruptCatalog(service string, instances ...*federation.Instance) {
	r.edge.catalog.Repair(map[string][]*federation.Instance{service: instances})
}

// consistencyCount returns a metric of the consistency check. labels is the text between its braces.
func (r *running) consistencyCount(name, labels string) float64 {
	r.t.Helper()
	value, err := strconv.ParseFloat(r.counted("grayfed_consistency_" + name)[labels], 64)
	if err != nil {
		r.t.Fatalf("%s{%s}: %v", name, labels, err)
	}
	return value
}

func (r *running) repairedRanges(view string) float64 {
	return r.consistencyCount("repaired_ranges_total", fmt.Sprintf("view=%q", view))
}

func (r *running) awaitLog(text string) {
	r.t.Helper()
	eventually(r.t, "log of "+r.edge.self.ID, func() error {
		if !strings.Contains(r.log.String(), text) {
			return fmt.Errorf("no line has %s", text)
		}
		return nil
	})
}

// corruptions are the ways in which a view goes wrong. prepare sets the scene and returns the
// function that does the damage.
var corruptions = []struct {
	name, view string
	prepare    func(f *siblings, victim *running) (corrupt func())
}{
	{"catalog lacks an instance", consistency.Instances, func(f *siblings, victim *running) func() {
		i := f.shared(victim)
		return func() { victim.corruptCatalog(i.Service) }
	}},
	{"catalog has an extra instance", consistency.Instances, func(f *siblings, victim *running) func() {
		i := f.shared(victim)
		i.Service = "never-registered"
		return func() { victim.corruptCatalog(i.Service, &i) }
	}},
	{"catalog has an altered instance", consistency.Instances, func(f *siblings, victim *running) func() {
		i := f.shared(victim)
		i.Weight, i.Fingerprint = 1, federation.FingerprintOf("altered", i.Revision, nil)
		return func() { victim.corruptCatalog(i.Service, &i) }
	}},
	{"watch loses a registration", consistency.Instances, func(f *siblings, victim *running) func() {
		return func() { f.loseEvent(victim, f.nextKey(), func(at *running, _ federation.Key) { f.add(at) }) }
	}},
	{"watch loses a removal", consistency.Instances, func(f *siblings, victim *running) func() {
		i := f.shared(f.other(victim))
		return func() { f.loseEvent(victim, i.Key, f.deregister) }
	}},
	{"watch loses an update", consistency.Instances, func(f *siblings, victim *running) func() {
		i := f.shared(f.other(victim))
		return func() { f.loseEvent(victim, i.Key, f.drain) }
	}},
	{"watch stalls", consistency.Instances, func(f *siblings, victim *running) func() {
		return func() {
			f.proxies[victim].stall()
			f.add(f.other(victim))
		}
	}},
	{"edge runs an altered document", consistency.Documents, func(f *siblings, victim *running) func() {
		f.settleDocuments()
		return func() { victim.runBehindTheBack(map[string]string{"a": idleRoute("a", -1)}) }
	}},
	{"edge lacks a document", consistency.Documents, func(f *siblings, victim *running) func() {
		f.settleDocuments()
		return func() { victim.runBehindTheBack(nil) }
	}},
	{"edge runs an extra document", consistency.Documents, func(f *siblings, victim *running) func() {
		f.settleDocuments()
		return func() {
			victim.runBehindTheBack(map[string]string{"a": idleRoute("a", f.changes), "never-applied": idleRoute("extra", 0)})
		}
	}},
	{"watch loses a pointer", consistency.Documents, func(f *siblings, victim *running) func() {
		return func() {
			f.proxies[victim].lose("/v1/workspaces/a")
			f.changeDocuments(f.other(victim))
		}
	}},
	{"watch loses a secret", consistency.Documents, func(f *siblings, victim *running) func() {
		return func() {
			f.changes++
			f.proxies[victim].lose("/v1/secrets/a/token")
			f.other(victim).setSecret("a", "token", fmt.Sprint(f.changes))
		}
	}},
	{"watch of the documents stalls", consistency.Documents, func(f *siblings, victim *running) func() {
		return func() {
			f.proxies[victim].stall()
			f.changeDocuments(f.other(victim))
		}
	}},
}

// idleRoute returns a route that gets no requests.
func idleRoute(id string, version int) string {
	return fmt.Sprintf("- { id: %s, path: /%[1]s/v%d, upstream: 'http://127.0.0.1:9' }\n", id, version)
}

// changeDocuments returns when all edges run a new generation of workspace a.
func (f *siblings) changeDocuments(at *running) {
	f.changes++
	at.apply("a", idleRoute("a", f.changes))
}

func (f *siblings) settleDocuments() {
	f.changeDocuments(f.edges[0])
	f.awaitAgreement(consistency.Documents)
}

// runBehindTheBack activates documents, by workspace, without the knowledge of package workspace.
func (r *running) runBehindTheBack(texts map[string]string) {
	var all []config.Document
	for workspace, text := range texts {
		documents, err := config.Split(workspace, []config.File{{Name: "wrong.yaml", Data: []byte(text)}}, nil)
		must(r.t, err)
		all = append(all, documents...)
	}
	merged, err := config.Merge(all, nil)
	must(r.t, err)
	must(r.t, r.edge.config.Activate(merged, time.Now()))
}

// TestCorruptedViewsAreRepaired corrupts the views of three edges in turn, and logs how long the
// repairs took. Only the corrupted edge may report a repair.
func TestCorruptedViewsAreRepaired(t *testing.T) {
	keys := keyFile(t, 1)
	f := startSiblings(t, 3, func(_ int, p *config.Bootstrap) { p.Documents, p.DocumentsInEtcd, p.Secrets.KeyFile = "", true, keys })
	var took []time.Duration
	for n := range max(*corruptionCount, len(corruptions)) {
		kind := corruptions[n%len(corruptions)]
		victim := f.edges[(n%len(corruptions)+n/len(corruptions))%len(f.edges)]
		bystander := f.other(victim)
		corrupt := kind.prepare(f, victim)
		before, bystanderBefore := victim.repairedRanges(kind.view), bystander.repairedRanges(kind.view)

		began := time.Now()
		corrupt()
		eventually(t, kind.name, func() error {
			if got, want := victim.summary(kind.view), bystander.summary(kind.view); got.Digest != want.Digest {
				return fmt.Errorf("%s has %v, want %v", victim.edge.self.ID, got, want)
			}
			if victim.repairedRanges(kind.view) == before {
				return errors.New("no repair was counted")
			}
			return nil
		})
		took = append(took, time.Since(began))

		victim.awaitLog(fmt.Sprintf(`%s,"view":%q`, repairedWarning, kind.view))
		f.awaitAgreement(kind.view)
		if got, want := victim.documents().Hash, bystander.documents().Hash; got != want {
			t.Errorf("%s: the edge runs the documents %s, want %s", kind.name, got, want)
		}
		if got, want := victim.edge.registry.Status().Instances, bystander.edge.registry.Status().Instances; got != want {
			t.Errorf("%s: the registry has %d instances, want %d", kind.name, got, want)
		}
		if bystander.repairedRanges(kind.view) != bystanderBefore {
			t.Errorf("%s: %s was right and reports a repair", kind.name, bystander.edge.self.ID)
		}
	}
	slices.Sort(took)
	t.Logf("corrupted views repaired: %d, median %s, maximum %s",
		len(took), took[len(took)/2].Round(time.Millisecond), took[len(took)-1].Round(time.Millisecond))
}

// While etcd keeps changing, healthy edges repair nothing, and a corrupted one is still repaired.
func TestConsistencyUnderChurn(t *testing.T) {
	f := startSiblings(t, 2)
	victim, bystander := f.edges[0], f.edges[1]
	steady := f.shared(bystander)
	churn := func() {
		for _, r := range f.edges {
			key := f.add(r)
			f.drain(r, key)
			f.deregister(r, key)
		}
	}
	for range 100 {
		churn()
	}
	if victim.repairedRanges(consistency.Instances) != 0 {
		t.Error("a healthy edge reports a repair")
	}

	victim.corruptCatalog(steady.Service)
	eventually(t, "repair under churn", func() error {
		churn()
		if victim.repairedRanges(consistency.Instances) == 0 {
			return errors.New("no repair was counted")
		}
		return nil
	})
	f.awaitAgreement(consistency.Instances)
	if got := victim.repairedRanges(consistency.Instances); got != 1 || victim.edge.catalog.Snapshot().Endpoint(steady.Key) == nil {
		t.Errorf("%v ranges were repaired, want only %s", got, steady.Service)
	}
	if bystander.repairedRanges(consistency.Instances) != 0 || strings.Contains(bystander.log.String(), repairedWarning) {
		t.Error("the edge that was right reports a repair")
	}
}

// An edge that has lost etcd has no lag until it misses a change. Then all edges show its lag.
func TestLagIsShown(t *testing.T) {
	var way *cable
	f := startSiblings(t, 2, func(n int, p *config.Bootstrap) {
		if n == 0 {
			way = newCable(t, strings.TrimPrefix(p.Etcd.Endpoints[0], "http://"))
			p.Etcd.Endpoints = []string{"http://" + way.listener.Addr().String()}
		}
	})
	late, current := f.edges[0], f.edges[1]
	shows := func(what string, want func(late, current api.Edge) bool) {
		t.Helper()
		for _, r := range f.edges {
			eventually(t, what, func() error {
				fed, err := r.api.Federation(t.Context())
				if err == nil && !want(fed.Edges[0], fed.Edges[1]) {
					err = errors.New(toJSON(fed.Edges))
				}
				return err
			})
		}
	}
	way.cut()
	shows("an age without lag", func(late, _ api.Edge) bool { return late.ViewAgeMS > 0 && late.LagMS == 0 })
	f.add(current)
	shows("lag", func(late, current api.Edge) bool {
		return late.LagMS > consistency.MaxLag.Milliseconds() && current.LagMS == 0
	})
	late.awaitLog(`"level":"WARN","msg":"view differs from another edge's and cannot be checked`)
	if late.consistencyCount("checks_total", `reason="lag",view="instances"`) == 0 || late.consistencyCount("lag_seconds", `view="instances"`) == 0 {
		t.Error("the metrics do not show the lag")
	}
}

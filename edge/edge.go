// Package edge runs one gateway process. [New] reads the documents and binds the sockets.
// [Edge.Run] starts all components and stops them in reverse order. The package only connects
// components: policies and decisions belong in the packages that it imports.
package edge

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/addressguard"
	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/logging"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/preview"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/edge/release"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/edge/reload"
	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/controller"
	"github.com/grayfed/grayfed/failover/dnsserver"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/federation/guard"
	"github.com/grayfed/grayfed/federation/members"
	"github.com/grayfed/grayfed/registry"
	"github.com/grayfed/grayfed/registry/bundle"
	"github.com/grayfed/grayfed/registry/dns"
	"github.com/grayfed/grayfed/registry/releasestate"
)

// Edge is one gateway of the federation.
type Edge struct {
	bootstrap *config.Bootstrap // only Shutdown changes, in Run
	version   string
	now       func() time.Time
	reloads   <-chan os.Signal
	onPhase   func(Phase, time.Duration)

	self                 federation.Edge
	previousIncarnations []uint64
	opened               stops // closes the folder, sockets and clients that New opened

	logs           *logging.Log
	log            *slog.Logger       // logs.Logger
	accessLog      *observe.AccessLog // nil if it is off
	metrics        *prometheus.Registry
	requestMetrics *observe.Requests
	events         *admin.Events
	onPanic        func(component string) guard.Handler

	clock         *federation.Clock
	catalog       *federation.Catalog
	members       *members.Set
	addresses     *addressguard.Guard
	registry      *registry.Registry
	gossip        *gossip.Gossip
	monitor       *health.Monitor
	gateway       *gateway.Gateway
	filters       *filter.Host
	quotas        *quota.Store
	forwarder     *forward.Forwarder
	upstreams     *dns.Resolver
	config        *reload.Reloader
	routes        routeBuffer // only activate uses it
	bundles       *bundle.Store
	workspaces    *workspace.Manager // nil if the documents are files
	lanes         *lane.Assigner
	tagKeys       *releasetag.Keys
	releaseStates *releasestate.Store
	releases      *release.Manager
	previews      *preview.Manager
	admin         *admin.Server
	failover      *controller.Controller // nil without a failover section
	dnsServer     *dnsserver.Server      // nil without a dns section

	consistency *consistency.Checker

	data        dataListeners
	peer        peerListener
	upstreamTLS *certs.Client // to instances
	urlTLS      *certs.Client // to upstreams that are URLs
	tlsFiles    []tlsFiles    // of all TLS servers and clients

	hasView     chan struct{} // closed once the gateway has a complete view of the federation
	announceNow chan struct{} // 1-buffered; signals a change that other edges must learn at once
	ejected     ejections
	draining    atomic.Bool
}

// New assembles an edge. It locks the data folder, binds the sockets and reads the documents, so
// that problems with them show at once. It starts no goroutine. If it fails, it closes everything
// that it opened. Otherwise Run does.
func New(ctx context.Context, opts Options) (*Edge, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	e := newEdge(opts)
	for _, step := range []func(context.Context) error{
		e.openDataDir,
		e.loadUpstreamTLS,
		e.loadTagKeys,
		e.newMonitor,
		e.newForwarder,
		e.newPreviews,
		e.newGateway,
		e.newQuotas,
		e.openDataListeners,
		e.openPeerListener,
		e.openAdmin,
		e.advertise,
		e.newAddressGuard,
		e.newResolver,
		e.newRegistry,
		e.newGossip,
		e.openFailover,
		e.newReleases,
		e.loadDocuments,
		e.loadWorkspaces,
		e.newChecker,
	} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, e.opened.run())
		}
	}
	return e, nil
}

// newEdge returns an edge with the components whose creation cannot fail.
func newEdge(opts Options) *Edge {
	b := opts.Bootstrap
	e := &Edge{
		bootstrap: b, version: opts.Version, now: opts.Now, reloads: opts.Reload, onPhase: opts.OnPhase,
		self: federation.Edge{
			ID: b.ID, Locality: federation.Locality{Cluster: b.Cluster, Zone: b.Zone, Region: b.Region},
			Status: federation.EdgeAlive, Gossip: b.Gossip.Advertise, DocumentsInEtcd: b.DocumentsInEtcd,
		},
		logs: logging.New(opts.Output, b.Log.Format, b.Log.Level), events: admin.NewEvents(),
		hasView: make(chan struct{}), announceNow: make(chan struct{}, 1), ejected: make(ejections), lanes: lane.New(),
	}
	e.log, e.metrics = e.logs.Logger, newMetrics(e)
	e.onPanic = logging.PanicHandlers(e.log, e.metrics)
	e.members = members.New(b.ID, time.Now, e.onMemberChange)
	e.catalog = federation.NewCatalog(federation.CatalogOptions{
		Self:       b.ID,
		NewRuntime: func(i *federation.Instance) federation.Runtime { return e.forwarder.NewRuntime(i) },
		Elsewhere:  e.throughPeers,
		OnDenied:   e.deniedEndpoint,
		RecordTTL:  gossipTiming(b.Gossip).RecordTTL(),
	})
	e.data.engine = codec.NewEngine()
	e.data.engine.OnPanic = e.onPanic("codec")
	return e
}

// Run serves until ctx ends or a component fails, and returns that component's error. Before it
// returns, it drains the requests in flight and stops all components. It can be called once.
func (e *Edge) Run(ctx context.Context) error {
	e.logs.Output.Start()
	defer e.logs.Output.Stop()
	g := newGroup(ctx)
	running := e.opened
	g.start(&running, "codec engine", e.data.engine.Run)
	for _, files := range e.tlsFiles {
		g.start(&running, "certificates", files.Run)
	}
	if e.accessLog != nil {
		g.start(&running, "access log", e.accessLog.Run)
		running.push("log output", e.logs.Output.Unblock)
	}
	g.start(&running, "clock", e.clock.Run)
	g.start(&running, "registry", func(ctx context.Context) error {
		_ = e.addresses.Refresh(ctx) // before the first instance arrives; the guard retries on failure
		return e.registry.Run(ctx)
	})
	g.start(&running, "address guard", e.addresses.Run)
	g.start(&running, "gossip", e.gossip.Run)
	g.start(&running, "health monitor", func(ctx context.Context) error {
		e.awaitView(ctx) // without a view, it could probe listeners of the federation
		return e.monitor.Run(ctx)
	})
	g.start(&running, "catalog", e.followCatalog)
	g.start(&running, "consistency check", e.consistency.Run)
	g.start(&running, "filters", e.filters.Run)
	g.start(&running, "quotas", e.quotas.Run)
	g.start(&running, "documents", e.config.Run)
	g.start(&running, "last good documents", e.config.RetrySaving)
	if e.workspaces != nil {
		g.start(&running, "workspaces", e.workspaces.Run)
	}
	g.start(&running, "releases", e.releases.Run)
	g.start(&running, "keys for release tags", e.tagKeys.Run)
	g.start(&running, "resolver", e.upstreams.Run)
	g.start(&running, "admin API", e.admin.Run)
	g.start(&running, "readiness", e.reportReady)
	if e.failover != nil {
		g.start(&running, "failover", e.failover.Run)
	}
	if e.dnsServer != nil {
		g.start(&running, "dns server", e.dnsServer.Run)
	}
	g.start(&running, "listeners", e.serve)
	g.start(&running, "previews", e.previews.Run) // stops first, or a request on a breakpoint would delay the drain

	for g.failed.Err() == nil {
		select {
		case <-g.failed.Done():
		case <-e.reloads:
			e.reload()
		}
	}
	served := e.Starting() == nil
	e.draining.Store(true)
	e.onPhase(PhaseStopping, e.stopsWithin())
	began := time.Now()
	if ctx.Err() != nil {
		e.leave(served)
	} else {
		e.log.Error("edge is stopping because a component failed", "edge", e.self.ID, "error", context.Cause(g.failed))
	}
	err := running.run()
	e.logs.FlushAll()
	e.log.Info("edge has stopped", "edge", e.self.ID, "after", time.Since(began).Round(time.Millisecond).String())
	if cause := context.Cause(g.failed); ctx.Err() == nil && cause != nil {
		err = errors.Join(cause, err)
	}
	return err
}

// slowStart is how long an edge may take to get ready before it logs the reason.
const slowStart = 2 * time.Second

// reportReady logs when the edge is ready and, if that takes long, what it is waiting for.
func (e *Edge) reportReady(ctx context.Context) error {
	slow := time.After(slowStart)
	ready := []<-chan struct{}{e.gossip.Ready(), e.hasView}
	for len(ready) > 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-slow:
			e.log.Warn("edge is not ready yet", "edge", e.self.ID, "reason", e.notReady(), "etcd", e.bootstrap.Etcd.Endpoints)
		case <-ready[0]:
			ready = ready[1:]
		}
	}
	e.log.Info("edge is ready", "edge", e.self.ID, "zone", e.self.Zone, "data", e.self.Data, "admin", e.self.Admin,
		"gossip", e.self.Gossip, "version", e.version, "config", e.config.Documents().Hash)
	e.onPhase(PhaseReady, 0)
	return nil
}

// Starting returns why the edge is not ready yet, or nil if it is ready or stopping.
func (e *Edge) Starting() error {
	if e.draining.Load() {
		return nil
	}
	return e.notReady()
}

// Alive probes the edge's main listener, as other edges do. A stopping edge counts as alive.
func (e *Edge) Alive(ctx context.Context) error {
	_, err := controller.Ping(ctx, failover.Target{Edge: e.self.ID, Address: e.data.mainListener().Address().String(), TLS: e.bootstrap.Listen.TLS != nil})
	if e.draining.Load() {
		return nil
	}
	return err
}

// notReady returns why the edge should get no requests, or nil.
func (e *Edge) notReady() error {
	if e.draining.Load() {
		return errors.New("the edge is stopping")
	}
	select {
	case <-e.hasView:
		return nil
	default:
		if e.workspaces != nil && e.workspaces.NotReady() != nil {
			return e.workspaces.NotReady()
		}
		return errors.New("no full snapshot of the registry yet: etcd has not answered and none is cached")
	}
}

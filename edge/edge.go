// Package edge assembles one edge gateway from its parts and owns every
// goroutine of it.
package edge

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/registry"
	"github.com/grayfed/grayfed/registry/dns"
)

// Edge is one gateway of the federation.
type Edge struct {
	bootstrap *config.Bootstrap // only Shutdown changes, in Run
	settings  atomic.Pointer[settingsState]
	version   string
	log       *slog.Logger
	level     *slog.LevelVar // of log
	reloads   <-chan os.Signal
	output    *logOutput
	// logLimit bounds what is written to log.
	logLimit *logLimit
	onPhase  func(Phase, time.Duration)
	self     federation.Edge
	// opened are the endings of what New took: folder, sockets, clients.
	opened stops

	clock     *federation.Clock
	catalog   *federation.Catalog
	members   *peers
	addresses addressGuard
	registry  *registry.Registry
	gossip    *gossip.Gossip
	monitor   *health.Monitor
	gateway   *gateway.Gateway
	upstreams *dns.Resolver
	source    config.Source
	config    atomic.Pointer[configState]
	lastGood  lastGood
	metrics   *metrics

	accessLog *observe.AccessLog // nil: off

	failover    *dnsFailover  // nil: no entry in DNS
	announceNow chan struct{} // 1-buffered: there is news of this edge for the others
	now         func() time.Time
	ejected     ejections

	hasView chan struct{} // closed once the gateway has its first whole view of the federation

	data        dataListeners
	panics      *panics
	upstreamTLS *certs.Client // to instances
	urlTLS      *certs.Client // to upstreams that are URLs
	etcdTLS     *certs.Client
	peer        peerListener
	admin       *admin.Server
	events      *admin.Events

	draining atomic.Bool
}

// New assembles an edge: it takes the data folder, binds the listeners and
// reads the documents, so that what is wrong with them is told at once. It
// starts no goroutine; what it took is given back by Run, or by New itself when
// it fails.
func New(ctx context.Context, opts Options) (_ *Edge, err error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	p := opts.Bootstrap
	e := &Edge{
		bootstrap: p, version: opts.Version, reloads: opts.Reload, onPhase: opts.onPhase(),
		announceNow: make(chan struct{}, 1), hasView: make(chan struct{}), now: opts.now(), ejected: make(ejections),
	}
	e.output = newLogOutput(opts.Output, func(lines int) {
		e.log.Warn("log lines were lost, since nobody read the edge's output", "lines", lines)
	})
	e.log, e.level, e.logLimit = newLog(p.Log, e.output)
	e.settings.Store(&settingsState{settings: p.Settings})
	defer func() {
		if err != nil {
			err = errors.Join(err, e.opened.run())
		}
	}()

	lock, err := lockDataDir(p.DataDir)
	if err != nil {
		return nil, err
	}
	e.opened.push("data folder", lock.Close)
	if e.clock, err = federation.OpenClock(p.ID, filepath.Join(p.DataDir, "clock")); err != nil {
		return nil, err
	}
	incarnation, lives, err := nextIncarnation(p.DataDir, e.now())
	if err != nil {
		return nil, err
	}

	e.self = federation.Edge{
		ID: p.ID, Locality: federation.Locality{Cluster: p.Cluster, Zone: p.Zone, Region: p.Region},
		Incarnation: incarnation, Status: federation.EdgeAlive, Gossip: p.Gossip.Advertise,
	}

	reg := newRegisterer()
	e.members = newPeers(p.ID, time.Now, e.edgeChanged)
	e.addresses.peers, e.addresses.edge = e.members, e
	e.catalog = federation.NewCatalog(federation.CatalogOptions{
		Self:       p.ID,
		NewRuntime: func(i *federation.Instance) federation.Runtime { return e.gateway.NewRuntime(i) },
		Elsewhere:  e.throughPeers,
		OnDenied:   e.deniedEndpoint,
		RecordTTL:  gossipTiming(p.Gossip).RecordTTL(),
	})
	e.source = config.NewPathSource(p.Documents, config.DefaultPollInterval)
	e.events = admin.NewEvents()
	if e.panics, err = newPanics(e.log, reg); err != nil {
		return nil, err
	}
	e.data.engine1, e.data.engine2 = http1.NewEngine(), http2.NewEngine()
	e.data.engine1.OnPanic, e.data.engine2.OnPanic = e.panics.of("http1"), e.panics.of("http2")
	if err := e.newUpstreamTLS(reg); err != nil {
		return nil, err
	}
	if err := e.newPeerTLS(reg); err != nil {
		return nil, err
	}
	if e.monitor, err = health.NewMonitor(e.healthOptions(reg)); err != nil {
		return nil, err
	}
	if err := e.newGateway(reg); err != nil {
		return nil, err
	}
	e.opened.push("gateway", e.gateway.Close)
	if err := e.openData(ctx, reg); err != nil {
		return nil, err
	}
	if err := e.openPeers(ctx, reg); err != nil {
		return nil, err
	}
	if err := e.openAdmin(ctx, reg); err != nil {
		return nil, err
	}
	e.self.Data, e.self.Admin = reachableAt(p, e.data.mainListener().Address(), e.admin.Address())
	e.self.DNSEntry = ownEntry(p, e.data.mainListener().Address())
	if e.addresses.machine, err = machineAddresses(); err != nil {
		e.log.Warn("instances may be at ports of this edge that listen on every address", "error", err)
	}
	e.self.Listeners = e.listeners(e.addresses.machine)
	e.addresses.update()
	if e.upstreams, err = dns.New(e.dnsOptions(reg)); err != nil {
		return nil, err
	}
	if err := e.newRegistry(lives, reg); err != nil {
		return nil, err
	}
	if err := e.newGossip(reg); err != nil {
		return nil, err
	}
	if err := e.newFailover(ctx, reg); err != nil {
		return nil, err
	}
	e.registry.SetEdgeAlive(e.gossip.Alive)
	e.registry.SetForward(e.gossip.ForwardHeartbeat)
	e.registry.SetForwardRejected(e.gossip.ForwardRejectedHeartbeat)
	e.registry.SetRelay(e.relayHeartbeat)
	if e.metrics, err = newMetrics(reg, e); err != nil {
		return nil, fmt.Errorf("register metrics of the edge: %w", err)
	}
	if err := e.startConfig(); err != nil {
		return nil, err
	}
	return e, nil
}

// Run serves until ctx ends, or until a part of the edge fails, whose error it
// then returns. It drains what is under way before it returns; nothing of the
// edge is left running then. It is called once.
func (e *Edge) Run(ctx context.Context) error {
	e.output.start()
	defer e.output.stop()
	g := newGroup(ctx)
	running := e.opened
	g.start(&running, "http/1 engine", e.data.engine1.Run)
	g.start(&running, "http/2 engine", e.data.engine2.Run)
	for _, store := range e.data.stores {
		g.start(&running, "certificates", store.Run)
	}
	g.start(&running, "upstream certificates", e.upstreamTLS.Run)
	g.start(&running, "authorities of upstream URLs", e.urlTLS.Run)
	g.start(&running, "certificates for etcd", e.etcdTLS.Run)
	if e.peer.listener != nil {
		g.start(&running, "certificates of edges", e.peer.store.Run)
		g.start(&running, "authorities of edges", e.peer.tls.Run)
	}
	if e.accessLog != nil {
		g.start(&running, "access log", e.accessLog.Run)
		running.push("reader of the log", e.output.hurry)
	}
	g.start(&running, "clock", e.clock.Run)
	g.start(&running, "registry", func(ctx context.Context) error {
		_ = e.addresses.look(ctx) // first, as the registry brings instances; follow tries again
		return e.registry.Run(ctx)
	})
	g.start(&running, "addresses of listeners", e.addresses.follow)
	g.start(&running, "gossip", e.gossip.Run)
	g.start(&running, "health monitor", func(ctx context.Context) error {
		select { // before, it could probe listeners of the federation
		case <-e.hasView:
		case <-time.After(viewTimeout):
		case <-ctx.Done():
		}
		return e.monitor.Run(ctx)
	})
	g.start(&running, "catalog", e.followCatalog)
	g.start(&running, "documents", e.followDocuments)
	g.start(&running, "last good documents", e.keepLastGood)
	g.start(&running, "upstream names", e.upstreams.Run)
	g.start(&running, "admin API", e.admin.Run)
	g.start(&running, "readiness", e.tellReady)
	e.startFailover(g, &running)
	g.start(&running, "listeners", e.serve)

	for g.failed.Err() == nil {
		select {
		case <-g.failed.Done():
		case <-e.reloads:
			if e.Starting() != nil {
				e.reload()
				continue
			}
			e.onPhase(PhaseReloading, 0)
			e.reload()
			e.onPhase(PhaseReady, 0)
		}
	}
	served := e.Starting() == nil
	e.draining.Store(true)
	e.onPhase(PhaseStopping, e.stopsWithin())
	began := time.Now()
	if ctx.Err() != nil {
		e.leave(served)
	} else {
		e.log.Error("edge is stopping because a part of it failed", "edge", e.self.ID, "error", context.Cause(g.failed))
	}
	err := running.run()
	e.logLimit.flush(time.Now().Add(logSpan))
	e.log.Info("edge has stopped", "edge", e.self.ID, "after", time.Since(began).Round(time.Millisecond).String())
	if cause := context.Cause(g.failed); ctx.Err() == nil && cause != nil {
		err = errors.Join(cause, err)
	}
	return err
}

// slowStart is after how long an edge that is not ready yet says why.
const slowStart = 2 * time.Second

// tellReady logs, once, that the edge serves; before that, once, what it waits
// for.
func (e *Edge) tellReady(ctx context.Context) error {
	slow := time.NewTimer(slowStart)
	defer slow.Stop()
	ready := []<-chan struct{}{e.gossip.Ready(), e.hasView}
	for len(ready) > 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-slow.C:
			e.log.Warn("edge is not ready yet", "edge", e.self.ID, "reason", e.notReady(), "etcd", e.bootstrap.Etcd.Endpoints)
		case <-ready[0]:
			ready = ready[1:]
		}
	}
	e.log.Info("edge is ready", "edge", e.self.ID, "zone", e.self.Zone, "data", e.self.Data, "admin", e.self.Admin,
		"gossip", e.self.Gossip, "version", e.version, "config", e.configHash())
	e.onPhase(PhaseReady, 0)
	<-ctx.Done()
	return nil
}

// Starting says why the edge is not ready yet, nil when it is or has been.
func (e *Edge) Starting() error {
	if e.draining.Load() {
		return nil
	}
	return e.notReady()
}

// Alive asks the edge on its main listener for a sign of life, as other edges do. An edge
// that is stopping counts as alive.
func (e *Edge) Alive(ctx context.Context) error {
	_, err := ping(ctx, failover.Target{Edge: e.self.ID, Address: e.data.mainListener().Address().String(), TLS: e.bootstrap.Listen.TLS != nil})
	if e.draining.Load() {
		return nil
	}
	return err
}

// notReady says why the edge is not to be sent requests, nil when it is.
func (e *Edge) notReady() error {
	if e.draining.Load() {
		return errors.New("the edge is stopping")
	}
	select {
	case <-e.hasView:
		return nil
	default:
		return errors.New("no full snapshot of the registry yet: etcd has not answered and no earlier one is kept")
	}
}

func (e *Edge) healthOptions(reg prometheus.Registerer) health.Options {
	h := e.bootstrap.Health
	return health.Options{
		Self: e.self.ID, Zone: e.self.Zone, Incarnation: e.self.Incarnation,
		Probing: health.Probing{
			Interval: h.Probe.Interval, Timeout: h.Probe.Timeout, UnhealthyThreshold: h.Probe.UnhealthyThreshold,
			// By the chain alone where no name is set: addresses are no names.
			TLS: e.upstreamTLS.Config(""),
		},
		OutlierDetection: health.OutlierDetection{
			ConsecutiveConnectFailures: h.OutlierDetection.ConnectFailures, ConsecutiveGatewayFailures: h.OutlierDetection.GatewayFailures,
			FailurePercentageThreshold: h.OutlierDetection.FailurePercentage, FailurePercentageRequestVolume: h.OutlierDetection.RequestVolume,
		},
		RefreshInterval: gossipTiming(e.bootstrap.Gossip).RefreshInterval,
		Sink:            e.ownEvidence,
		OnPanic:         e.panics.of("health_probe"),
		Registerer:      reg,
	}
}

func (e *Edge) newRegistry(lives []uint64, reg prometheus.Registerer) error {
	c := e.bootstrap.Etcd
	var password func() (string, error)
	if c.PasswordFile != "" {
		password = func() (string, error) { return firstLine(c.PasswordFile) }
		if _, err := password(); err != nil {
			return fmt.Errorf("read etcd's password: %w", err)
		}
	}
	var err error
	e.etcdTLS, err = certs.NewClient(certs.ClientOptions{
		Name: "etcd", CAFile: c.TLS.CAFile, Pair: certs.Pair{CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile},
		Registerer: reg, Log: e.log, Now: e.now,
	})
	if err != nil {
		return err
	}
	client, err := registry.Connect(registry.ConnectOptions{
		Endpoints: c.Endpoints, TLS: e.etcdTLS.Config,
		Username: c.Username, Password: password, DialTimeout: c.DialTimeout,
	})
	if err != nil {
		return err
	}
	e.opened.push("etcd client", client.Close)
	e.registry, err = registry.New(registry.Options{
		Client: client, Prefix: c.Prefix, Self: e.self, PreviousIncarnations: lives, Clock: e.clock,
		Sink: e.catalog, Edges: &e.addresses, Log: e.log, Registerer: reg,
		Changes: slog.New(e.logLimit.out), // who changed what is never left out
		Probe: func(ctx context.Context, i *federation.Instance) bool {
			// The probe goes to this zone's network, whatever zone the instance says it is in.
			return e.catalog.DenyAddress(e.self.Zone, i.Address) == "" && e.monitor.Answers(ctx, i)
		},
		Gone:      e.instanceGone,
		OnEvent:   e.instanceEvent,
		CachePath: filepath.Join(e.bootstrap.DataDir, "snapshot.json"),
		QueuePath: filepath.Join(e.bootstrap.DataDir, "queue.json"),
		OrphanTTL: e.bootstrap.Registration.OrphanTTL,
		Now:       e.now,

		CompactionRetention: c.CompactionRetention,
	})
	return err
}

func (e *Edge) newGossip(reg prometheus.Registerer) error {
	c := e.bootstrap.Gossip
	var keys [][]byte
	var err error
	if c.KeyFile != "" {
		if keys, err = gossip.ReadKeys(c.KeyFile); err != nil {
			return err
		}
	}
	e.gossip, err = gossip.New(gossip.Options{
		Self: e.self, Bind: c.Bind, Advertise: c.Advertise, Keys: keys, Peers: c.Peers,
		Timing: gossipTiming(c), Clock: e.clock, Log: e.log, Registerer: reg,
		OnHealth:    func(records []federation.HealthRecord) { e.catalog.ObserveHealth(time.Now(), records...) },
		OnEdge:      e.heardEdge,
		OnHeartbeat: func(key federation.Key) { e.registry.HeartbeatFromPeer(key) },
		OnRejected:  func(key federation.Key) { e.registry.RejectedHeartbeatFromPeer(key) },
		OnRelay:     func(key federation.Key) { e.registry.RelayedHeartbeat(key) },
		OnLoad:      e.gateway.SetLoad,
		OnPanic:     e.panics.of("gossip"),
	})
	return err
}

func gossipTiming(c config.Gossip) gossip.Timing {
	return gossip.Timing{
		ProbeInterval: c.ProbeInterval, ProbeTimeout: c.ProbeTimeout,
		SuspicionMult: c.SuspicionMultiplier, SuspicionMaxMult: c.SuspicionMaxMultiplier,
		GossipInterval: c.GossipInterval,
	}
}

// dnsOptions are for upstreams that are URLs.
func (e *Edge) dnsOptions(reg prometheus.Registerer) dns.Options {
	return dns.Options{
		Sink:       e.catalog,
		Locality:   e.self.Locality,
		Owner:      e.self.ID,
		Log:        e.log,
		Registerer: reg,
		OnPanic:    e.panics.of("dns_resolver"),
	}
}

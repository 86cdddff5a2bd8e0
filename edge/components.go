package edge

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/registry"
	"github.com/grayfed/grayfed/registry/bundle"
	"github.com/grayfed/grayfed/registry/dns"
	"github.com/grayfed/grayfed/registry/etcd"
	"github.com/grayfed/grayfed/registry/releasestate"
)

func (e *Edge) newMonitor(context.Context) (err error) {
	e.monitor, err = health.NewMonitor(e.healthOptions(e.metrics))
	return err
}

func (e *Edge) healthOptions(reg prometheus.Registerer) health.Options {
	h := e.bootstrap.Health
	return health.Options{
		Self: e.self.ID, Zone: e.self.Zone, Incarnation: e.self.Incarnation,
		Probing: health.Probing{
			Interval: h.Probe.Interval, Timeout: h.Probe.Timeout, UnhealthyThreshold: h.Probe.UnhealthyThreshold,
			// Verifies only the chain unless a server name is configured.
			TLS: e.upstreamTLS.Config(""),
		},
		OutlierDetection: health.OutlierDetection{
			ConsecutiveConnectFailures: h.OutlierDetection.ConnectFailures, ConsecutiveGatewayFailures: h.OutlierDetection.GatewayFailures,
			FailurePercentageThreshold: h.OutlierDetection.FailurePercentage, FailurePercentageRequestVolume: h.OutlierDetection.RequestVolume,
		},
		RefreshInterval: gossipTiming(e.bootstrap.Gossip).RefreshInterval,
		Sink:            e.onOwnHealth,
		OnPanic:         e.onPanic("health_probe"),
		Registerer:      reg,
	}
}

func (e *Edge) newRegistry(context.Context) error {
	c := e.bootstrap.Etcd
	var password func() (string, error)
	if c.PasswordFile != "" {
		password = func() (string, error) { return firstLine(c.PasswordFile) }
		if _, err := password(); err != nil {
			return fmt.Errorf("read etcd's password: %w", err)
		}
	}
	etcdTLS, err := e.newTLSClient(certs.ClientOptions{Name: "etcd", CAFile: c.TLS.CAFile, Pair: certs.Pair{CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile}})
	if err != nil {
		return err
	}
	client, err := etcd.Connect(etcd.Options{
		Endpoints: c.Endpoints, TLS: etcdTLS.Config,
		Username: c.Username, Password: password, DialTimeout: c.DialTimeout,
	})
	if err != nil {
		return err
	}
	e.opened.push("etcd client", client.Close)
	e.bundles, e.releaseStates = bundle.NewStore(client, c.Prefix), releasestate.NewStore(client, c.Prefix)
	e.registry, err = registry.New(registry.Options{
		Client: client, Prefix: c.Prefix, Self: e.self, PreviousIncarnations: e.previousIncarnations, Clock: e.clock,
		Sink: e.catalog, Edges: e.addresses, Log: e.log, Registerer: e.metrics,
		Changes: e.logs.Unlimited,
		Probe: func(ctx context.Context, i *federation.Instance) bool {
			// The probe goes to this zone's network, whatever zone the instance says it is in.
			return e.catalog.DenyAddress(e.self.Zone, i.Address) == "" && e.monitor.Answers(ctx, i)
		},
		Gone:      e.addresses.IsVacant,
		OnEvent:   e.instanceEvent,
		CachePath: filepath.Join(e.bootstrap.DataDir, "snapshot.json"),
		QueuePath: filepath.Join(e.bootstrap.DataDir, "queue.json"),
		OrphanTTL: e.bootstrap.Registration.OrphanTTL,
		Now:       e.now,

		CompactionRetention: c.CompactionRetention,
	})
	return err
}

// firstLine returns the secret in the first line of a file.
func firstLine(path string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	line, _, _ := strings.Cut(string(data), "\n")
	if line = strings.TrimSuffix(line, "\r"); line == "" {
		return "", fmt.Errorf("%s: its first line is empty", path)
	}
	return line, nil
}

func (e *Edge) newGossip(context.Context) error {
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
		Timing: gossipTiming(c), Clock: e.clock, Log: e.log, Registerer: e.metrics,
		OnHealth:    func(records []federation.HealthRecord) { e.catalog.ObserveHealth(time.Now(), records...) },
		OnEdge:      e.onGossipedEdge,
		OnHeartbeat: e.registry.HeartbeatFromPeer,
		OnRejected:  func(key federation.Key) { e.registry.RejectedHeartbeatFromPeer(key) },
		OnRelay:     e.registry.RelayedHeartbeat,
		OnLoad:      e.forwarder.SetLoad,
		OnPanic:     e.onPanic("gossip"),

		OnRelease:      func(edge string, data []byte) { e.releases.Receive(edge, data) },
		OnPreview:      e.previews.Receive,
		OnTLS:          e.previews.AcceptRelay,
		OnRangeRequest: func(edge string, r consistency.Request) { e.consistency.HandleRequest(edge, r) },
		OnRangeReply:   func(edge string, r consistency.Reply) { e.consistency.HandleReply(edge, r) },
	})
	if err != nil {
		return err
	}
	e.registry.SetEdgeAlive(e.gossip.Alive)
	e.registry.SetForward(e.gossip.ForwardHeartbeat)
	e.registry.SetForwardRejected(e.gossip.ForwardRejectedHeartbeat)
	e.registry.SetRelay(e.relayHeartbeat)
	return nil
}

func gossipTiming(c config.Gossip) gossip.Timing {
	return gossip.Timing{
		ProbeInterval: c.ProbeInterval, ProbeTimeout: c.ProbeTimeout,
		SuspicionMult: c.SuspicionMultiplier, SuspicionMaxMult: c.SuspicionMaxMultiplier,
		GossipInterval: c.GossipInterval,
	}
}

func (e *Edge) newResolver(context.Context) (err error) {
	e.upstreams, err = dns.New(dns.Options{
		Sink: e.catalog, Locality: e.self.Locality, Owner: e.self.ID, Log: e.log, Registerer: e.metrics, OnPanic: e.onPanic("dns_resolver"),
	})
	return err
}

// tlsFiles are certificates that are read again when they change.
type tlsFiles interface {
	Run(context.Context) error
	Reload()
}

func (e *Edge) newTLSClient(opts certs.ClientOptions) (*certs.Client, error) {
	opts.Registerer, opts.Log, opts.Now = e.metrics, e.log, e.now
	client, err := certs.NewClient(opts)
	e.tlsFiles = append(e.tlsFiles, client)
	return client, err
}

func (e *Edge) newTLSStore(opts certs.Options) (*certs.Store, error) {
	opts.Registerer, opts.Log, opts.Now = e.metrics, e.log, e.now
	store, err := certs.New(opts)
	e.tlsFiles, e.data.stores = append(e.tlsFiles, store), append(e.data.stores, store)
	return store, err
}

package edge

import (
	"context"
	"crypto/tls"
	"slices"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/reload"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/registry/dns"
)

func (e *Edge) loadDocuments(context.Context) (err error) {
	e.config, err = reload.New(reload.Options{
		Bootstrap: e.bootstrap, Activate: e.activate, ActivateSettings: e.activateSettings,
		Snapshot: e.catalog.Snapshot, Services: e.releases.Services, Publish: e.publish, Now: e.now, Log: e.log, Registerer: e.metrics,
	})
	return err
}

// activate passes documents to the components that use them.
func (e *Edge) activate(docs *config.Documents) error {
	if err := e.releases.Activate(docs, func() error { return e.gateway.SetConfig(gatewayConfig(docs, &e.routes)) }); err != nil {
		return err
	}
	// Nothing below can fail.
	e.monitor.SetChecks(healthChecks(docs))
	e.upstreams.SetUpstreams(upstreamsOf(docs))
	e.serveCertificates(docs)
	if !e.tagKeys.HasKey() && slices.ContainsFunc(docs.Releases, func(r *federation.Release) bool { return r.Access != nil }) {
		e.log.Warn("a release has access, but the edge has no key: signed tags are refused, and calls between services leave the release; set release_tags.key_file in edge.yaml")
	}
	return nil
}

// serveCertificates passes the documents of kind Certificate to the listeners.
func (e *Edge) serveCertificates(docs *config.Documents) {
	byHost := make(map[string][]*tls.Certificate)
	for _, c := range docs.Certificates {
		for _, host := range c.Hosts {
			byHost[host] = append(byHost[host], docs.KeyPair(c))
		}
	}
	for _, store := range e.data.stores {
		store.SetHosts(byHost)
	}
	serves := func(l config.Listener) bool { return l.TLS != nil && l.TLS.FromDocuments }
	if len(byHost) > 0 && !slices.ContainsFunc(e.bootstrap.DataListeners(), serves) {
		e.log.Warn("documents have certificates, but no listener serves them; set tls.from_documents in edge.yaml")
	}
}

func (e *Edge) activateSettings(logLevel string, shutdown config.Shutdown) {
	e.logs.SetLevel(logLevel)
	e.bootstrap.Shutdown = shutdown
	e.forwarder.SetDrainTimeout(shutdown.DrainTimeout)
}

// reload reads edge.yaml, certificates, tokens, keys and documents again.
func (e *Edge) reload() {
	if e.Starting() == nil {
		e.onPhase(PhaseReloading, 0)
		defer e.onPhase(PhaseReady, 0)
	}
	e.config.Reload(func() {
		for _, files := range e.tlsFiles {
			files.Reload()
		}
		e.admin.Reload()
		e.reloadGossipKeys()
		e.tagKeys.Reload()
	})
}

func (e *Edge) reloadGossipKeys() {
	if file := e.bootstrap.Gossip.KeyFile; file != "" {
		keys, err := gossip.ReadKeys(file)
		changed := false
		if err == nil {
			changed, err = e.gossip.SetKeys(keys)
		}
		if err != nil {
			e.log.Warn("gossip keys are invalid, keeping the previous ones", "problem", err)
		} else if changed {
			e.log.Info("gossip keys reloaded", "file", file, "keys", len(keys))
		}
	}
}

// upstreamsOf lists the upstreams that are URLs.
func upstreamsOf(docs *config.Documents) []dns.Upstream {
	var all []dns.Upstream
	for _, r := range docs.URLRoutes {
		all = append(all, dns.Upstream{Host: r.Upstream.Host, Port: r.Upstream.Port, Protocol: r.Upstream.Protocol})
	}
	return all
}

// healthChecks returns the health checks that documents configure, by service.
func healthChecks(docs *config.Documents) map[string]health.Check {
	kinds := map[string]health.CheckKind{"http": health.CheckHTTP, "grpc": health.CheckGRPC, "tcp": health.CheckTCP}
	checks := make(map[string]health.Check)
	for _, s := range docs.Services {
		if s.Probe != "" {
			checks[s.Name] = health.Check{Kind: kinds[s.Probe], Path: s.HealthPath}
		}
	}
	return checks
}

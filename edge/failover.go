package edge

import (
	"context"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul"
	"github.com/grayfed/grayfed/failover/controller"
	"github.com/grayfed/grayfed/failover/dnsserver"
	"github.com/grayfed/grayfed/federation"
)

// openFailover creates the failover controller and binds the DNS server, if they are configured.
func (e *Edge) openFailover(ctx context.Context) (err error) {
	f := e.bootstrap.Failover
	if f == nil {
		return nil
	}
	if c := e.bootstrap.DNS; c != nil {
		e.dnsServer, err = dnsserver.New(ctx, dnsserver.Options{
			Address: c.Address, Domain: c.Domain, TTL: c.TTL, Nameservers: c.Nameservers, HTTPS: e.self.DNSEntry.TLS,
			Log: e.log, Registerer: e.metrics, OnPanic: e.onPanic("dns_server"),
		})
		if err != nil {
			return err
		}
		e.opened.push("dns sockets", e.dnsServer.Close)
	}
	opts := controller.Options{
		Policy: failover.Options{
			CheckInterval: f.CheckInterval, ConsecutiveChecks: f.ConsecutiveChecks, Hold: f.Hold, Steps: f.Steps, StepInterval: f.StepInterval,
		},
		Self: e.self, DNS: e.dnsServer, Members: e.members, LastSeen: e.gossip.LastSeen, JoinWithin: gossipTiming(e.bootstrap.Gossip).JoinWithin(),
		Snapshot: e.catalog.Snapshot, Services: func() []*federation.Service { return e.config.Documents().Services },
		RejectedConnections: e.data.rejected, Ready: e.hasView, ReadyWithin: viewTimeout, Draining: e.draining.Load,
		Publish: e.publish, Announce: e.announceNow, Now: e.now, Log: e.log, Registerer: e.metrics,
	}
	if c := e.bootstrap.Consul; c != nil {
		opts.Consul = &consul.Options{
			Address: c.Address, TokenFile: c.TokenFile, CAFile: c.TLS.CAFile, CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile,
			Service: c.Service, CheckURL: e.checkURL(), Log: e.log, Registerer: e.metrics,
			CheckSkipVerify: true, // the admin certificate is for operators; the local agent only checks liveness
		}
	}
	e.failover, err = controller.New(opts)
	return err
}

// checkURL returns the URL at which the Consul agent checks this edge.
func (e *Edge) checkURL() string {
	const path = "/v1/failover/check"
	if url := e.bootstrap.Consul.CheckURL; url != "" {
		return url
	}
	if health := e.admin.HealthAddress(); health != nil {
		return "http://" + e.advertised(health) + path
	}
	return e.self.Admin + path
}

// failoverStatus returns the response to GET /v1/failover.
func (e *Edge) failoverStatus() api.Failover {
	status := api.Failover{Edge: e.self.ID, Zone: e.self.Zone, Consul: api.FailoverConsul{ConfirmedMS: -1}, Entries: []api.FailoverEntry{}}
	if e.failover != nil {
		e.failover.Describe(&status)
	}
	if c := e.bootstrap.DNS; c != nil {
		status.DNS = &api.FailoverDNS{Domain: c.Domain, Address: e.dnsServer.Address().String(), TTLMS: c.TTL.Milliseconds()}
	}
	return status
}

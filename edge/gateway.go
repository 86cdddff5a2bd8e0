package edge

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/logging"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

func (e *Edge) newGateway(context.Context) error {
	p, reg := e.bootstrap, e.metrics
	rungs := make([]string, 0, route.RungCount)
	for r := range route.RungCount {
		rungs = append(rungs, route.Rung(r).String())
	}
	var err error
	e.requestMetrics, err = observe.NewRequests(reg, rungs)
	if err != nil {
		return fmt.Errorf("register request metrics: %w", err)
	}
	if p.Log.Access {
		e.accessLog, err = observe.NewAccessLog(observe.AccessLogOptions{
			Output: logging.Blocking{Output: e.logs.Output}, Queue: p.Log.AccessQueue, Registerer: reg,
		})
		if err != nil {
			return fmt.Errorf("open access log: %w", err)
		}
	}
	e.filters = filter.NewHost(filter.HostOptions{
		Log: e.log, Registerer: reg, DataDir: p.DataDir, OnPanic: e.onPanic("filter"),
		DenyAddress: func(address string) string { return e.catalog.DenyAddress(p.Zone, address) },
	})
	e.gateway, err = gateway.New(gateway.Options{
		Forwarder:      e.forwarder,
		Lanes:          e.lanes,
		Previews:       e.previews,
		TagKeys:        e.tagKeys,
		Host:           e.filters,
		Edge:           p.ID,
		Zone:           p.Zone,
		Federation:     federationName(p.Etcd.Prefix),
		TrustedProxies: p.TrustedProxies,
		Forwarded:      p.Forwarded,
		Peers:          p.Peer.Address != "",
		Requests:       e.requestMetrics,
		AccessLog:      e.accessLog,
		Log:            e.log,
		OnPanic:        e.onPanic("gateway"),
	})
	return err
}

func (e *Edge) newForwarder(context.Context) (err error) {
	p := e.bootstrap
	e.forwarder, err = forward.New(forward.Options{
		Topology:       route.Topology{Zone: p.Zone, Region: p.Region, ZoneOrder: p.ZoneOrder},
		Edge:           p.ID,
		Monitor:        e.monitor,
		NewTransport:   e.newTransport,
		MaxRequests:    e.maxRequests,
		Through:        e.throughPeers,
		NewPeer:        e.newPeer,
		PanicThreshold: p.Health.PanicThreshold,
		ConnectTimeout: p.Upstream.ConnectTimeout,
		DrainTimeout:   p.Shutdown.DrainTimeout,
		TimeAttempts:   p.Log.Access,
		PublishLoad:    func(key federation.Key, inFlight int64) { e.gossip.PublishLoad(key, inFlight) },
		OnZone:         e.zoneEvent,
		Registerer:     e.metrics,
		Log:            e.log,
	})
	if err == nil {
		e.opened.push("forwarder", e.forwarder.Close)
	}
	return err
}

// routeBuffer converts routes for the gateway, which does not keep the result. With documents in
// etcd, most routes are the same from one set to the next, and are not converted again.
type routeBuffer struct {
	from   *config.Documents
	routes []gateway.Route
}

// gatewayConfig returns the part of the documents that the gateway needs.
func gatewayConfig(docs *config.Documents, buffer *routeBuffer) gateway.Config {
	var known []*config.Route
	if buffer.from != nil && buffer.from.SameSecrets(docs) {
		known = buffer.from.Routes
	}
	c := gateway.Config{
		Routes: slices.Grow(buffer.routes, max(0, len(docs.Routes)-len(buffer.routes)))[:len(docs.Routes)], Table: docs.Table,
		Services: docs.Services, Releases: docs.Releases, Policies: make(map[string]policy.Service),
	}
	for i, r := range docs.Routes {
		if i >= len(known) || known[i] != r {
			c.Routes[i] = gateway.Route{Route: r.Route, Forwarding: r.Forwarding(), Filters: docs.Filters(r), Access: r.Access()}
		}
	}
	if docs.Files == nil {
		*buffer = routeBuffer{docs, c.Routes}
	}
	for _, r := range docs.URLRoutes { // their upstreams have no Service document
		c.Policies[r.Service] = docs.Policy(r.Service).Service
	}
	for name, p := range docs.Policies {
		c.Policies[name] = p.Service
	}
	return c
}

// federationName returns the token that identifies a federation in CDN-Loop. It is derived from
// the etcd prefix, such as "grayfed" from "/grayfed/", and may be empty.
func federationName(prefix string) string {
	return strings.Map(func(c rune) rune {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' {
			return c
		}
		return '-'
	}, strings.Trim(prefix, "/"))
}

package edge

import (
	"context"
	"fmt"
	"strings"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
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
	requests, err := observe.NewRequests(reg, rungs)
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
	e.gateway, err = gateway.New(gateway.Options{
		Topology:       route.Topology{Zone: p.Zone, Region: p.Region, ZoneOrder: p.ZoneOrder},
		NewTransport:   e.newTransport,
		MaxRequests:    e.maxRequests,
		Through:        e.throughPeers,
		NewPeer:        e.newPeer,
		Peers:          p.Peer.Address != "",
		Monitor:        e.monitor,
		TrustedProxies: p.TrustedProxies,
		Forwarded:      p.Forwarded,
		Edge:           p.ID,
		Federation:     federationName(p.Etcd.Prefix),
		PanicThreshold: p.Health.PanicThreshold,
		ConnectTimeout: p.Upstream.ConnectTimeout,
		DrainTimeout:   p.Shutdown.DrainTimeout,
		Requests:       requests,
		AccessLog:      e.accessLog,
		Registerer:     reg,
		Log:            e.log,
		OnPanic:        e.onPanic("gateway"),
		OnZone:         e.zoneEvent,
		PublishLoad:    func(key federation.Key, inFlight int64) { e.gossip.PublishLoad(key, inFlight) },
	})
	if err == nil {
		e.opened.push("gateway", e.gateway.Close)
	}
	return err
}

// gatewayConfig is the documents as the gateway takes them.
func gatewayConfig(docs *config.Documents) gateway.Config {
	c := gateway.Config{
		Routes:   make([]gateway.Route, len(docs.Routes)),
		Services: docs.Services,
		Releases: docs.Releases,
		Policies: make(map[string]gateway.Policy, len(docs.Policies)),
	}
	for n := range docs.Routes {
		r := &docs.Routes[n]
		c.Routes[n] = gateway.Route{
			Route:     r.Route,
			RateLimit: r.RateLimit,
			Timeouts: exchange.Timeouts{
				Connect: r.Timeouts.Connect, TLS: r.Timeouts.TLS, Head: r.Timeouts.ResponseHeader, Idle: r.Timeouts.Idle,
			},
			PerTry:         r.Timeouts.PerTry,
			RequestTimeout: r.Timeouts.Request,
			Retries:        r.Retries.Attempts,
			RetryOn:        retryOn(r.Retries.RetryOn),
			Hash:           hashKeys(r.Hash),
			Rewrite:        r.UpstreamRewrite(),
		}
	}
	for n := range docs.Routes {
		name := docs.Routes[n].Service
		policy := docs.Policy(name)
		c.Policies[name] = gatewayPolicy(&policy)
	}
	return c
}

// federationName returns what tells a federation from others in CDN-Loop: a token made of the
// prefix of its keys, such as "grayfed" of "/grayfed/"; "" if nothing is left of it.
func federationName(prefix string) string {
	return strings.Map(func(c rune) rune {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' {
			return c
		}
		return '-'
	}, strings.Trim(prefix, "/"))
}

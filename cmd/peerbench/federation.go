package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// benchService is the only service that has a release.
const benchService = "user-service"

type location struct{ Zone, Region string }

var threeZones = []location{{"az1", "east"}, {"az2", "east"}, {"az3", "south"}}

// route is a Route document.
type route struct{ Name, Path, Service string }

var oneRoute = []route{{Name: "api-v1-users", Path: pathPrefix + "**", Service: benchService}}

func serviceName(n int) string { return "s" + strconv.Itoa(n) }

// serviceRoutes returns one route to each of count services.
func serviceRoutes(count int) (routes []route) {
	for n := range count {
		name := serviceName(n)
		routes = append(routes, route{Name: name, Path: "/" + name + "/**", Service: name})
	}
	return routes
}

// edge is an edge's process, and the data for the template of its edge.yaml.
type edge struct {
	*process
	target
	location
	Admin, Gossip   string
	Peers, Etcd     []string
	DocumentsInEtcd bool
	AccessLog       bool
	api             *api.Client
}

// startFederation starts etcd and one edge per zone. It waits until all edges are ready and
// see each other.
func (b *bench) startFederation(ctx context.Context, g *group, zones []location, s setup) (etcd *process, edges []*edge, err error) {
	store, err := freeAddresses(2)
	if err != nil {
		return nil, nil, err
	}
	documents := map[string]any{"Service": benchService, "Stable": stableRelease, "Tag": canaryRelease, "Routes": s.routes, "Users": s.users, "Percent": costPercent}
	if err := g.render("documents.yaml", "grayfed-documents.yaml", documents); err != nil {
		return nil, nil, err
	}
	etcd, err = g.start("etcd", b.programs[peerGrayfed], "dev-etcd", "--data-dir", g.path("etcd"), "--client", store[0], "--peer", store[1])
	if err != nil {
		return nil, nil, err
	}
	if err := etcd.awaitListener(ctx, store[0]); err != nil {
		return nil, nil, err
	}
	edges, err = b.startEdges(ctx, g, zones, edge{target: target{protocol: s.protocol}, AccessLog: s.accessLog, Etcd: store[:1]})
	return etcd, edges, err
}

// startEdges starts one edge per zone with the settings of common. It waits until all edges are
// ready and see each other.
func (b *bench) startEdges(ctx context.Context, g *group, zones []location, common edge) (edges []*edge, err error) {
	count := len(zones)
	addresses, err := freeAddresses(3 * count)
	if err != nil {
		return nil, err
	}
	gossip, data, admin := addresses[:count], addresses[count:], addresses[2*count:]
	for n, zone := range zones {
		e := new(common)
		e.target, e.location = target{common.protocol, b.cert, data[n]}, zone
		e.Admin, e.Gossip, e.Peers = admin[n], gossip[n], slices.Concat(gossip[:n], gossip[n+1:])
		if err := g.render(e.Zone+".yaml", "grayfed-edge.yaml", e); err != nil {
			return nil, err
		}
		if err := b.startEdge(g, e); err != nil {
			return nil, err
		}
		edges = append(edges, e)
	}
	return edges, awaitAll(ctx, edges, func(e *edge) error { return e.joined(ctx, count) })
}

// startEdge starts the edge's process and does not wait for it.
func (b *bench) startEdge(g *group, e *edge) (err error) {
	if e.api, err = api.NewClient(api.ClientOptions{URL: "http://" + e.Admin}); err != nil {
		return err
	}
	e.process, err = g.startLimited(b.Workers, e.Zone+"-edge", b.programs[peerGrayfed], "edge", "-c", g.path(e.Zone+".yaml"))
	return err
}

// awaitAll waits until check passes for every edge.
func awaitAll(ctx context.Context, edges []*edge, check func(*edge) error) error {
	for _, e := range edges {
		if err := e.await(ctx, func() error { return check(e) }); err != nil {
			return err
		}
	}
	return nil
}

// joined returns an error unless the edge is ready and sees count edges alive.
func (e *edge) joined(ctx context.Context, count int) error {
	view, err := e.api.Federation(ctx)
	if err != nil {
		return err
	}
	if alive := slices.DeleteFunc(view.Edges, func(other api.Edge) bool { return other.Status != "alive" }); len(alive) != count {
		return fmt.Errorf("%s sees %d of %d edges alive", e.name, len(alive), count)
	}
	return e.api.Ready(ctx)
}

// knows returns an error unless the edge knows count usable instances.
func (e *edge) knows(ctx context.Context, count int) error {
	list, err := e.api.Services(ctx)
	if err != nil {
		return err
	}
	usable := 0
	for _, service := range list.Services {
		usable += service.Usable
	}
	if usable != count {
		return fmt.Errorf("%s can use %d of %d instances", e.name, usable, count)
	}
	return nil
}

// register registers an instance in the edge's zone. Its TTL outlasts the measurement, so
// it needs no heartbeats.
func (e *edge) register(ctx context.Context, service, id, address, version string) error {
	_, err := e.api.Register(ctx, federation.Key{Service: service, ID: id}, api.Registration{
		Cluster: e.Zone, Zone: e.Zone, Region: e.Region, Address: address, Version: version, TTL: new(federation.Duration(time.Hour)),
	}, api.WriteOptions{})
	return err
}

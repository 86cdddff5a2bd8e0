package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	routesPerService = 20
	// smallRoutes is the number of routes in the modes that have no flag for it.
	smallRoutes = 100

	documentsFolder = "documents"
	// The probe is the route that changes. Its responses have the number of the change in a header.
	probeFile    = documentsFolder + "/probe.yaml"
	probePath    = "/probe"
	changeHeader = "X-Change"
	// servedTimeout is how long the edges may take to serve a change.
	servedTimeout = time.Minute
	// probeInterval is the pause between requests for the probe. Shorter pauses would take a
	// large share of the processors from the edges.
	probeInterval = time.Millisecond
)

// site is a federation of three edges that take their documents from etcd, and the folder that
// grayfed apply reads.
type site struct {
	*bench
	group   *group
	members []*member
	edges   []*edge
	paths   []string // one that each route matches
	change  int      // the number in the probe's file
}

// member is a member of etcd.
type member struct {
	*process
	client string // its address
	args   []string
}

// startSite starts etcd and the edges, registers one instance of each service, and writes the
// documents. It does not apply them.
func (b *bench) startSite(ctx context.Context, g *group, members, routes int) (s *site, err error) {
	s = &site{bench: b, group: g}
	clients, err := s.startEtcd(ctx, members)
	if err != nil {
		return nil, err
	}
	if s.edges, err = b.startEdges(ctx, g, threeZones, edge{Etcd: clients, DocumentsInEtcd: true}); err != nil {
		return nil, err
	}
	if err := os.Mkdir(g.path(documentsFolder), 0o700); err != nil {
		return nil, err
	}
	services := routes / routesPerService
	for n := range services {
		name := serviceName(n)
		if err := errors.Join(s.writeService(name), s.edges[n%len(s.edges)].register(ctx, name, "i1", b.origins[0].address, stableRelease)); err != nil {
			return nil, err
		}
	}
	return s, awaitAll(ctx, s.edges, func(e *edge) error { return e.knows(ctx, services) })
}

// startEtcd starts a cluster that waits for the disk at each write, and returns its addresses.
func (s *site) startEtcd(ctx context.Context, count int) (clients []string, err error) {
	addresses, err := freeAddresses(2 * count)
	if err != nil {
		return nil, err
	}
	clients, peers := addresses[:count], addresses[count:]
	var cluster []string
	for n, peer := range peers {
		cluster = append(cluster, fmt.Sprintf("etcd%d=http://%s", n+1, peer))
	}
	for n, peer := range peers {
		name := fmt.Sprint("etcd", n+1)
		m := &member{client: clients[n], args: []string{
			"dev-etcd", "--fsync", "--name", name, "--data-dir", s.group.path(name), "--client", clients[n], "--peer", peer, "--cluster", strings.Join(cluster, ","),
		}}
		if m.process, err = s.group.start(name, s.programs[peerGrayfed], m.args...); err != nil {
			return nil, err
		}
		s.members = append(s.members, m)
	}
	for _, m := range s.members {
		if err := m.awaitListener(ctx, m.client); err != nil {
			return nil, err
		}
	}
	return clients, nil
}

// writeService writes the file with a service and its routes.
func (s *site) writeService(name string) error {
	var routes []route
	for n := range routesPerService {
		prefix := fmt.Sprintf("/%s/v%d/resource%d/", name, 1+n%2, n)
		routes = append(routes, route{Name: fmt.Sprintf("%s-resource%d", name, n), Path: prefix + []string{"**", "{id}", "{id:[0-9]+}"}[n%3], Service: name})
		s.paths = append(s.paths, prefix+"42")
	}
	data := map[string]any{"Name": name, "Version": stableRelease, "Host": loadHost, "Routes": routes}
	return s.group.render(documentsFolder+"/"+name+".yaml", "grayfed-service.yaml", data)
}

// changeProbe writes the next change to the probe's file. Every second one also changes which
// requests the route matches, so that the edges must build a new route table.
func (s *site) changeProbe() error {
	s.change++
	data := map[string]any{"Host": loadHost, "Path": probePath, "Service": serviceName(0), "Header": changeHeader, "Change": s.change}
	data["Methods"] = []string{"GET", "GET, POST"}[s.change/2%2]
	return s.group.render(probeFile, "grayfed-probe.yaml", data)
}

// startApply starts grayfed apply. The edges take turns in receiving it. If that edge stops
// answering, the command asks the others how the change ends.
func (s *site) startApply(args ...string) (*process, error) {
	var urls []string
	for n := range s.edges {
		urls = append(urls, "http://"+s.edges[(s.change+n)%len(s.edges)].Admin)
	}
	s.group.env = []string{"GRAYFED_EDGE=" + strings.Join(urls, ",")}
	return s.group.start("apply", s.programs[peerGrayfed], slices.Concat([]string{"apply"}, args)...)
}

// run runs a program to its end. It returns an error unless the program succeeds.
func (s *site) run(ctx context.Context, program string, args ...string) error {
	p, err := s.group.start(program, s.programs[program], args...)
	if err == nil {
		_, err = p.output(ctx)
	}
	return err
}

// applied holds the timings of one change. They count from before the command was started.
type applied struct {
	served time.Duration // by the data ports of all edges
	exited time.Duration
}

// applyNext changes the probe and applies it.
func (s *site) applyNext(ctx context.Context, args ...string) (applied, error) {
	if err := s.changeProbe(); err != nil {
		return applied{}, err
	}
	return s.apply(ctx, args...)
}

// apply runs grayfed apply, and waits until all edges serve the change and the command has exited.
func (s *site) apply(ctx context.Context, args ...string) (a applied, err error) {
	began := time.Now()
	p, err := s.startApply(args...)
	if err != nil {
		return a, err
	}
	for _, e := range s.edges {
		if err := s.awaitChange(ctx, e, p); err != nil {
			return a, err
		}
	}
	a.served = time.Since(began)
	_, err = p.output(ctx)
	a.exited = time.Since(began)
	return a, err
}

// awaitChange waits until an edge serves the newest change. It gives up if the command fails.
func (s *site) awaitChange(ctx context.Context, e *edge, command *process) error {
	c := newClient(e.Address)
	defer c.close()
	var failure error
	err := e.poll(ctx, probeInterval, servedTimeout, func() error {
		if got := servedChange(ctx, c); got == strconv.Itoa(s.change) {
			return nil
		} else if failure = command.alive(); failure == nil || command.cmd.ProcessState.Success() {
			failure = nil
			return fmt.Errorf("it serves %s instead of change %d", got, s.change)
		}
		return nil
	})
	return errors.Join(err, failure)
}

// servedChange returns the number of the change that an edge serves, or what it answers instead.
func servedChange(ctx context.Context, c *client) string {
	switch r, err := c.do(ctx, http.MethodGet, probePath, ""); {
	case err != nil:
		return "no response"
	case r.status != http.StatusOK:
		return fmt.Sprint("status ", r.status)
	default:
		return r.header.Get(changeHeader)
	}
}

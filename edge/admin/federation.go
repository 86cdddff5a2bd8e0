package admin

import (
	"cmp"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func (s *Server) getFederation(*request) (any, error) {
	snap := s.opts.Catalog.Snapshot()
	answer := api.Federation{
		Edge:      s.opts.Self.ID,
		Revision:  snap.Revision,
		Digest:    snap.Digest.String(),
		Clock:     s.opts.Status.Clock(),
		Instances: snap.Instances,
		Unhealthy: snap.Unhealthy,
		Edges:     make([]api.Edge, 0, len(snap.Edges)),
		Registry:  s.opts.Status.Registry(),
		Documents: s.opts.Status.Documents(),

		SettingsError: s.opts.Status.SettingsError(),
	}
	if s.opts.Certificates != nil {
		answer.Certificates = s.opts.Certificates()
	}
	for n := range snap.Edges {
		answer.Edges = append(answer.Edges, wireEdge(&snap.Edges[n]))
	}
	return answer, nil
}

func wireEdge(e *federation.Edge) api.Edge {
	return api.Edge{
		ID: e.ID, Cluster: e.Cluster, Zone: e.Zone, Region: e.Region, Status: cmp.Or(string(e.Status), "unknown"),
		Incarnation: e.Incarnation, Data: e.Data, Admin: e.Admin, Peer: e.Peer,
		Revision: e.Revision, Clock: e.Clock, Digest: e.Digest, Config: e.Config,
		LagMS: time.Duration(e.Lag).Milliseconds(), ViewAgeMS: time.Duration(e.ViewAge).Milliseconds(),
	}
}

func (s *Server) getServices(*request) (any, error) {
	snap, staleSince, err := s.view()
	if err != nil {
		return nil, err
	}
	declared := make(map[string]*federation.Service)
	names := snap.Services()
	for _, service := range s.opts.Documents.Services() {
		declared[service.Name] = service
		names = append(names, service.Name)
	}
	covering := make(map[string][]string)
	for _, release := range s.opts.Documents.Releases() {
		for name := range release.Services {
			covering[name] = append(covering[name], release.Name)
			names = append(names, name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	answer := api.Services{Revision: snap.Revision, StaleSince: staleSince, Services: make([]api.Service, 0, len(names))}
	for _, name := range names {
		service := summarize(name, declared[name], snap.Service(name))
		service.Releases = covering[name]
		answer.Services = append(answer.Services, service)
	}
	return answer, nil
}

// summarize counts a service's instances. declared is nil without a document, view without
// instances.
func summarize(name string, declared *federation.Service, view *federation.ServiceView) api.Service {
	service := api.Service{Name: name, Zones: map[string]int{}, Versions: map[string]int{}, Undeclared: declared == nil}
	if declared != nil && declared.Baseline != nil {
		service.Baseline, service.BaselineInstances = declared.Baseline, new(0)
	}
	if view == nil {
		return service
	}
	service.Instances, service.Unhealthy = len(view.Endpoints), view.Unhealthy
	for _, e := range view.Endpoints {
		service.Zones[e.Zone]++
		service.Versions[e.Version]++
		if usable(e) {
			service.Usable++
		}
		if service.Baseline != nil && service.Baseline.Matches(e.Instance) {
			*service.BaselineInstances++
		}
		if e.Draining {
			service.Draining++
		}
	}
	return service
}

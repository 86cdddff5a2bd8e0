package admin

import (
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func (s *Server) getReleases(*request) (any, error) {
	snap := s.opts.Catalog.Snapshot()
	answer := api.Releases{Revision: snap.Revision, Releases: []api.Release{}}
	for _, r := range s.opts.Documents.Releases() {
		answer.Releases = append(answer.Releases, wireRelease(r, snap))
	}
	return answer, nil
}

func (s *Server) getRelease(r *request) (any, error) {
	for _, release := range s.opts.Documents.Releases() {
		if release.Name == r.vars["name"] {
			return wireRelease(release, s.opts.Catalog.Snapshot()), nil
		}
	}
	return nil, problem(http.StatusNotFound, api.ProblemNoRelease, "No Such Release", "no document of this edge declares this release")
}

// wireRelease returns a release with the numbers of its canaries.
func wireRelease(r *federation.Release, snap *federation.Snapshot) api.Release {
	answer := api.Release{Name: r.Name, Fallback: r.Fallback, Paused: r.Paused, Services: make(map[string]api.Canaries, len(r.Services))}
	for name, selector := range r.Services {
		canaries := api.Canaries{Selector: selector, Zones: map[string]int{}}
		for _, e := range endpointsOf(snap, name) {
			if !selector.Matches(e.Instance) {
				continue
			}
			canaries.Instances++
			canaries.Zones[e.Zone] += 0
			if usable(e) {
				canaries.Usable++
				canaries.Zones[e.Zone]++
			}
		}
		answer.Services[name] = canaries
	}
	return answer
}

func (s *Server) getConfig(r *request) (any, error) {
	return s.opts.Documents.Config(r.URL.Query().Get("key")), nil
}

func (s *Server) getRoutes(*request) (any, error) {
	answer := s.opts.Documents.Routes()
	answer.Routes = notNil(answer.Routes)
	return answer, nil
}

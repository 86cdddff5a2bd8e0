package admin

import (
	"context"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Releases runs gradual releases. Its errors are an [*api.Problem] or [federation.FieldErrors].
type Releases interface {
	Spec(name string) (*rollout.Spec, error)
	Status(*rollout.Spec) api.ReleaseStatus
	Command(ctx context.Context, spec *rollout.Spec, command rollout.Command, body api.ReleaseCommand, client string) error
}

// TagSigner signs release tags for testers. Its errors are like those of [Releases].
type TagSigner interface {
	SignTag(spec *rollout.Spec, body api.TagRequest, client string) (*api.SignedTag, error)
}

func (s *Server) getReleases(r *request) (any, error) {
	answer := api.Releases{Revision: s.opts.Catalog.Snapshot().Revision, Releases: []api.Release{}, Previews: s.previewsFor(r)}
	if r.token.previews != nil {
		return answer, nil
	}
	for _, release := range s.opts.Documents.Releases() {
		if spec, err := s.opts.Releases().Spec(release.Name); err == nil { // the documents may have just changed
			answer.Releases = append(answer.Releases, s.wireRelease(spec, r))
		}
	}
	return answer, nil
}

func (s *Server) getRelease(r *request) (any, error) {
	spec, err := s.opts.Releases().Spec(r.vars["name"])
	if err != nil {
		return nil, err
	}
	return s.wireRelease(spec, r), nil
}

// commandRelease returns the handler of a command. It needs a token that may change the release's workspace.
func commandRelease(command rollout.Command) handlerFunc {
	return func(s *Server, r *request) (any, error) {
		spec, err := s.opts.Releases().Spec(r.vars["name"])
		if err != nil {
			return nil, err
		}
		if err := r.authorizeFor(spec.Workspace); err != nil {
			return nil, err
		}
		var body api.ReleaseCommand
		if r.ContentLength != 0 {
			if err := s.readJSON(r, &body); err != nil && command != rollout.CommandAbort { // a typing error must not delay an abort
				return nil, err
			}
		}
		if err := s.opts.Releases().Command(r.Context(), spec, command, body, r.actor); err != nil {
			return nil, err
		}
		return s.wireRelease(spec, r), nil
	}
}

// signTag needs a token that may change the release's workspace, because that token could also remove the rule.
func (s *Server) signTag(r *request) (any, error) {
	spec, err := s.opts.Releases().Spec(r.vars["name"])
	if err != nil {
		return nil, err
	}
	if err := r.authorizeFor(spec.Workspace); err != nil {
		return nil, err
	}
	var body api.TagRequest
	if err := s.readJSON(r, &body); err != nil {
		return nil, err
	}
	return s.opts.Tags().SignTag(spec, body, r.actor)
}

func (s *Server) readJSON(r *request, into any) error {
	data, err := s.readBody(r)
	if err != nil {
		return err
	}
	fields, err := decodeStrict(data, into)
	if err != nil {
		return err
	}
	return fields.Err()
}

// wireRelease returns a release with its status and the numbers of its canaries.
func (s *Server) wireRelease(spec *rollout.Spec, r *request) api.Release {
	answer := api.Release{
		Name: spec.Name, Workspace: spec.Workspace, Fallback: spec.Fallback, Paused: spec.Paused,
		Services: make(map[string]api.Canaries, len(spec.Services)), Steps: notNil(spec.Steps), Status: s.opts.Releases().Status(spec),
	}
	for i := range answer.Status.History {
		r.token.redact(&answer.Status.History[i].Client)
	}
	for name, selector := range spec.Services {
		answer.Services[name] = countCanaries(selector, endpointsOf(s.opts.Catalog.Snapshot(), name))
	}
	return answer
}

func countCanaries(selector federation.Selector, endpoints []*federation.Endpoint) api.Canaries {
	canaries := api.Canaries{Selector: selector, Zones: map[string]int{}}
	for _, e := range endpoints {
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
	return canaries
}

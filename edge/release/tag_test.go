package release

import (
	"errors"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// A caller can delay its body until another workspace has declared the name of its deleted release.
func TestNoTagForAReleaseThatChangedItsWorkspace(t *testing.T) {
	m := &Manager{opts: Options{TagKeys: new(releasetag.Keys)}}
	m.view.Store(&view{specs: map[string]*rollout.Spec{"r": {Release: &federation.Release{Name: "r", Owner: "default"}, Workspace: "default"}}})
	// Its own workspace gets as far as the missing key.
	for workspace, want := range map[string]api.ProblemType{"blog": api.ProblemNoRelease, "default": api.ProblemReleaseState} {
		deleted := &rollout.Spec{Release: &federation.Release{Name: "r"}, Workspace: workspace}
		_, err := m.SignTag(deleted, api.TagRequest{For: federation.Duration(time.Hour)}, "")
		if problem, ok := errors.AsType[*api.Problem](err); !ok || problem.Type != want {
			t.Errorf("%s: got %v, want %s", workspace, err, want)
		}
	}
}

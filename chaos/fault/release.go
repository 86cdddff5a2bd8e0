package fault

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

const (
	// ReleaseName names the release that drills start. An aborted release is closed for tags, so
	// drills leave the target's own releases alone.
	ReleaseName = "drill"
	// UserHeader is the request header that identifies a user of that release.
	UserHeader = "x-user"
)

// newRelease adds a Release document to all zones and starts it. Reverting aborts the release and
// removes the document.
func newRelease(b *builder) *plan {
	if len(b.Steps) > 1 && b.Delay < time.Second {
		b.fail(`with several steps it needs a "delay" of at least 1s, the length of a step`)
	}
	b.Zones = []string{"*"}
	zones, files := zoneFiles(b, "documents file to add a release to", Documents.Documents)
	clients := need[Clients](b, "API of the edges")
	declare := func(_ context.Context, u *undo, file string) error {
		before, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		return swapFile(u, file, append(before, b.releaseDocument()...))
	}
	// An abort spreads by itself, so one edge is enough.
	abort := func(ctx context.Context) (failed error) {
		for _, zone := range zones {
			err := commandRelease(ctx, clients, zone, rollout.CommandAbort)
			if err == nil {
				return nil
			}
			failed = errors.Join(failed, err)
		}
		return failed
	}
	name := fmt.Sprintf("release %s %s to %s%% of the users", b.Service, b.Version, joinInts(b.Steps, "%, then "))
	return &plan{name: name, do: func(ctx context.Context, u *undo) error {
		if err := each(ctx, u, files, declare); err != nil {
			return err
		}
		if err := each(ctx, clients, zones, awaitRelease); err != nil {
			return fmt.Errorf("wait for the Release document in %w", err)
		}
		u.push("abort release "+ReleaseName, abort)
		return commandRelease(ctx, clients, zones[0], rollout.CommandStart)
	}}
}

// releaseDocument returns the text to append to the documents. The last step has no time limit, so
// the release never completes and replaces the baseline.
func (s *Spec) releaseDocument() string {
	steps := joinInts(s.Steps, ", for: "+s.Delay.String()+" }, { percent: ")
	return fmt.Sprintf(`
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: %s }
spec:
  services: { %q: { version: %q } }
  fallback: permissive
  users: { sticky_by: [{ header: %s }] }
  steps: [{ percent: %s }]
`, ReleaseName, s.Service, s.Version, UserHeader, steps)
}

func joinInts(numbers []int, separator string) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(numbers), "[]"), " ", separator)
}

// awaitRelease waits until a zone's edge has loaded the Release document.
func awaitRelease(ctx context.Context, clients Clients, zone string) error {
	edge, err := clients.Client(zone)
	if err != nil {
		return err
	}
	defer edge.Close()
	ctx, cancel := context.WithTimeout(ctx, effectTimeout)
	defer cancel()
	return await(ctx, edgePollInterval, func() error {
		release, err := edge.Release(ctx, ReleaseName)
		if err == nil && len(release.Steps) == 0 { // an earlier run's state outlives its document
			return errors.New("the release has no steps")
		}
		return err
	})
}

// commandRelease sends a command for the drills' release to a zone's edge.
func commandRelease(ctx context.Context, clients Clients, zone string, command rollout.Command) error {
	edge, err := clients.Client(zone)
	if err != nil {
		return err
	}
	defer edge.Close()
	_, err = edge.CommandRelease(ctx, ReleaseName, command, api.ReleaseCommand{Author: "grayfed drill"})
	return err
}

package lab

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

// callTimeout limits one call to a part.
const callTimeout = 2 * time.Second

// onEdges returns a check that passes when check passes for the edge of every zone.
func (l *Lab) onEdges(check func(context.Context, Zone, *api.Client) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, z := range l.opts.Zones {
			client, err := l.Client(z.Name)
			if err != nil {
				return err
			}
			err = check(ctx, z, client)
			client.Close()
			if err != nil {
				return fmt.Errorf("%s's edge: %w", z.Name, err)
			}
		}
		return nil
	}
}

func ready(ctx context.Context, _ Zone, client *api.Client) error { return client.Ready(ctx) }

// serving checks that an edge knows all instances and routes requests to both versions.
func (l *Lab) serving(ctx context.Context, z Zone, client *api.Client) error {
	list, err := client.Instances(ctx, sampleService)
	if err != nil {
		return err
	}
	if got, want := len(list.Instances), len(l.partsOf(instancePart)); got != want {
		return fmt.Errorf("it knows %d of %d instances", got, want)
	}
	if l.userDocuments { // they may send the sample requests anywhere
		return nil
	}
	if l.opts.Gradual { // so may a release that an earlier run has started
		list, err := client.Releases(ctx)
		if err != nil || slices.ContainsFunc(list.Releases, func(r api.Release) bool { return r.Status.Generation > 0 }) {
			return err
		}
	}
	return cmp.Or(l.checkVersion(ctx, z.Name, ""), l.checkVersion(ctx, z.Name, SampleTag))
}

// checkVersion sends a request through a zone's edge, with a release tag unless that is "", and
// checks which version answers.
func (l *Lab) checkVersion(ctx context.Context, zone, tag string) error {
	header := make(http.Header)
	if tag != "" {
		header.Set("x-release-tag", tag)
	}
	var answer struct{ Version string }
	if err := l.get(ctx, clientNode, l.Edge(zone).Data+"/api/v1/users/42", header, &answer); err != nil {
		return err
	}
	if answer.Version != cmp.Or(tag, "v1") {
		return fmt.Errorf("a request with tag %q was answered by version %q", tag, answer.Version)
	}
	return nil
}

// resolving checks that an edge's DNS returns no standby, and all primaries at full weight and
// confirmed by Consul. On loopback there is not Consul, and DNS answers from the start.
func (l *Lab) resolving(ctx context.Context, _ Zone, client *api.Client) error {
	if !l.opts.Namespaces {
		return nil
	}
	f, err := client.Failover(ctx)
	if err != nil {
		return err
	}
	if len(f.Entries) != len(l.opts.Zones) {
		return fmt.Errorf("it knows %d of %d entries", len(f.Entries), len(l.opts.Zones))
	}
	full := config.DefaultFailover().Weight
	for _, e := range f.Entries {
		entryZone, _ := l.zone(e.Zone)
		switch standby := l.standby(entryZone); {
		case standby && e.SharePercent > 0:
			return fmt.Errorf("it sends clients to the standby %s", e.Edge)
		case !standby && (e.SharePercent <= 0 || e.Weight != full):
			return fmt.Errorf("it sends %.0f%% of the clients to %s, which has weight %d of %d", e.SharePercent, e.Edge, e.Weight, full)
		case !standby && e.Consul != "alive":
			return fmt.Errorf("the Consul status of %s is %s", e.Edge, e.Consul)
		}
	}
	if !f.Consul.Leader || !f.Consul.Registered {
		return fmt.Errorf("it is not registered with a leader of Consul: %s", f.Consul.Error)
	}
	return nil
}

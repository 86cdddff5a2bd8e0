package edge

import (
	"cmp"
	"context"
	"crypto/tls"
	"slices"

	"github.com/grayfed/grayfed/edge/release"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
)

func (e *Edge) loadTagKeys(context.Context) (err error) {
	b := e.bootstrap
	e.tagKeys, err = releasetag.NewKeys(releasetag.Options{File: b.TagKeyFile(), Federation: federationName(b.Etcd.Prefix), DecisionTTL: b.ReleaseTags.DecisionTTL, Log: e.log})
	return err
}

func (e *Edge) newReleases(context.Context) error {
	e.releases = release.New(release.Options{
		Bootstrap: e.bootstrap, Store: e.releaseStates, Federation: releaseFederation{e}, Catalog: e.catalog, Lanes: e.lanes, TagKeys: e.tagKeys,
		Tentative: func() bool { return e.workspaces != nil && e.workspaces.Tentative() },
		Route: func(states federation.ReleaseStates, services []*federation.Service, releases []*federation.Release) {
			e.forwarder.SetReleaseStates(states)
			e.monitor.SetLanes(services, releases)
		},
		Send: e.gossip.SendRelease, TLS: func(host string) *tls.Config { return e.urlTLS.Config(host) },
		Publish: e.publish, Now: e.now, Log: e.logs.Unlimited, Registerer: e.metrics,
	})
	return nil
}

// releaseFederation implements [release.Federation].
type releaseFederation struct{ edge *Edge }

func (f releaseFederation) Edges() []federation.Edge {
	e := f.edge
	others := slices.DeleteFunc(e.members.All(), func(e federation.Edge) bool {
		return e.Status == federation.EdgeDead || e.Status == federation.EdgeLeft
	})
	if e.members.IsIsolated() { // this may be the edge that is cut off, so only an expired lease counts
		others = e.members.Registrations()
	}
	others = slices.DeleteFunc(others, func(other federation.Edge) bool { return other.ID == e.self.ID })
	return slices.SortedFunc(slices.Values(append(others, e.self)), func(a, b federation.Edge) int { return cmp.Compare(a.ID, b.ID) })
}

func (f releaseFederation) ReachesEtcd() bool {
	status := f.edge.registry.Status()
	return status.Synced && status.StaleSince.IsZero()
}

func (f releaseFederation) Serves() bool { return f.edge.notReady() == nil }

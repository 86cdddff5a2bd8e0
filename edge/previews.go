package edge

import (
	"context"
	"slices"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/preview"
	"github.com/grayfed/grayfed/federation"
)

func (e *Edge) newPreviews(context.Context) error {
	e.previews = preview.New(preview.Options{
		Bootstrap: e.bootstrap, Engine: e.data.engine, Keys: e.tagKeys,
		Routes:  func() []*config.Route { return e.config.Documents().Routes },
		Address: func() string { return e.self.Data }, Ready: e.notReady,
		Peers: func() []federation.Edge {
			return slices.DeleteFunc(e.members.All(), func(other federation.Edge) bool {
				return other.ID == e.self.ID || other.Status != federation.EdgeAlive && other.Status != federation.EdgeSuspect
			})
		},
		SetReleases: func(releases []*federation.Release) { e.lanes.SetPreviews(releases, e.tagKeys) },
		Send:        func(edge string, data []byte) { e.gossip.SendPreview(edge, data) },
		Publish:     e.publish, Log: e.logs.Unlimited, Registerer: e.metrics,
	})
	return nil
}

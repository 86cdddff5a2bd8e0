package edge

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/registry"
)

// tick is how often old state expires and this edge's gossiped state is refreshed.
const tick = time.Second

// onMemberChange passes the merged view of an edge to the components that use it.
func (e *Edge) onMemberChange(edge federation.Edge, gone bool) {
	e.forwarder.SetPeer(edge, gone)
	e.observeSibling(edge, gone)
	if gone {
		e.catalog.RemoveEdge(edge.ID)
	} else {
		if edge.ID == e.self.ID {
			edge.Status = federation.EdgeAlive
		}
		e.catalog.PutEdge(edge)
	}
	if gone || edge.Status == federation.EdgeUnknown {
		e.gossip.SetJoinAddresses(e.members.JoinAddresses())
	}
}

// onGossipedEdge handles gossip about another edge. If the last edge of a zone has died, requests
// that wait for that zone are rerouted.
func (e *Edge) onGossipedEdge(edge federation.Edge) {
	if changed, lasted := e.members.Observe(edge); changed {
		e.forwarder.SetZoneDead(edge.Zone, e.members.IsZoneDead(edge.Zone))
		e.quotas.SetEdges(e.members.Serving())
		e.edgeEvent(edge, lasted)
	}
	if e.failover != nil {
		e.failover.Notify()
	}
}

// relayHeartbeat sends a heartbeat to the nearest edge that can reach etcd.
func (e *Edge) relayHeartbeat(ctx context.Context, key federation.Key) error {
	id := e.members.NearestFresh(&e.self)
	switch {
	case id != "":
		return e.gossip.RelayHeartbeat(ctx, id, key)
	case e.members.IsIsolated():
		return registry.ErrIsolated
	}
	return errors.New("no live edge can reach etcd")
}

// onOwnHealth distributes the records of this edge's health monitor.
func (e *Edge) onOwnHealth(records []federation.HealthRecord) {
	e.catalog.ObserveHealth(time.Now(), records...)
	e.gossip.PublishHealth(records...)
	e.registry.ObserveHealth(records)
	e.ejectionEvents(records)
}

// followCatalog passes each change of the catalog on and does the periodic work, until ctx ends.
func (e *Edge) followCatalog(ctx context.Context) error {
	subscription := e.catalog.Subscribe()
	defer subscription.Close()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	// Announcing changes the snapshot too. To avoid a loop, only a new revision or digest is
	// announced between two ticks.
	announced := federation.Summary{Revision: -1}
	propagate := func() {
		snap, changed, all := subscription.Take()
		e.forwarder.SetSnapshot(snap, changed, all)
		e.monitor.Update(snap, changed, all)
		e.releases.InstancesChanged()
		if summary := summaryOf(snap); summary != announced {
			announced = summary
			e.announce(snap)
		}
	}
	awaited := []<-chan struct{}{e.registry.Ready(), e.releases.Ready(), nil} // in turn; nil is never ready
	if e.workspaces != nil {
		awaited = slices.Insert(awaited, 1, e.workspaces.Ready())
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-subscription.C():
			propagate()
		case <-awaited[0]:
			if awaited = awaited[1:]; awaited[0] == nil {
				propagate()
				e.releases.Refresh()
				close(e.hasView)
			}
		case <-e.announceNow:
			e.announce(e.catalog.Snapshot())
		case now := <-ticker.C:
			e.catalog.Expire(now)
			status := e.registry.Status()
			e.members.SetEtcdReachable(status.Synced && status.StaleSince.IsZero())
			e.members.Expire()
			e.quotas.SetEdges(e.members.Serving())
			e.addresses.Update()
			e.gossip.SetJoinAddresses(e.members.JoinAddresses())
			e.forwarder.Refresh(now)
			e.gateway.LogLimits(now)
			e.logs.Flush(now)
			e.announce(e.catalog.Snapshot())
		}
	}
}

// announce updates the state that this edge gossips about itself.
func (e *Edge) announce(snap *federation.Snapshot) {
	e.consistency.Record()
	state := gossip.State{
		Revision: snap.Revision,
		Clock:    e.clock.Now(),
		Digest:   snap.Digest.String(),
		Config:   e.config.Documents().Hash,
		ViewAge:  e.registry.Status().ViewAge,
		Lag:      e.consistency.Lag(),
	}
	if e.workspaces != nil {
		state.Documents = e.workspaces.Summary()
	}
	if e.failover != nil {
		state.DNSWeight, state.EntryState, state.ConsulStale = e.failover.Announcement()
	}
	e.gossip.SetState(state)
	self := e.self
	self.Revision, self.Clock, self.Digest = state.Revision, state.Clock, state.Digest
	self.Config, self.ViewAge, self.DNSWeight, self.EntryState = state.Config, federation.Duration(state.ViewAge), state.DNSWeight, state.EntryState
	self.ConsulStale, self.Lag, self.Documents = state.ConsulStale, federation.Duration(state.Lag), state.Documents
	e.members.Observe(self)
}

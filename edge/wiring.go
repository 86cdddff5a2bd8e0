package edge

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
	"github.com/grayfed/grayfed/registry"
)

// tick is how often what ages is looked at, and what this edge says of itself
// is brought up to date.
const tick = time.Second

// edgeChanged takes the joined view of an edge from peers.
func (e *Edge) edgeChanged(edge federation.Edge, gone bool) {
	e.gateway.SetPeer(edge, gone)
	if gone {
		e.catalog.RemoveEdge(edge.ID)
	} else {
		if edge.ID == e.self.ID {
			edge.Status = federation.EdgeAlive
		}
		e.catalog.PutEdge(edge)
	}
	if gone || edge.Status == federation.EdgeUnknown {
		e.gossip.SetJoinAddresses(e.members.addresses())
	}
}

// heardEdge takes news of another edge from gossip. When it was the last live
// one of its zone, requests that wait there are moved on.
func (e *Edge) heardEdge(edge federation.Edge) {
	if news, lasted := e.members.hear(edge); news {
		e.gateway.SetZoneDead(edge.Zone, e.members.zoneLost(edge.Zone))
		e.edgeEvent(edge, lasted)
	}
	if e.failover != nil {
		wake(e.failover.news)
	}
}

// instanceGone reports whether this edge's connection to an instance is refused: the host
// says that nothing listens there. Silence may have other causes, and of a zone that is
// reached through its edges nothing can be said from here.
func (e *Edge) instanceGone(ctx context.Context, i *federation.Instance) bool {
	if e.catalog.DenyAddress(i.Zone, i.Address) != "" {
		return true // no request gets there, and no probe may
	}
	if e.throughPeers(i.Zone) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", i.Address)
	if err == nil {
		_ = conn.Close() // somebody listens, which is all that was asked
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// errNobodyFresh: etcd is away for all, as far as this edge knows.
var errNobodyFresh = errors.New("no living edge is answered by etcd")

// relayHeartbeat gives a heartbeat to the nearest edge that etcd answers.
func (e *Edge) relayHeartbeat(ctx context.Context, key federation.Key) error {
	id := e.members.nearestFresh(&e.self)
	switch {
	case id != "":
		return e.gossip.RelayHeartbeat(ctx, id, key)
	case e.isIsolated():
		return registry.ErrIsolated
	}
	return errNobodyFresh
}

// isIsolated reports whether gossip reaches no other edge although there are some that have
// not stopped.
func (e *Edge) isIsolated() bool {
	isolated := false
	for _, other := range e.members.all() {
		switch {
		case other.ID == e.self.ID, other.Status == federation.EdgeLeft:
		case other.Status == federation.EdgeAlive, other.Status == federation.EdgeSuspect:
			return false
		default:
			isolated = true
		}
	}
	return isolated
}

// ownEvidence takes this edge's own judgements from the health monitor.
func (e *Edge) ownEvidence(records []federation.HealthRecord) {
	e.catalog.ObserveHealth(time.Now(), records...)
	e.gossip.PublishHealth(records...)
	e.registry.ObserveHealth(records)
	e.ejectionEvents(records)
}

// followCatalog carries every change of the catalog to those that decide on
// it, until ctx ends.
func (e *Edge) followCatalog(ctx context.Context) error {
	subscription := e.catalog.Subscribe()
	defer subscription.Close()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	// Announcing changes the snapshot too, by what it says of this edge: only
	// a new revision is worth a word between two ticks.
	announced := int64(-1)
	take := func() {
		snap, changed, all := subscription.Take()
		e.gateway.SetSnapshot(snap, changed, all)
		e.monitor.Update(snap, changed, all)
		if snap.Revision != announced {
			announced = snap.Revision
			e.announce(snap)
		}
	}
	whole := e.registry.Ready()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-subscription.C():
			take()
		case <-whole:
			whole = nil
			take()
			close(e.hasView)
		case <-e.announceNow:
			e.announce(e.catalog.Snapshot())
		case now := <-ticker.C:
			e.catalog.Expire(now)
			status := e.registry.Status()
			e.members.setAnswered(status.Synced && status.StaleSince.IsZero())
			e.members.expire()
			e.addresses.update()
			e.gossip.SetJoinAddresses(e.members.addresses())
			e.gateway.Refresh(now)
			e.logLimit.flush(now)
			e.announce(e.catalog.Snapshot())
		}
	}
}

// announce tells the other edges how far this one is.
func (e *Edge) announce(snap *federation.Snapshot) {
	status := e.registry.Status()
	state := gossip.State{
		Revision: snap.Revision,
		Clock:    e.clock.Now(),
		Digest:   snap.Digest.String(),
		Config:   e.configHash(),
		Lag:      status.Lag,
	}
	if e.failover != nil {
		state.DNSWeight, state.EntryState = e.failover.share(), e.failover.picture().decision.State
		state.ConsulStale = e.failover.publisher != nil && !e.failover.publisher.Status().Registered
	}
	e.gossip.SetState(state)
	self := e.self
	self.Status = federation.EdgeAlive
	self.Revision, self.Clock, self.Digest = state.Revision, state.Clock, state.Digest
	self.Config, self.Lag, self.DNSWeight, self.EntryState = state.Config, federation.Duration(state.Lag), state.DNSWeight, state.EntryState
	self.ConsulStale = state.ConsulStale
	e.members.hear(self)
}

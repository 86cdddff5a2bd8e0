package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// delegate has memberlist's callbacks. memberlist calls them from many goroutines and with its
// own locks held, so each only copies, enqueues and returns.
type delegate struct {
	gossip *Gossip
}

var (
	_ memberlist.Delegate         = (*delegate)(nil)
	_ memberlist.EventDelegate    = (*delegate)(nil)
	_ memberlist.ConflictDelegate = (*delegate)(nil)
	_ memberlist.AliveDelegate    = (*delegate)(nil)
	_ memberlist.MergeDelegate    = (*delegate)(nil)
)

// memberChange is what memberlist has reported about one node since Run last looked.
type memberChange struct {
	died  bool // the node was gone, perhaps only briefly
	alive bool // the node is alive now
	edge  federation.Edge
	addr  netip.AddrPort
}

// membership holds the changes that Run has not applied yet. It keeps one per node, so
// NotifyAlive bounds its size and no change is ever dropped.
type membership struct {
	mu      sync.Mutex
	changes map[string]memberChange // mu
	members map[string]memberChange // mu; the last change of each node that is alive
	source  *delegate               // mu; of the current memberlist
}

// reset forgets all members. From now on, only changes from d are accepted.
func (m *membership) reset(d *delegate) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.source = d
	clear(m.members)
	clear(m.changes)
}

func (m *membership) update(d *delegate, name string, apply func(*memberChange)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.source != d {
		return
	}
	c := m.changes[name]
	apply(&c)
	m.changes[name] = c
	switch {
	case c.alive:
		m.members[name] = c
	case c.died:
		delete(m.members, name)
	}
}

// take returns the changes since the last call. With all, it adds the unchanged members.
func (m *membership) take(all bool) map[string]memberChange {
	m.mu.Lock()
	defer m.mu.Unlock()
	if all {
		for name, c := range m.members {
			if _, changed := m.changes[name]; !changed {
				m.changes[name] = memberChange{alive: true, edge: c.edge, addr: c.addr}
			}
		}
	}
	if len(m.changes) == 0 {
		return nil
	}
	taken := m.changes
	m.changes = make(map[string]memberChange)
	return taken
}

// NodeMeta returns this edge's metadata. New has checked that it fits.
func (d *delegate) NodeMeta(int) []byte {
	return encodeMeta(d.gossip.opts.Federation, &d.gossip.opts.Self)
}

// MergeRemoteState receives the full state of another edge.
func (d *delegate) MergeRemoteState(buf []byte, _ bool) { d.NotifyMsg(buf) }

// NotifyMsg puts a message from another edge into the inbox.
func (d *delegate) NotifyMsg(message []byte) {
	g := d.gossip
	g.stats.Received.Add(1)
	if len(message) > maxMessage {
		g.stats.Malformed.Add(1)
		return
	}
	size := int64(len(message))
	if g.inboxBytes.Add(size) <= maxInbox {
		select {
		case g.inbox <- bytes.Clone(message):
			return
		default:
		}
	}
	g.inboxBytes.Add(-size)
	g.stats.InboxFull.Add(1)
}

// GetBroadcasts returns the next messages to send.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.gossip.queue.GetBroadcasts(overhead, limit)
}

// LocalState returns this edge's full state, for another edge to merge.
func (d *delegate) LocalState(bool) []byte { return d.gossip.localState(time.Now()) }

// NotifyUpdate is called when a node's metadata changed: it was restarted.
func (d *delegate) NotifyUpdate(node *memberlist.Node) { d.NotifyJoin(node) }

// NotifyJoin is called when a node becomes alive.
func (d *delegate) NotifyJoin(node *memberlist.Node) {
	g := d.gossip
	if node.Name == g.opts.Self.ID {
		return
	}
	edge, _, err := g.readMeta(node)
	if err != nil {
		return // NotifyAlive has rejected the node
	}
	addr := addrOf(node)
	g.membership.update(d, node.Name, func(c *memberChange) { c.alive, c.edge, c.addr = true, edge, addr })
	wait.Wake(g.wake)
}

// NotifyLeave is called when a node died or left.
func (d *delegate) NotifyLeave(node *memberlist.Node) {
	g := d.gossip
	if node.Name == g.opts.Self.ID {
		return
	}
	g.membership.update(d, node.Name, func(c *memberChange) { c.died, c.alive = true, false })
	wait.Wake(g.wake)
	wait.Wake(g.rejoinNow)
}

// NotifyConflict is called when an id is seen at a second address.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	g := d.gossip
	if g.stats.Conflicts.Add(1)%64 == 1 { // the conflict repeats as long as both edges run
		g.log.Error("two edges have the same id; give each edge its own", "edge", existing.Name, "address", existing.Address(), "other_address", other.Address())
	}
	if existing.Name == g.opts.Self.ID {
		// The other node may be this edge's dead predecessor at another address. Joining again
		// resolves the conflict once the peers know of its death.
		g.conflictUntil.Store(time.Now().Add(conflictRetryTime).UnixNano())
		wait.Wake(g.rejoinNow)
	}
}

var errFull = errors.New("too many edges")

// NotifyAlive rejects nodes that are not edges of this federation.
func (d *delegate) NotifyAlive(node *memberlist.Node) error {
	g := d.gossip
	if err := g.checkNode(node); err != nil {
		g.stats.RejectedEdges.Add(1)
		return err
	}
	return nil
}

// NotifyMerge prevents joining a federation with another name.
func (d *delegate) NotifyMerge(nodes []*memberlist.Node) error {
	g := d.gossip
	for _, node := range nodes {
		if node.State != memberlist.StateAlive {
			continue
		}
		if err := g.checkNode(node); err != nil && !errors.Is(err, errFull) {
			g.stats.RejectedEdges.Add(1)
			return fmt.Errorf("join rejected: %w", err)
		}
	}
	return nil
}

// readMeta decodes a node's metadata. A panic counts as malformed metadata.
func (g *Gossip) readMeta(node *memberlist.Node) (edge federation.Edge, name string, err error) {
	err = errMalformed
	g.opts.OnPanic.Do(func() { edge, name, err = decodeMeta(node.Meta) })
	return edge, name, err
}

func (g *Gossip) checkNode(node *memberlist.Node) error {
	edge, name, err := g.readMeta(node)
	switch {
	case err != nil:
		return fmt.Errorf("node %s: %w", federation.Quote(node.Name), err)
	case name != g.opts.Federation:
		return fmt.Errorf("edge %s belongs to federation %s, not %s", federation.Quote(node.Name), federation.Quote(name), g.opts.Federation)
	case edge.ID != node.Name:
		return fmt.Errorf("node %s has the id %s in its metadata: %w", federation.Quote(node.Name), federation.Quote(edge.ID), errMalformed)
	}
	if node.Name == g.opts.Self.ID {
		return nil
	}
	m := &g.membership
	m.mu.Lock()
	defer m.mu.Unlock()
	_, noted := m.changes[node.Name]
	if !noted && len(m.changes) >= maxEdges || !g.registered.Load().admits(node.Name, m.members) {
		return errFull
	}
	return nil
}

func addrOf(node *memberlist.Node) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(node.Addr) // dialling the zero address fails
	return netip.AddrPortFrom(addr.Unmap(), node.Port)
}

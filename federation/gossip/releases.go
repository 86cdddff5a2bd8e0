package gossip

import (
	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// releaseMessage carries a message of package edge/release or edge/preview, which gossip does not read.
type releaseMessage struct {
	origin
	data []byte
}

func (m *releaseMessage) fields(c *coder) {
	m.origin.fields(c)
	bytesField(c, 3, &m.data, maxMessage)
}

func (m *releaseMessage) valid() bool { return m.origin.valid() && len(m.data) > 0 }

// SendRelease sends data about releases to one live edge or, for "", to all. It does not wait, and
// the data may be lost. It goes over UDP if it fits into a packet, and otherwise over TCP. An edge of
// an older version ignores it.
func (g *Gossip) SendRelease(edge string, data []byte) { g.sendData(kindRelease, edge, data) }

// SendPreview is like SendRelease, for data about previews.
func (g *Gossip) SendPreview(edge string, data []byte) { g.sendData(kindPreview, edge, data) }

func (g *Gossip) sendData(k kind, edge string, data []byte) {
	message := g.message(k, &releaseMessage{origin: g.origin(), data: data})
	var nodes []*memberlist.Node
	g.mu.Lock()
	for id, p := range g.peers {
		// A peer that only seems dead must get an abort too. A packet costs nothing.
		if (edge == "" || edge == id) && (p.alive() || p.edge.Status == federation.EdgeDead && len(message) <= maxPacket) {
			nodes = append(nodes, p.node())
		}
	}
	g.mu.Unlock()
	list := g.list.Load()
	for _, node := range nodes {
		if len(message) > maxPacket {
			g.enqueue(node.Name, message)
		} else if list != nil {
			_ = list.SendBestEffort(node, message) // the sender repeats what matters
		}
	}
}

// passOnData accepts the message of any known incarnation, even if it is considered dead. So an
// abort also passes where packets flow in one direction only. The caller holds mu.
func (g *Gossip) passOnData(m *releaseMessage, to func(edge string, data []byte)) {
	if p := g.peers[m.edge]; p == nil || m.incarnation != p.edge.Incarnation || to == nil {
		g.stats.Unknown.Add(1)
		return
	}
	g.effects.add(func() { to(m.edge, m.data) })
}

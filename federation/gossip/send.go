package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// ErrNotAlive means that a message was not sent, because its recipient is not alive.
var ErrNotAlive = errors.New("edge is not alive")

// ForwardHeartbeat sends a heartbeat to the edge that owns the instance. It checks ctx first,
// then blocks for at most the stream timeout. If that edge is not alive, the error wraps
// [ErrNotAlive].
func (g *Gossip) ForwardHeartbeat(ctx context.Context, edgeID string, key federation.Key) error {
	return g.sendKey(ctx, kindHeartbeat, edgeID, key)
}

// RelayHeartbeat is like [Gossip.ForwardHeartbeat], but the other edge treats the heartbeat as
// if the instance had sent it there: it accepts it, forwards it or adopts the instance.
func (g *Gossip) RelayHeartbeat(ctx context.Context, edgeID string, key federation.Key) error {
	return g.sendKey(ctx, kindRelay, edgeID, key)
}

// ForwardRejectedHeartbeat is like [Gossip.ForwardHeartbeat] for a heartbeat that this edge
// rejected.
func (g *Gossip) ForwardRejectedHeartbeat(ctx context.Context, edgeID string, key federation.Key) error {
	return g.sendKey(ctx, kindRejected, edgeID, key)
}

func (g *Gossip) sendKey(ctx context.Context, k kind, edgeID string, key federation.Key) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !validKey(key) {
		return fmt.Errorf("forward heartbeat of %s: %w service or id", key, errMalformed)
	}
	return g.send(edgeID, g.message(k, (*instanceKey)(&key)))
}

// send sends a message to one edge over TCP. It blocks, so the caller must not hold mu.
func (g *Gossip) send(edgeID string, message []byte) error {
	g.mu.Lock()
	p := g.peers[edgeID]
	var node *memberlist.Node
	if p != nil && p.alive() {
		node = p.node()
	}
	g.mu.Unlock()
	list := g.list.Load()
	if node == nil || list == nil {
		return fmt.Errorf("send to edge %s: %w", edgeID, ErrNotAlive)
	}
	if err := list.SendReliable(node, message); err != nil {
		return fmt.Errorf("send to edge %s at %s: %w", edgeID, node.Address(), err)
	}
	return nil
}

// directMessage is a message in the outbox.
type directMessage struct {
	edge    string
	message []byte
}

// sendLater sends a message to one edge over TCP without waiting. If the outbox is full, the
// message is dropped, and the edge that needs a set asks again. The caller holds mu.
func (g *Gossip) sendLater(edge string, message []byte) {
	g.effects.add(func() { g.enqueue(edge, message) })
}

// enqueue puts a message into the outbox, or drops it. The caller must not hold mu.
func (g *Gossip) enqueue(edge string, message []byte) {
	select {
	case g.outbox <- directMessage{edge: edge, message: message}:
	default:
		g.stats.QueueFull.Add(1)
	}
}

// deliver sends the messages in the outbox until ctx ends.
func (g *Gossip) deliver(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-g.outbox:
			if err := g.send(m.edge, m.message); err != nil {
				g.log.Debug("gossip message not delivered", "edge", m.edge, "error", err)
			}
		}
	}
}

// message encodes a payload with its header.
func (g *Gossip) message(k kind, p payload) []byte { return encode(newMessage(k, g.name), p) }

// sendStatus sends a status to one peer over UDP. The caller holds mu.
func (g *Gossip) sendStatus(p *peer, s *statusMessage) {
	list, node, message := g.list.Load(), p.node(), g.message(kindStatus, s)
	if list == nil {
		return
	}
	g.effects.add(func() {
		if err := list.SendBestEffort(node, message); err != nil {
			g.log.Debug("gossip packet not sent", "edge", node.Name, "error", err)
		}
	})
}

// localState returns a message with the status and deviations of this edge and its live peers.
func (g *Gossip) localState(now time.Time) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	message := g.message(kindState, &fullState{sets: []set{g.own.asSet(now)}, statuses: []statusMessage{*g.nextStatus()}})
	for _, p := range g.peers {
		if !p.alive() {
			continue
		}
		var part fullState
		if s := p.deviations.asSet(now); !p.deviations.confirmed.IsZero() && s.age <= g.opts.Timing.RecordTTL() {
			part.sets = []set{s}
		}
		if p.status.raw != nil && now.Sub(p.statusAt) <= g.opts.Timing.RecordTTL() {
			part.statuses = []statusMessage{p.status}
		}
		if longer := encode(message, &part); len(longer) <= maxMessage {
			message = longer // otherwise the recipient gets this part from the peer itself
		}
	}
	return message
}

// broadcast queues a message for all peers. It replaces an older message on the same topic. A
// full queue drops the messages that were sent most often, and peers notice a loss from the
// next status. The caller holds mu, so that messages on one topic are queued in order.
func (g *Gossip) broadcast(topic string, message []byte) {
	if len(message) > maxPacket {
		g.stats.QueueFull.Add(1) // it would never fit; a sync over TCP carries it instead
		return
	}
	g.queue.QueueBroadcast(&broadcast{topic: topic, message: message})
	if n := g.queue.NumQueued(); n > g.opts.QueueLimit {
		g.queue.Prune(g.opts.QueueLimit)
		g.stats.QueueFull.Add(uint64(n - g.opts.QueueLimit))
	}
}

// broadcast is one message in the outgoing queue.
type broadcast struct {
	topic   string
	message []byte
}

var _ memberlist.NamedBroadcast = (*broadcast)(nil)

func (b *broadcast) Name() string    { return b.topic }
func (b *broadcast) Message() []byte { return b.message }
func (b *broadcast) Finished()       {}

func (b *broadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(memberlist.NamedBroadcast)
	return ok && o.Name() == b.topic
}

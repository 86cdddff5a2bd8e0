package gossip

import (
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
)

var _ consistency.Transport = (*Gossip)(nil)

// SendRangeRequest sends a request of the consistency check to one edge over TCP, without waiting.
// An edge of an older version ignores it.
func (g *Gossip) SendRangeRequest(edge string, request consistency.Request) {
	g.enqueue(edge, g.message(kindRangeRequest, &rangeRequest{origin: g.origin(), Request: request}))
}

// SendRangeReply is like [Gossip.SendRangeRequest] for the reply.
func (g *Gossip) SendRangeReply(edge string, reply consistency.Reply) {
	g.enqueue(edge, g.message(kindRangeReply, newRangeReply(g.origin(), reply)))
}

func (g *Gossip) origin() origin {
	return origin{edge: g.opts.Self.ID, incarnation: g.opts.Self.Incarnation}
}

// passOn has an optional callback called with a message, if the message is from a live peer. The
// caller holds mu.
func passOn[T any](g *Gossip, from origin, callback func(edge string, message T), message T) {
	if g.livePeer(from) != nil && callback != nil {
		g.effects.add(func() { callback(from.edge, message) })
	}
}

// rangeRequest has the bucket sums of one view of its origin. Empty buckets are left out.
type rangeRequest struct {
	origin
	consistency.Request
}

// firstSumTag is the tag of the first bucket's sum. The other buckets have the following tags.
const firstSumTag = 256

func (r *rangeRequest) fields(c *coder) {
	r.origin.fields(c)
	textField(c, 3, &r.View, federation.MaxNameLength)
	uint64Field(c, 4, &r.ID)
	for b := range r.Sums {
		fingerprintField(c, firstSumTag+uint64(b), &r.Sums[b])
	}
}

func (r *rangeRequest) valid() bool { return r.origin.valid() && r.View != "" }

// rangeReply has the ranges of its origin in the buckets that differ.
type rangeReply struct {
	origin
	consistency.Reply
	ranges []rangeDigest // Reply.Ranges as payloads
}

func (r *rangeReply) fields(c *coder) {
	r.origin.fields(c)
	textField(c, 3, &r.View, federation.MaxNameLength)
	uint64Field(c, 4, &r.ID)
	bytesField(c, 5, &r.Buckets, consistency.Buckets)
	repeatedField(c, 6, &r.ranges, consistency.MaxReplyRanges)
	boolField(c, 7, &r.Partial)
}

func (r *rangeReply) valid() bool { return r.origin.valid() && r.View != "" }

func newRangeReply(from origin, reply consistency.Reply) *rangeReply {
	r := &rangeReply{origin: from, Reply: reply}
	for _, d := range reply.Ranges {
		r.ranges = append(r.ranges, rangeDigest(d))
	}
	return r
}

// decoded returns the reply that was read.
func (r *rangeReply) decoded() consistency.Reply {
	reply := r.Reply
	for _, d := range r.ranges {
		reply.Ranges = append(reply.Ranges, consistency.Range(d))
	}
	return reply
}

type rangeDigest consistency.Range

func (d *rangeDigest) fields(c *coder) {
	textField(c, 1, &d.Name, federation.MaxNameLength)
	fingerprintField(c, 2, &d.Digest)
}

// valid checks the name, because the recipient makes a key in etcd of it.
func (d *rangeDigest) valid() bool { return federation.ValidName(d.Name) }

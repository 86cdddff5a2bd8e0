// Package gossip carries short-lived facts between edges: which edges are alive, each edge's
// state, which endpoints are not healthy, and the requests in flight to endpoints with a
// limit.
//
// Membership is SWIM, by memberlist. An edge's records on endpoints that are not healthy are
// called its deviations. It broadcasts each change of them at once. At each refresh interval
// it also broadcasts a status message: its state and a hash of its deviations. A peer whose
// copy has that hash considers all of it confirmed. A peer whose copy differs asks for the
// full set. So a lost message costs about one refresh interval, however many deviations there
// are, and every queue may drop messages.
package gossip

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// Gossip connects this edge to the others. Its methods are safe for concurrent use before,
// during and after Run. What is published before Run is sent as soon as a peer joins.
type Gossip struct {
	opts  Options
	name  uint32 // hash of the federation's name
	log   *slog.Logger
	stats Stats

	started       atomic.Bool
	aliveOthers   atomic.Int64
	conflictUntil atomic.Int64 // Unix nanoseconds; until then, another edge may have this edge's id

	keys      *memberlist.Keyring             // nil: cleartext; has its own lock
	queue     memberlist.TransmitLimitedQueue // has its own lock
	list      atomic.Pointer[memberlist.Memberlist]
	transport memberlist.NodeAwareTransport // set before ready is closed

	listMu       sync.Mutex   // held while list is replaced, and during leave
	probeTimeout atomic.Int64 // of list, in nanoseconds

	ready      chan struct{} // closed once the sockets are open
	wake       chan struct{} // 1-buffered: membership or registered has changed
	rejoinNow  chan struct{} // 1-buffered
	inbox      chan []byte
	inboxBytes atomic.Int64
	outbox     chan directMessage

	membership membership
	registered atomic.Pointer[registeredEdges]
	applied    *registeredEdges // the value that Run last applied to the members

	mu           sync.Mutex      // guards the rest
	self         federation.Edge // its Gossip address is final once the sockets are open
	state        State
	own          deviations
	loads        map[federation.Key]load // announced; a load of 0 is announced once and removed
	pending      map[federation.Key]load // to be announced
	loadSeq      uint64
	statusSeq    uint64
	dirty        bool             // the status has changed since it was last broadcast
	statusAt     time.Time        // when the status was last broadcast
	keepaliveAt  time.Time        // when keepalives were last sent
	peers        map[string]*peer // by edge id
	rejected     map[string]bool  // edges that were not registered while the registry was available
	listReplaced time.Time
	leaving      bool
	effects      effects
}

// New checks the options and returns a Gossip. It opens no socket: Run does.
func New(opts Options) (*Gossip, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	g := &Gossip{
		opts:       opts,
		name:       nameHash(opts.Federation),
		log:        opts.Log,
		ready:      make(chan struct{}),
		wake:       make(chan struct{}, 1),
		rejoinNow:  make(chan struct{}, 1),
		inbox:      make(chan []byte, inboxSize),
		outbox:     make(chan directMessage, maxEdges),
		membership: membership{changes: make(map[string]memberChange), members: make(map[string]memberChange)},
		self:       opts.Self,
		loads:      make(map[federation.Key]load),
		pending:    make(map[federation.Key]load),
		peers:      make(map[string]*peer),
		rejected:   make(map[string]bool),
	}
	if len(opts.Keys) > 0 {
		var err error
		if g.keys, err = memberlist.NewKeyring(opts.Keys, opts.Keys[0]); err != nil {
			return nil, fmt.Errorf("gossip keys: %w", err)
		}
	}
	g.registered.Store(&registeredEdges{})
	g.self.Status = federation.EdgeAlive
	g.self.Gossip = opts.Advertise
	g.own.reset(g.origin())
	g.queue.RetransmitMult = 4
	g.queue.NumNodes = g.members
	g.registerMetrics(opts.Registerer)
	return g, nil
}

// Ready returns a channel that is closed once the sockets are open.
func (g *Gossip) Ready() <-chan struct{} { return g.ready }

// Address returns the "address:port" at which other edges reach this one. If the port was
// configured as 0, it is known once Ready is closed.
func (g *Gossip) Address() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.self.Gossip
}

// PublishHealth sends this edge's own health records to the other edges. Only deviations
// (Unhealthy, Recovering) are sent; any other status withdraws an earlier deviation. A record
// is ignored unless its Seq is higher than that of the last one published for its subject.
func (g *Gossip) PublishHealth(records ...federation.HealthRecord) {
	now := time.Now()
	g.mu.Lock()
	for i := range records {
		g.publish(&records[i], now)
	}
	g.mu.Unlock()
}

func (g *Gossip) publish(h *federation.HealthRecord, now time.Time) {
	r := record{key: h.Subject, seq: h.Seq, status: h.Status, percent: min(h.Percent, 100), reason: printable(h.Reason, federation.MaxReason)}
	if h.Status != federation.Unhealthy && h.Status != federation.Recovering {
		r.status, r.percent, r.reason = federation.HealthUnknown, 0, ""
	}
	held, known := g.own.held[r.key]
	switch {
	case known && r.seq <= held.seq:
		return
	case r.withdrawn() && (!known || held.withdrawn()):
		return // nothing to withdraw
	case !validKey(r.key):
		return // an endpoint that only this edge knows
	}
	r.version = g.own.version + 1
	r.raw = encode(nil, &r)
	if _, full := g.own.put(r, now); full {
		g.stats.RecordsFull.Add(1) // the record is tried again when it next changes
		return
	}
	d := delta{origin: g.own.origin, record: r}
	g.broadcast(d.topic(), g.message(kindDelta, &d))
	g.dirty = true
}

// Edges returns this edge and all peers, sorted by id. Dead peers are kept for a day.
func (g *Gossip) Edges() []federation.Edge {
	g.mu.Lock()
	defer g.mu.Unlock()
	edges := make([]federation.Edge, 0, len(g.peers)+1)
	edges = append(edges, g.self)
	for _, p := range g.peers {
		edges = append(edges, p.edge)
	}
	slices.SortFunc(edges, func(a, b federation.Edge) int { return strings.Compare(a.ID, b.ID) })
	return edges
}

// Alive reports whether an edge is alive. This edge always is.
func (g *Gossip) Alive(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if id == g.self.ID {
		return true
	}
	p := g.peers[id]
	return p != nil && p.alive()
}

// LastSeen returns when the last status message of an edge arrived, or the zero time. An edge
// that is considered dead is still seen every [KeepaliveInterval] if its packets arrive.
func (g *Gossip) LastSeen(id string) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.peers[id]; p != nil {
		return p.seenAt
	}
	return time.Time{}
}

// members counts the edges that are alive, including this one. It takes no lock, because the
// queue calls it with its own lock held.
func (g *Gossip) members() int { return 1 + int(g.aliveOthers.Load()) }

// parsed parses an address that Options.validate has checked.
func parsed(address string) netip.AddrPort {
	ap, _ := netip.ParseAddrPort(address)
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

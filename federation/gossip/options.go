package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
	"github.com/grayfed/grayfed/federation/guard"
)

// Limits and intervals. The limits are far above what a federation reaches, and keep a broken
// peer from filling the memory.
const (
	maxEdges         = 1024     // edges known at once
	maxRecords       = 20_000   // deviations of one observer
	maxLoads         = 1024     // endpoints whose load one edge announces
	maxMessage       = 8 << 20  // bytes of one message: the longest set of deviations fits
	maxInbox         = 64 << 20 // bytes of messages not yet handled
	maxPacket        = 1280     // bytes of a broadcast: memberlist's packet of 1400 minus its overhead
	maxDigest        = 128      // bytes of a digest or a configuration hash
	inboxSize        = 4096     // messages received and not yet handled
	defaultMaxJump   = 1 << 32  // ticks: a century at one registration a second
	missedRefreshes  = 3        // after that, an edge's records expire
	forgetDeadAfter  = 24 * time.Hour
	defaultName      = "grayfed"
	defaultQueue     = 4096
	defaultStreams   = 128
	measureAttempts  = 5
	measureEvery     = 10 * time.Minute
	rejoinGrace      = 5 * time.Second // for live peers to join again after the memberlist was replaced
	syncRequestEvery = time.Second
	echoAfter        = 500 * time.Millisecond // status messages are not reordered by that much
)

// RefreshInterval is the default of [Timing].RefreshInterval.
const RefreshInterval = 2 * time.Second

// Timing sets how fast edges notice changes. A zero field means its default. With the
// defaults, all edges know of a killed edge within 1.5 s: one probe interval until it is
// probed, then a suspicion of SuspicionMult probe intervals, stretched up to SuspicionMaxMult
// times while no other edge confirms it. (memberlist: suspicion.go, state.go.)
type Timing struct {
	// ProbeInterval is how often this edge probes one peer. Defaults to 200 ms.
	ProbeInterval time.Duration
	// ProbeTimeout is how long a probe waits before peers are asked to probe too. It must be
	// less than ProbeInterval. Defaults to 100 ms. If a round trip takes over two thirds of
	// it, it grows to two round trips, and ProbeInterval grows in proportion.
	ProbeTimeout time.Duration
	// SuspicionMult and SuspicionMaxMult scale the time that a suspect has to answer. They
	// default to 3 and 2.
	SuspicionMult, SuspicionMaxMult int
	// GossipInterval is how often queued messages are sent. Defaults to 50 ms.
	GossipInterval time.Duration
	// PushPullInterval is how often the full state is exchanged with one peer, over TCP.
	// Defaults to 10 s.
	PushPullInterval time.Duration
	// StreamTimeout bounds one exchange over TCP. Defaults to 2 s.
	StreamTimeout time.Duration
	// RefreshInterval is how often an edge broadcasts its status. After three missed ones, its
	// records expire. Defaults to [RefreshInterval].
	RefreshInterval time.Duration
	// RejoinMin and RejoinMax bound the jittered pause between two attempts
	// to reach the known edges that are not alive. They default to 1 s and 5 s.
	RejoinMin, RejoinMax time.Duration
	// LeaveTimeout bounds the announcement of a shutdown. Defaults to 1 s.
	LeaveTimeout time.Duration
}

// RecordTTL returns how long a health record is valid after its arrival: three missed
// refreshes. The catalog needs the same value.
func (t Timing) RecordTTL() time.Duration {
	return missedRefreshes*t.withDefaults().RefreshInterval + t.withDefaults().RefreshInterval/2
}

// JoinWithin returns the longest time to join a live edge with a known address: the longest
// pause between two attempts plus the two exchanges of one attempt. It assumes that names
// resolve at once, and that all absent edges can be tried in parallel.
func (t Timing) JoinWithin() time.Duration {
	t = t.withDefaults()
	return t.RejoinMax + 2*t.StreamTimeout
}

func (t Timing) withDefaults() Timing {
	def := func(v *time.Duration, d time.Duration) { *v = cmp.Or(*v, d) }
	def(&t.ProbeInterval, 200*time.Millisecond)
	def(&t.ProbeTimeout, 100*time.Millisecond)
	def(&t.GossipInterval, 50*time.Millisecond)
	def(&t.PushPullInterval, 10*time.Second)
	def(&t.StreamTimeout, 2*time.Second)
	def(&t.RefreshInterval, RefreshInterval)
	def(&t.RejoinMin, time.Second)
	def(&t.RejoinMax, 5*time.Second)
	def(&t.LeaveTimeout, time.Second)
	t.SuspicionMult = cmp.Or(t.SuspicionMult, 3)
	t.SuspicionMaxMult = cmp.Or(t.SuspicionMaxMult, 2)
	return t
}

// Clock receives the Lamport times that peers announce. [federation.Clock] implements it.
type Clock interface {
	WitnessBounded(lamport, maxJump uint64) error
}

// Options configure a [Gossip]. The callbacks are optional. Run calls them one at a time, and
// gossip waits while they run.
type Options struct {
	// Federation is the federation's name; edges with another are rejected. Defaults to
	// "grayfed".
	Federation string
	// Self is this edge: id, locality, incarnation and addresses. The
	// incarnation must grow with each start.
	Self federation.Edge
	// Bind is the "ip:port" to listen on, over UDP and TCP; port 0 lets the system choose.
	// Advertise is the "ip:port" that peers connect to. It defaults to Bind.
	Bind, Advertise string
	// Keys encrypt gossip: 16, 24 or 32 bytes each. The first encrypts, all
	// decrypt. Without one, only loopback addresses are accepted.
	Keys [][]byte
	// Peers are "host:port" of edges to join; a name stands for every
	// address it resolves to. This edge's own is skipped.
	Peers  []string
	Timing Timing
	// MaxJump is how many ticks a peer's clock may be ahead of this edge's. A later time is
	// counted and ignored. Defaults to 2^32.
	MaxJump uint64
	// Clock is optional.
	Clock Clock
	// QueueLimit is how many messages may wait to be sent. Defaults to 4096.
	QueueLimit int
	// MaxStreams limits concurrent incoming TCP connections. Defaults to 128.
	MaxStreams int
	Log        *slog.Logger
	// OnPanic gets the panics of handling another edge's message, which is dropped.
	OnPanic guard.Handler
	// Registerer gets the metrics. Optional.
	Registerer prometheus.Registerer

	// OnHealth gets records of other observers: new, changed, withdrawn
	// (Status HealthUnknown) and, once every refresh interval, repeated.
	OnHealth func([]federation.HealthRecord)
	// OnEdge gets a peer whenever it changes. The status dead or left voids all its records.
	OnEdge func(federation.Edge)
	// OnHeartbeat gets heartbeats that another edge forwarded.
	OnHeartbeat func(federation.Key)
	// OnRelay gets heartbeats from an edge that cannot reach etcd.
	OnRelay func(federation.Key)
	// OnRejected gets heartbeats that another edge rejected.
	OnRejected func(federation.Key)
	// OnLoad gets how many requests another edge has in flight to an
	// endpoint; 0 when it has none or is gone.
	OnLoad func(edge string, endpoint federation.Key, inFlight int64)
	// OnRangeRequest and OnRangeReply get the messages of the consistency check from live peers.
	OnRangeRequest func(edge string, request consistency.Request)
	OnRangeReply   func(edge string, reply consistency.Reply)
	// OnRelease gets what another edge has passed to [Gossip.SendRelease].
	OnRelease func(edge string, data []byte)
	// OnPreview gets what another edge has passed to [Gossip.SendPreview].
	OnPreview func(edge string, data []byte)
	// OnTLS gets the connections to the gossip port that begin with a TLS handshake. Unlike the other
	// callbacks it is called concurrently, and may block: until it returns, the connection has the
	// deadline and the limit of those for gossip. If it returns true, it owns the connection.
	OnTLS func(net.Conn) bool

	// wrap lets tests cut the network.
	wrap func(memberlist.NodeAwareTransport) memberlist.NodeAwareTransport
}

func (o Options) withDefaults() Options {
	o.Federation = cmp.Or(o.Federation, defaultName)
	o.Advertise = cmp.Or(o.Advertise, o.Bind)
	o.MaxJump = cmp.Or(o.MaxJump, defaultMaxJump)
	o.QueueLimit = cmp.Or(o.QueueLimit, defaultQueue)
	o.MaxStreams = cmp.Or(o.MaxStreams, defaultStreams)
	o.Timing = o.Timing.withDefaults()
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return o
}

// validate checks the options after withDefaults. Package config checks the ranges of Timing.
func (o Options) validate() error {
	var errs []error
	reject := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if t := o.Timing; t.ProbeTimeout >= t.ProbeInterval {
		reject("gossip: probe timeout is %s, must be less than the probe interval of %s", t.ProbeTimeout, t.ProbeInterval)
	}
	if !federation.ValidName(o.Federation) {
		reject("gossip federation: %q is not a valid name", o.Federation)
	}
	if !federation.ValidName(o.Self.ID) {
		reject("gossip: edge id %s is not a valid name", federation.Quote(o.Self.ID))
	}
	if o.Self.Incarnation == 0 {
		reject("gossip: incarnation is 0, must be at least 1")
	}
	if meta := encodeMeta(o.Federation, &o.Self); len(meta) > memberlist.MetaMaxSize {
		reject("gossip: names and addresses of edge %s take %d bytes, allowed %d", o.Self.ID, len(meta), memberlist.MetaMaxSize)
	}
	exposed := false
	for _, a := range []struct{ name, text string }{{"bind", o.Bind}, {"advertise", o.Advertise}} {
		ap, err := netip.ParseAddrPort(a.text)
		if err != nil {
			reject("gossip %s: %q is not an IP address and port: %w", a.name, a.text, err)
			continue
		}
		exposed = exposed || !ap.Addr().Unmap().IsLoopback()
		if a.name == "advertise" && ap.Addr().IsUnspecified() {
			reject("gossip advertise: %s is a wildcard address; set an address that other edges can reach", a.text)
		}
	}
	if exposed && len(o.Keys) == 0 {
		reject("gossip: %w: bind %s, advertise %s", ErrKeyRequired, o.Bind, o.Advertise)
	}
	for i, key := range o.Keys {
		if err := memberlist.ValidateKey(key); err != nil {
			reject("gossip key %d: found %d bytes, allowed 16, 24 or 32", i+1, len(key))
		}
	}
	for _, peer := range o.Peers {
		errs = append(errs, validatePeer(peer))
	}
	if o.QueueLimit < 16 {
		reject("gossip: queue limit is %d, must be at least 16", o.QueueLimit)
	}
	if o.MaxStreams < 1 {
		reject("gossip: stream limit is %d, must be at least 1", o.MaxStreams)
	}
	return errors.Join(errs...)
}

func validatePeer(peer string) error {
	host, port, err := net.SplitHostPort(peer)
	if err != nil {
		return fmt.Errorf("gossip peer %q: %w", peer, err)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
		return fmt.Errorf("gossip peer %q: allowed host:port", peer)
	}
	return nil
}

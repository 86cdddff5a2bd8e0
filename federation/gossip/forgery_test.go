package gossip

import (
	"bytes"
	"compress/lzw"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// forgeries is how many packets somebody sends who wants to harm a federation.
const forgeries = 10_000

// recording is what edges sent, for replaying.
type recording struct {
	mu   sync.Mutex
	sent [][]byte // mu; at most 4096
}

func (r *recording) add(b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sent) < 4096 {
		r.sent = append(r.sent, bytes.Clone(b))
	}
}

// replay returns one of the messages, every second time with an error in it.
func (r *recording) replay(random *rand.Rand) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := bytes.Clone(r.sent[random.IntN(len(r.sent))])
	if random.IntN(2) == 0 {
		b[random.IntN(len(b))] ^= byte(1 + random.IntN(255))
	}
	return b
}

// recorder records the packets of an edge, and what it writes to the streams that it opens.
type recorder struct {
	memberlist.NodeAwareTransport
	packets, streams *recording
}

func (r *recorder) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	r.packets.add(b)
	return r.NodeAwareTransport.WriteToAddress(b, a)
}

func (r *recorder) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := r.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil {
		return nil, err
	}
	return &recordedConn{Conn: conn, streams: r.streams}, nil
}

type recordedConn struct {
	net.Conn
	streams *recording
}

func (c *recordedConn) Write(b []byte) (int, error) {
	c.streams.add(b)
	return c.Conn.Write(b)
}

// forger makes up packets in the name of edges.
type forger struct {
	*rand.Rand
	nodes []*node
	key   []byte // nil: cleartext
}

// number is any that an edge counts: near to what it is at, or far above.
func (f *forger) number() uint64 {
	return [...]uint64{
		f.Uint64N(100), f.Uint64N(1 << 20), uint64(time.Now().UnixNano()) - f.Uint64N(1000), f.Uint64(), math.MaxUint64,
	}[f.IntN(5)]
}

// packed is a struct as memberlist encodes it, by MessagePack.
func packed(fields ...any) []byte {
	b := []byte{0x80 | byte(len(fields)/2)}
	for _, field := range fields {
		switch v := field.(type) {
		case string:
			b = append(append(b, 0xda, 0, byte(len(v))), v...)
		case []byte:
			b = append(binary.BigEndian.AppendUint16(append(b, 0xda), uint16(len(v))), v...)
		case uint32:
			b = binary.BigEndian.AppendUint32(append(b, 0xce), v)
		}
	}
	return b
}

// packet is one that nobody in the federation sends.
func (f *forger) packet() []byte {
	n := f.nodes[f.IntN(len(f.nodes))].gossip
	name, o := n.name, n.own.origin
	other := f.nodes[f.IntN(len(f.nodes))].gossip.opts.Self.ID
	id := fmt.Sprintf("u%d", f.IntN(5))
	var b []byte
	switch f.IntN(8) {
	case 0, 1:
		forged := statusMessage{
			origin: o, seq: f.number(), version: f.number(), count: f.Uint64N(9), hash: f.Uint64(),
			leaving: f.IntN(2) == 0, State: State{
				Revision: f.Int64N(1 << 62), Clock: f.number(), DNSWeight: f.IntN(federation.MaxWeight), EntryState: federation.EntryState(f.IntN(6)),
			},
		}
		b = append([]byte{8}, encode(newMessage(kindStatus, name), &forged)...)
	case 2:
		forged := delta{origin: o, record: testRecord(id, 1+f.number()>>1, federation.HealthStatus(f.IntN(4)))}
		b = append([]byte{8}, encode(newMessage(kindDelta, name), &forged)...)
	case 3:
		forged := set{origin: o, version: f.number()>>1 + 2, records: []record{testRecord(id, 1, federation.Unhealthy)}}
		b = append([]byte{8}, encode(newMessage(kindSet, name), &forged)...)
	case 4:
		forged := loads{origin: o, seq: f.number(), entries: []load{{key: federation.Key{Service: "user-service", ID: id}, inFlight: f.Int64N(99)}}}
		b = append([]byte{8}, encode(newMessage(kindLoad, name), &forged)...)
	case 5: // suspect, or dead; by itself: left
		b = append([]byte{[]byte{3, 5}[f.IntN(2)]}, packed("Incarnation", uint32(f.number()), "Node", o.edge, "From", other)...)
	case 6: // alive, in another life or another zone
		self := n.opts.Self
		self.Incarnation, self.Zone = self.Incarnation+f.Uint64N(2), "elsewhere"
		b = f.alive(&self, netip.MustParseAddrPort(n.Address()))
	case 7: // alive, and never heard of
		b = f.alive(&federation.Edge{ID: fmt.Sprintf("fake%d", f.IntN(1e6)), Incarnation: 1}, netip.MustParseAddrPort(n.Address()))
	}
	return f.seal(f.compress(b), nil)
}

// stream is what an edge writes when two exchange their state, with lies about all edges.
func (f *forger) stream() []byte {
	b := append([]byte{6}, packed("Nodes", uint32(len(f.nodes)))...)
	for _, n := range f.nodes {
		self, addr := n.gossip.opts.Self, netip.MustParseAddrPort(n.gossip.Address())
		b = append(b, packed("Name", self.ID, "Addr", addr.Addr().AsSlice(), "Port", uint32(addr.Port()), "Meta", encodeMeta(defaultName, &self),
			"Incarnation", uint32(f.number()), "State", f.Uint32N(4), "Vsn", []byte{1, 5, 5, schema, schema, schema})...)
	}
	b = f.compress(b)
	if f.key == nil {
		return b
	}
	header := binary.BigEndian.AppendUint32([]byte{10}, uint32(1+12+len(b)+16))
	return append(header, f.seal(b, header)...)
}

// compress compresses some messages, and encodes them in the other way that MessagePack has
// for a struct: as an array.
func (f *forger) compress(b []byte) []byte {
	if f.IntN(2) == 0 {
		return b
	}
	return compress(b)
}

func compress(b []byte) []byte {
	var compressed bytes.Buffer
	w := lzw.NewWriter(&compressed, lzw.LSB, 8)
	_, _ = w.Write(b) // a buffer takes all
	_ = w.Close()
	return append(binary.BigEndian.AppendUint32([]byte{9, 0x92, 0, 0xdb}, uint32(compressed.Len())), compressed.Bytes()...)
}

// seal encrypts a message if there is a key.
func (f *forger) seal(b, data []byte) []byte {
	if f.key == nil {
		return b
	}
	block, _ := aes.NewCipher(f.key)
	gcm, _ := cipher.NewGCM(block)
	sealed := make([]byte, 13, 13+len(b)+16)
	sealed[0] = 1
	binary.BigEndian.PutUint64(sealed[1:], f.Uint64())
	return gcm.Seal(sealed, sealed[1:], b, data)
}

func (f *forger) alive(e *federation.Edge, addr netip.AddrPort) []byte {
	return append([]byte{4}, packed("Incarnation", f.Uint32N(math.MaxUint32), "Node", e.ID, "Addr", addr.Addr().AsSlice(), "Port", uint32(addr.Port()),
		"Meta", encodeMeta(defaultName, e), "Vsn", []byte{1, 5, 5, schema, schema, schema})...)
}

// push writes to the TCP port of an edge.
func push(t *testing.T, to *Gossip, stream []byte) {
	conn, err := net.Dial("tcp", to.Address())
	if err != nil {
		t.Fatal(err)
	}
	say(conn, stream)
}

// pull has an edge join another, which answers.
func pull(t *testing.T, to *Gossip, stream []byte) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if conn, err := listener.Accept(); err == nil {
			say(conn, stream)
		}
	})
	_ = to.join(listener.Addr().(*net.TCPAddr).AddrPort()) // it fails if the answer is refused
	_ = listener.Close()
	wg.Wait()
}

// say writes to a connection and waits until the other side is done with it.
func say(conn net.Conn, stream []byte) {
	_, _ = conn.Write(stream) // the other side may close it at any time
	_ = conn.(*net.TCPConn).CloseWrite()
	_, _ = io.Copy(io.Discard, conn)
	_ = conn.Close()
}

// An edge that somebody says goodbye for is alive again with its next status, and that
// comes at once, above the forged one. A number that leaves no room above is not
// taken.
func TestForgedGoodbyeIsOverruled(t *testing.T) {
	g := offline(t)
	reported := federation.EdgeAlive
	g.opts.OnEdge = func(e federation.Edge) { reported = e.Status }
	now := time.Now()
	take := func(o origin, seq uint64, leaving bool) federation.EdgeStatus {
		b := statusMessage{origin: o, seq: seq, leaving: leaving}
		g.handleMessage(encode(newMessage(kindStatus, g.name), &b), now)
		g.runEffects()
		if status := g.peers["e1"].edge.Status; reported != status {
			t.Errorf("it is %s, but OnEdge got %s", status, reported)
		}
		return reported
	}
	if s := take(testOrigin, math.MaxUint64, true); s != federation.EdgeAlive || g.Stats().Implausible.Load() != 1 {
		t.Errorf("a goodbye with the highest number is taken: %s", s)
	}
	if s := take(testOrigin, 1000, true); s != federation.EdgeLeft {
		t.Errorf("after a goodbye: %s", s)
	}
	if s := take(testOrigin, 999, false); s != federation.EdgeLeft {
		t.Errorf("an older status counts against a goodbye: %s", s)
	}
	if s := take(testOrigin, 1001, false); s != federation.EdgeAlive {
		t.Errorf("it speaks again: %s", s)
	}
	g.dirty = false
	take(g.own.origin, 1000, true)
	if next := g.nextStatus(); !g.dirty || next.seq != 1001 || next.leaving {
		t.Errorf("after a goodbye in its own name, the next status is %+v, due %v", next, g.dirty)
	}
}

// Whatever somebody sends in the name of edges, they soon put right: without keys,
// with one that leaked, and with old packets.
func TestForgeriesAreCorrected(t *testing.T) {
	for name, keys := range map[string][][]byte{"with the key": {testKey}, "without keys": nil} {
		t.Run(name, func(t *testing.T) {
			var packets, streams recording
			nodes := startCluster(t, 3, nil, func(o *Options) {
				o.Keys = keys
				o.Timing.PushPullInterval = time.Hour // until then memberlist remembers the numbers of the dead
				o.wrap = func(inner memberlist.NodeAwareTransport) memberlist.NodeAwareTransport {
					return &recorder{NodeAwareTransport: inner, packets: &packets, streams: &streams}
				}
			})
			known := make(map[string]string)
			for _, n := range nodes {
				known[n.gossip.opts.Self.ID] = n.gossip.Address()
			}
			for i, n := range nodes {
				n.gossip.SetJoinAddresses(known, true)
				n.gossip.SetState(State{Revision: int64(10 + i), DNSWeight: 1 + i})
				n.gossip.PublishHealth(unhealthy(subject, 1))
				n.gossip.PublishLoad(subject, int64(5+i))
			}
			// wrong returns what an edge does not have right of another.
			wrong := func() string {
				for _, n := range nodes {
					for i, other := range nodes {
						id := other.gossip.opts.Self.ID
						if n == other {
							continue
						}
						e := n.edge(id)
						if e.Status != federation.EdgeAlive || e.Revision != int64(10+i) || e.DNSWeight != 1+i || e.Zone != "zone-"+id {
							return fmt.Sprintf("%s has %+v", n.gossip.opts.Self.ID, e)
						}
						n.mu.Lock()
						for u := range 5 {
							key := federation.Key{Service: "user-service", ID: fmt.Sprintf("u%d", u)}
							r, inFlight := n.health[id+" "+key.String()], n.loads[id+" "+key.String()]
							want, wantLoad := federation.HealthUnknown, int64(0)
							if key == subject {
								want, wantLoad = federation.Unhealthy, int64(5+i)
							}
							if r.Status != want || want != federation.HealthUnknown && r.Percent != 0 || inFlight != wantLoad {
								n.mu.Unlock()
								return fmt.Sprintf("%s has of %s: %+v, load %d", n.gossip.opts.Self.ID, id, r, inFlight)
							}
						}
						n.mu.Unlock()
					}
					if edges := n.gossip.Edges(); len(edges) != len(nodes) {
						return fmt.Sprintf("%d edges", len(edges))
					}
				}
				return ""
			}
			eventually(t, "all know all", func() bool { return wrong() == "" })

			f := &forger{Rand: rand.New(rand.NewPCG(1, 2)), nodes: nodes}
			if keys != nil {
				f.key = keys[0]
			}
			conn, err := net.ListenPacket("udp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			received := nodes[0].gossip.Stats().Received.Load()
			for i := range forgeries {
				if i%500 == 0 {
					time.Sleep(50 * time.Millisecond) // paces the sender: a socket's buffer holds a few thousand packets
				}
				packet, to := f.packet(), nodes[f.IntN(len(nodes))].gossip
				if i%4 == 0 {
					packet = packets.replay(f.Rand)
				}
				if _, err := conn.WriteTo(packet, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to.Address()))); err != nil {
					t.Fatal(err)
				}
				switch i % 100 {
				case 0:
					push(t, to, f.stream())
				case 1:
					pull(t, to, f.stream())
				case 2:
					push(t, to, streams.replay(f.Rand))
				}
			}
			if now := nodes[0].gossip.Stats().Received.Load(); now < received+forgeries/100 {
				t.Errorf("only %d messages arrived", now-received)
			}
			eventually(t, "all is right again", func() bool { return wrong() == "" })
		})
	}
}

// A status and a record are kept with their unknown fields. Padded to megabytes, they would fill
// the memory, and their edge could not correct them because they do not fit into a packet.
func TestPaddedMessagesAreRejected(t *testing.T) {
	g, now := offline(t), time.Now()
	pad := func(b []byte) []byte { return appendBytes(b, 99, make([]byte, maxPacket)) }
	r := testRecord("u1", 1, federation.Unhealthy)
	r.raw = pad(r.raw)
	g.handleMessage(g.message(kindDelta, &delta{origin: testOrigin, record: r}), now)
	g.handleMessage(pad(g.message(kindStatus, &statusMessage{origin: testOrigin, seq: 1 << 40})), now)
	g.handleMessage(g.message(kindStatus, &statusMessage{origin: testOrigin, seq: 1}), now)
	if p := g.peers["e1"]; p.status.seq != 1 || p.deviations.count != 0 || g.stats.Malformed.Load() != 2 {
		t.Errorf("kept status %d and %d records, counted %d as malformed", p.status.seq, p.deviations.count, g.stats.Malformed.Load())
	}
}

package gossip

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// Outsiders who do not have the key write whatever they like to both sockets.
func TestOutsidersChangeNothing(t *testing.T) {
	for name, keys := range map[string][][]byte{"encrypted": {testKey}, "loopback without key": nil} {
		t.Run(name, func(t *testing.T) {
			nodes := startCluster(t, 2, nil, func(o *Options) { o.Keys = keys })
			nodes[1].gossip.PublishHealth(unhealthy(subject, 1))
			eventually(t, "record known", func() bool { return nodes[0].record("e1", subject).Seq == 1 })
			before := nodes[0].gossip.Stats().Rejected.Load()
			conn, err := net.Dial("udp", nodes[0].gossip.Address())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			random := rand.New(rand.NewPCG(1, 2))
			junk := func() []byte {
				b := make([]byte, 1+random.IntN(1200))
				for i := range b {
					b[i] = byte(random.Uint32())
				}
				b[0] = byte(random.IntN(16)) // memberlist's message types
				return b
			}
			for range 500 {
				if _, err := conn.Write(junk()); err != nil {
					t.Fatal(err)
				}
			}
			for range 20 {
				stream, err := net.Dial("tcp", nodes[0].gossip.Address())
				if err != nil {
					t.Fatal(err)
				}
				_, _ = stream.Write(junk()) // it may have been closed on us
				_ = stream.Close()
			}
			eventually(t, "counted", func() bool { return nodes[0].gossip.Stats().Rejected.Load() > before+100 })
			// It still takes part, and knows what it knew.
			nodes[1].gossip.SetState(State{Revision: 99})
			eventually(t, "still in touch", func() bool { return nodes[0].edge("e1").Revision == 99 && nodes[1].gossip.Alive("e0") })
			if r := nodes[0].record("e1", subject); r.Status != federation.Unhealthy {
				t.Errorf("record is %+v", r)
			}
			for _, e := range nodes[0].gossip.Edges() {
				if e.ID != "e0" && e.ID != "e1" {
					t.Errorf("an edge out of nothing: %+v", e)
				}
			}
		})
	}
}

// An edge of the federation sends what does not decode, what is of a later
// schema, and what claims to be said by others.
func TestBadMessagesOfAMember(t *testing.T) {
	nodes := startCluster(t, 3, nil, nil)
	nodes[2].gossip.PublishHealth(unhealthy(subject, 1))
	eventually(t, "record known", func() bool { return nodes[0].record("e2", subject).Seq == 1 })
	list := nodes[1].gossip.list.Load()
	var to *memberlist.Node
	for _, n := range list.Members() {
		if n.Name == "e0" {
			to = n
		}
	}
	send := func(message []byte) {
		if err := list.SendReliable(to, message); err != nil {
			t.Fatal(err)
		}
	}
	forged := delta{origin: origin{edge: "e2", incarnation: 1 << 40}, record: testRecord("u9", 1<<60, federation.Unhealthy)}
	outsider := delta{origin: origin{edge: "nobody", incarnation: 1}, record: testRecord("u9", 1, federation.Unhealthy)}
	self := delta{origin: nodes[0].gossip.own.origin, record: testRecord("u9", 1<<60, federation.Unhealthy)}
	name := nodes[0].gossip.name
	send([]byte{schema, byte(kindStatus), 1})
	send(append(newMessage(kindStatus, name), 0xff, 0xff))
	send([]byte{schema + 1, byte(kindStatus), 0, 0, 0, 0, 1, 1, 'x'})
	send(newMessage(kindStatus, name+1))
	send(newMessage(200, name))
	send(encode(newMessage(kindDelta, name), &forged))
	send(encode(newMessage(kindDelta, name), &outsider))
	send(encode(newMessage(kindDelta, name), &self))
	eventually(t, "all counted", func() bool {
		s := nodes[0].gossip.Stats()
		return s.Malformed.Load() == 2 && s.Unsupported.Load() == 2 && s.Foreign.Load() == 1 && s.Unknown.Load() >= 2 && s.Stale.Load() >= 1
	})
	other := federation.Key{Service: "user-service", ID: "u9"}
	for _, observer := range []string{"e0", "e1", "e2", "nobody"} {
		if r := nodes[0].record(observer, other); r.Seq != 0 {
			t.Errorf("taken: %+v", r)
		}
	}
	if r := nodes[0].record("e2", subject); r.Status != federation.Unhealthy {
		t.Errorf("record is %+v", r)
	}
}

// A message with fields of a later version is passed on with them.
func TestUnknownFieldsPassThrough(t *testing.T) {
	nodes := startCluster(t, 3, nil, nil)
	r := testRecord("u1", 1, federation.Unhealthy)
	r.raw = appendText(r.raw, 99, "of a later version")
	d := delta{origin: nodes[1].gossip.own.origin, record: r}
	list := nodes[1].gossip.list.Load()
	for _, n := range list.Members() {
		if n.Name == "e0" {
			if err := list.SendReliable(n, encode(newMessage(kindDelta, nodes[1].gossip.name), &d)); err != nil {
				t.Fatal(err)
			}
		}
	}
	g := nodes[2].gossip // was notified by e0 only
	eventually(t, "passed on whole", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		p := g.peers["e1"]
		return p != nil && string(p.deviations.held[r.key].raw) == string(r.raw)
	})
}

func TestStreamsAreBounded(t *testing.T) {
	n0 := startNode(t, "e0", func(o *Options) { o.MaxStreams, o.Timing.StreamTimeout = 4, 10*time.Second })
	for range 10 {
		conn, err := net.Dial("tcp", n0.gossip.Address())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }() // says nothing
	}
	eventually(t, "more than the limit are closed", func() bool { return n0.gossip.Stats().StreamsFull.Load() == 6 })
}

// Unpacking must not cost much more than what is received. Edges compress a message once and
// as a whole, and none of theirs shrinks to less than a thirtieth.
func TestBombsAreRejected(t *testing.T) {
	parts := func(part []byte) []byte { // a compound message
		return append(binary.BigEndian.AppendUint16([]byte{messageCompound, 1}, uint16(len(part))), part...)
	}
	ping := append([]byte{0}, packed("Node", "e1")...)
	same := set{origin: testOrigin, version: 1}
	for n := range maxRecords {
		r := record{
			key:     federation.Key{Service: strings.Repeat("s", 128), ID: strings.Repeat("i", 122) + fmt.Sprintf("%06d", n)},
			version: 1, seq: 1, status: federation.Unhealthy, reason: strings.Repeat("r", federation.MaxReason),
		}
		r.raw = encode(nil, &r)
		same.records = append(same.records, r)
	}
	largest := append([]byte{8}, encode(newMessage(kindSet, nameHash(defaultName)), &same)...)
	for _, c := range []struct {
		what           string
		message        []byte
		packet, stream bool // are admitted
	}{
		{"a message", compress(ping), true, true},
		{"the largest", compress(largest), false, true},
		{"compressed twice", compress(compress(ping)), false, false},
		{"a compressed part", parts(compress(ping)), false, true}, // streams have no parts
		{"a compressed part, compressed", compress(parts(compress(ping))), false, true},
		{"1 MB of nothing", compress(make([]byte, 1<<20)), false, false},
	} {
		s, now := screen{}, time.Now()
		if got := s.admits(c.message, now); got != c.packet {
			t.Errorf("%s: admitted as a packet: %t", c.what, got)
		}
		if got := s.admitsStream(bytes.NewReader(c.message), now); got != c.stream {
			t.Errorf("%s: admitted as a stream: %t", c.what, got)
		}
	}
}

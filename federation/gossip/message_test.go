package gossip

import (
	"bytes"
	"errors"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

var testOrigin = origin{edge: "e1", incarnation: 7}

func testRecord(id string, version uint64, status federation.HealthStatus) record {
	r := record{
		key: federation.Key{Service: "user-service", ID: id}, version: version, seq: version,
		status: status, percent: 25, reason: "probe: failures in a row",
	}
	r.raw = encode(nil, &r)
	return r
}

// samples are one good message of each kind.
func samples() map[string][]byte {
	name := nameHash(defaultName)
	b := statusMessage{
		origin: testOrigin, seq: 3, version: 9, count: 2, hash: 1 << 63,
		State: State{
			Revision: 42, Clock: 17, Digest: "abcd", Config: "c0ffee", ViewAge: 5 * time.Millisecond,
			DNSWeight: 35, EntryState: federation.EntryInService, ConsulStale: true,
		},
	}
	r := testRecord("u1", 5, federation.Unhealthy)
	s := set{origin: testOrigin, version: 9, age: time.Second, records: []record{r, testRecord("u2", 9, federation.Recovering)}}
	l := loads{origin: testOrigin, seq: 4, entries: []load{{key: subject, inFlight: 12}, {key: federation.Key{Service: "s", ID: "i"}}}}
	d := delta{origin: testOrigin, record: r}
	state := encode(newMessage(kindState, name), &fullState{sets: []set{s}, statuses: []statusMessage{b}})
	lagging := statusMessage{origin: testOrigin, seq: 3, State: State{Lag: time.Second, Documents: federation.Summary{Revision: 8, Digest: federation.Fingerprint{4}}}}
	leaving := b
	leaving.leaving, leaving.DNSWeight, leaving.EntryState = true, 0, federation.EntryLeaving
	return map[string][]byte{
		"status":    encode(newMessage(kindStatus, name), &b),
		"leaving":   encode(newMessage(kindStatus, name), &leaving),
		"delta":     encode(newMessage(kindDelta, name), &d),
		"set":       encode(newMessage(kindSet, name), &s),
		"state":     state,
		"load":      encode(newMessage(kindLoad, name), &l),
		"sync":      encode(newMessage(kindSyncRequest, name), &testOrigin),
		"heartbeat": encode(newMessage(kindHeartbeat, name), (*instanceKey)(&subject)),
		"relay":     encode(newMessage(kindRelay, name), (*instanceKey)(&subject)),

		"lagging":       encode(newMessage(kindStatus, name), &lagging),
		"range request": encode(newMessage(kindRangeRequest, name), &rangeRequest{origin: testOrigin, Request: testRequest}),
		"range reply":   encode(newMessage(kindRangeReply, name), newRangeReply(testOrigin, testReply)),
	}
}

func TestMessagesComeBackAsTheyWere(t *testing.T) {
	body := func(name string) []byte { return samples()[name][headerLength:] }
	b, err := decode[statusMessage](body("status"))
	if err != nil || b.Revision != 42 || b.Clock != 17 || b.Digest != "abcd" || b.Config != "c0ffee" ||
		b.ViewAge != 5*time.Millisecond || b.version != 9 || b.count != 2 || b.hash != 1<<63 || b.leaving || b.DNSWeight != 35 || b.EntryState != federation.EntryInService || !b.ConsulStale || b.origin != testOrigin || b.seq != 3 {
		t.Errorf("status %+v, %v", b, err)
	}
	if b, err := decode[statusMessage](body("leaving")); err != nil || !b.leaving || b.EntryState != federation.EntryLeaving {
		t.Errorf("leaving %+v, %v", b, err)
	}
	d, err := decode[delta](body("delta"))
	if want := testRecord("u1", 5, federation.Unhealthy); err != nil || !reflect.DeepEqual(d.record, want) {
		t.Errorf("delta %+v, %v", d, err)
	}
	s, err := decode[set](body("set"))
	if err != nil || s.version != 9 || s.age != time.Second || len(s.records) != 2 || s.records[1].status != federation.Recovering || s.records[1].percent != 25 {
		t.Errorf("set %+v, %v", s, err)
	}
	l, err := decode[loads](body("load"))
	if err != nil || l.seq != 4 || len(l.entries) != 2 || l.entries[0] != (load{key: subject, inFlight: 12}) {
		t.Errorf("loads %+v, %v", l, err)
	}
	if key, err := decode[instanceKey](body("heartbeat")); err != nil || federation.Key(key) != subject {
		t.Errorf("heartbeat %v, %v", key, err)
	}
	edge := testEdge()
	if got, name, err := decodeMeta(encodeMeta("grayfed", &edge)); err != nil || name != "grayfed" || got != edge {
		t.Errorf("meta %+v of %s, %v", got, name, err)
	}
}

// TestEntries: what is beyond its bounds is refused, and a role of a later
// version is no entry.
func TestEntries(t *testing.T) {
	address := netip.MustParseAddr("203.0.113.5").AsSlice()
	good := func() []byte {
		return appendBytes(appendNumber(appendNumber(nil, tagEntryPort, 443), tagEntryWeight, 50), tagEntryAddress, address)
	}
	if e, err := decodeEntry(appendNumber(good(), tagEntryRole, 1)); err != nil || e.Role != "primary" {
		t.Errorf("good: %+v, %v", e, err)
	}
	if e, err := decodeEntry(appendNumber(good(), tagEntryRole, 3)); err != nil || e != (federation.DNSEntry{}) {
		t.Errorf("of a later version: %+v, %v", e, err)
	}
	many := appendNumber(good(), tagEntryRole, 1)
	for range federation.MaxAddresses {
		many = appendBytes(many, tagEntryAddress, address)
	}
	for what, body := range map[string][]byte{
		"port":       appendNumber(good(), tagEntryPort, 1<<16),
		"weight":     appendNumber(good(), tagEntryWeight, federation.MaxWeight+1),
		"address":    appendBytes(good(), tagEntryAddress, []byte("12345")),
		"addresses":  many,
		"no address": appendNumber(appendNumber(appendNumber(nil, tagEntryPort, 443), tagEntryWeight, 50), tagEntryRole, 1),
		"no port":    appendBytes(appendNumber(appendNumber(nil, tagEntryWeight, 50), tagEntryRole, 1), tagEntryAddress, address),
	} {
		if e, err := decodeEntry(body); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %+v, %v", what, e, err)
		}
	}
}

func TestUnknownFieldsAreSkippedAndKept(t *testing.T) {
	r := testRecord("u1", 5, federation.Unhealthy)
	r.raw = appendText(r.raw, 99, "of a later version")
	d := delta{origin: testOrigin, record: r}
	body := appendText(encode(nil, &d), 98, "another")
	got, err := decode[delta](body)
	if err != nil || got.record.key != r.key || got.record.status != federation.Unhealthy {
		t.Fatalf("delta %+v, %v", got, err)
	}
	if !bytes.Equal(got.record.raw, r.raw) || got.record.sum() != r.sum() {
		t.Error("the unknown field of a record was lost")
	}
	b, err := decode[statusMessage](appendText(samples()["status"][headerLength:], 97, "later"))
	if err != nil || b.seq != 3 {
		t.Errorf("status %+v, %v", b, err)
	}
}

func TestUnknownStatusIsUnknown(t *testing.T) {
	r := testRecord("u1", 5, 200)
	if got, err := decode[record](r.raw); err != nil || got.status != federation.HealthUnknown {
		t.Errorf("record %+v, %v", got, err)
	}
}

func TestMalformedMessages(t *testing.T) {
	name := nameHash(defaultName)
	long := make([]byte, 200)
	for i := range long {
		long[i] = 'a'
	}
	origin := encode(nil, &testOrigin)
	for what, body := range map[string][]byte{
		"no origin":          appendNumber(nil, tagStatusSeq, 1),
		"no sequence":        origin,
		"empty edge":         appendNumber(appendNumber(nil, tagIncarnation, 1), tagStatusSeq, 1),
		"ill-formed edge":    appendNumber(encode(nil, testOriginNamed("../etc")), tagStatusSeq, 1),
		"long edge":          appendNumber(encode(nil, testOriginNamed(string(long))), tagStatusSeq, 1),
		"number of 11 bytes": appendBytes(origin, tagStatusSeq, bytes.Repeat([]byte{0xff}, 11)),
		"trailing in number": appendBytes(origin, tagStatusSeq, []byte{1, 1}),
		"negative revision":  appendNumber(appendNumber(origin, tagStatusSeq, 1), tagStatusRevision, 1<<63),
		"endless view age":   appendNumber(appendNumber(origin, tagStatusSeq, 1), tagStatusViewAge, 1<<62),
		"control in digest":  appendText(appendNumber(origin, tagStatusSeq, 1), tagStatusDigest, "a\nb"),
		"long digest":        appendText(appendNumber(origin, tagStatusSeq, 1), tagStatusDigest, string(long)),
		"length beyond end":  append(append([]byte(nil), origin...), 9, 0xff, 0xff, 0x03),
		"tag cut":            append(append([]byte(nil), origin...), 0xff),
	} {
		if b, err := decode[statusMessage](body); !errors.Is(err, errMalformed) {
			t.Errorf("%s: status %+v, %v", what, b, err)
		}
	}
	for what, r := range map[string]record{
		"no key":                          {version: 1},
		"no version":                      {key: subject},
		"bad percent":                     {key: subject, version: 1, percent: 101},
		"spaces in key":                   {key: federation.Key{Service: "a b", ID: "c"}, version: 1},
		"a terminal's control characters": {key: subject, version: 1, reason: "\x1b[2J"},
		"a long reason":                   {key: subject, version: 1, reason: string(long[:federation.MaxReason+1])},
	} {
		r.raw = encode(nil, &r)
		if got, err := decode[record](r.raw); !errors.Is(err, errMalformed) {
			t.Errorf("%s: record %+v, %v", what, got, err)
		}
	}
	above := set{origin: testOrigin, version: 1, records: []record{testRecord("u1", 2, federation.Unhealthy)}}
	if _, err := decode[set](encode(nil, &above)); !errors.Is(err, errMalformed) {
		t.Errorf("record above its set: %v", err)
	}
	for what, c := range map[string]struct {
		message []byte
		want    error
	}{
		"short":            {[]byte{schema, 1}, errMalformed},
		"later schema":     {append([]byte{2, 2}, make([]byte, 8)...), errSchema},
		"other federation": {newMessage(kindStatus, name+1), errForeign},
	} {
		if _, _, err := readHeader(c.message, name); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func testOriginNamed(edge string) *origin { return &origin{edge: edge, incarnation: 1} }

// offline is a gossip that knows one edge and has not been run.
func offline(t testing.TB) *Gossip {
	g, err := New(Options{Self: federation.Edge{ID: "e0", Incarnation: 1}, Bind: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	g.membership.update(nil, "e1", func(c *memberChange) {
		c.alive, c.edge = true, federation.Edge{ID: "e1", Incarnation: testOrigin.incarnation}
	})
	g.applyMembership(time.Now())
	g.effects = effects{}
	return g
}

// TestPanicOverOnePeer: the changes of the others are not lost.
func TestPanicOverOnePeer(t *testing.T) {
	g, recovered := offline(t), 0
	g.opts.OnPanic = func(*guard.Panic) { recovered++ }
	g.log = nil // panics
	for _, id := range []string{"e2", "e3", "e4"} {
		g.membership.update(nil, id, func(c *memberChange) { c.alive, c.edge = true, federation.Edge{ID: id, Incarnation: 1} })
	}
	g.applyMembership(time.Now())
	if recovered != 3 || g.members() != 5 {
		t.Errorf("%d panics, %d members", recovered, g.members())
	}
}

// FuzzMessage: whatever comes, nothing panics, and what is counted as dropped
// has changed nothing.
func FuzzMessage(f *testing.F) {
	for _, message := range samples() {
		f.Add(message)
		f.Add(message[:len(message)-1])
		f.Add(append(append([]byte(nil), message...), 0xff))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		g := offline(t)
		now := time.Now()
		g.handleMessage(samples()["delta"], now)
		g.handleMessage(samples()["status"], now)
		before, held := g.Edges(), g.peers["e1"].deviations.asSet(now)
		dropped := func() uint64 {
			s := g.Stats()
			return s.Malformed.Load() + s.Foreign.Load() + s.Unsupported.Load() + s.Implausible.Load()
		}
		was := dropped()
		g.effects = effects{}
		g.handleMessage(message, now)
		if dropped() == was {
			return
		}
		if after := g.Edges(); !reflect.DeepEqual(before, after) {
			t.Errorf("dropped, and changed %+v to %+v", before, after)
		}
		if after := g.peers["e1"].deviations.asSet(now); !reflect.DeepEqual(held, after) {
			t.Errorf("dropped, and changed %+v to %+v", held, after)
		}
		if !reflect.DeepEqual(g.effects, effects{}) {
			t.Errorf("dropped, and reported %+v", g.effects)
		}
	})
}

// FuzzMeta: the metadata of any node decodes to a valid edge or to an error.
func FuzzMeta(f *testing.F) {
	f.Add(encodeMeta("grayfed", &federation.Edge{ID: "e1", Incarnation: 7, Data: "10.0.0.1:1"}))
	f.Fuzz(func(t *testing.T, data []byte) {
		edge, _, err := decodeMeta(data)
		if err == nil && (!federation.ValidName(edge.ID) || edge.Incarnation == 0) {
			t.Errorf("decoded %+v", edge)
		}
	})
}

func testEdge() federation.Edge {
	return federation.Edge{
		ID: "e1", Incarnation: 7, Data: "10.0.0.1:8081", Admin: "https://10.0.0.1:9081", Peer: "10.0.0.1:7443",
		Locality: federation.Locality{Cluster: "c", Zone: "az1", Region: "east"},
		DNSEntry: federation.DNSEntry{Role: "standby", Port: 443, Weight: 50, TLS: true, Addresses: federation.AddressesOf(
			[]netip.Addr{netip.MustParseAddr("203.0.113.5"), netip.MustParseAddr("2001:db8::5")})},
	}
}

// A set has up to maxRecords records, and is encoded with the lock held.
func TestSetAllocations(t *testing.T) {
	const records, growth = 1000, 100
	s := set{origin: testOrigin, version: 1}
	for range records {
		s.records = append(s.records, testRecord("u1", 1, federation.Unhealthy))
	}
	var body []byte
	if n := testing.AllocsPerRun(3, func() { body = encode(nil, &s) }); n > growth {
		t.Errorf("%v allocations to encode %d records", n, records)
	}
	// Each record keeps its bytes, service, id and reason.
	if n := testing.AllocsPerRun(3, func() { s, _ = decode[set](body) }); n > 4*records+growth || len(s.records) != records {
		t.Errorf("%v allocations to decode %d records", n, len(s.records))
	}
}

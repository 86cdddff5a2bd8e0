package quota

import (
	"encoding/binary"
	"flag"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var figures = flag.Bool("quotabench", false, "measure with a million keys") //nolint:gochecknoglobals // a flag

func keyOf(address netip.Addr) *Key { return &Key{appendNetwork(nil, address, 4, 8), address} }

func client(address string) *Key { return keyOf(netip.MustParseAddr(address)) }

// inNetwork returns the key of the n-th /64 of 2001:db8::/32, each in another /48 than the last.
func inNetwork(n int) *Key {
	return keyOf(netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, byte(n >> 8), byte(n), byte(n >> 24), byte(n >> 16)}))
}

// drain takes tokens until the limit refuses, and returns how many it got.
func drain(l *Limit, key *Key) (n int) {
	for l.Take(key, 1).Allowed {
		n++
	}
	return n
}

func TestBurstThenRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewStore(Options{}).Limit("", "a", Rate{60, time.Minute, 3}, false)
		for i, step := range []struct {
			after time.Duration
			cost  int64
			want  Decision
		}{
			{0, 1, Decision{Allowed: true, Remaining: 2, Reset: time.Second}},
			{0, 3, Decision{Remaining: 2, Reset: time.Second}},
			{0, 2, Decision{Allowed: true, Reset: 3 * time.Second}},
			{time.Second - 1, 1, Decision{Reset: 1}},
			{1, 1, Decision{Allowed: true, Reset: 3 * time.Second}},
			{365 * 24 * time.Hour, 1, Decision{Allowed: true, Remaining: 2, Reset: time.Second}},
		} {
			time.Sleep(step.after)
			if got := l.Take(new(Key), step.cost); got != step.want {
				t.Errorf("step %d: got %+v, want %+v", i, got, step.want)
			}
		}
	})
}

func TestRateDoesNotDrift(t *testing.T) {
	for _, rpm := range []int{1, 7, 59, 4999} {
		synctest.Test(t, func(t *testing.T) {
			l := NewStore(Options{}).Limit("", "a", Rate{rpm, time.Minute, 200}, false)
			passed := drain(l, new(Key)) - 200
			for range 3601 {
				time.Sleep(time.Second)
				passed += drain(l, new(Key))
			}
			if want := rpm * 3601 / 60; passed != want {
				t.Errorf("%d rpm: %d passed, want %d", rpm, passed, want)
			}
		})
	}
}

func TestExtremesDoNotOverflow(t *testing.T) {
	const burst = 10_000_000
	for _, rpm := range []int{1, 100_000_000} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore(Options{})
			s.SetEdges(1000)
			l := s.Limit("", "a", Rate{rpm, time.Minute, burst}, true)
			if !l.Take(new(Key), burst).Allowed || l.Take(new(Key), 1).Allowed {
				t.Errorf("%d rpm: the burst does not pass exactly once", rpm)
			}
			l.Charge(new(Key), 1<<53)
			if d := l.Take(new(Key), burst); d.Allowed || d.Reset != l.window+maxDebt {
				t.Errorf("%d rpm: after a huge cost: %+v", rpm, d)
			}
		})
	}
}

func TestConcurrentRequestsShareOneBucket(t *testing.T) {
	l := NewStore(Options{}).Limit("", "a", Rate{1, time.Hour, 1000}, false)
	var passed atomic.Int64
	var running sync.WaitGroup
	for range 64 {
		running.Go(func() { passed.Add(int64(drain(l, client("192.0.2.1")))) })
	}
	if running.Wait(); passed.Load() != 1000 {
		t.Errorf("%d passed of a burst of 1000", passed.Load())
	}
}

func TestEdgeHoldsItsShareWithoutRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(Options{})
		s.SetEdges(3)
		global, local := s.Limit("", "a", Rate{30, time.Second, 90}, true), s.Limit("", "a", Rate{30, time.Second, 90}, false)
		small := s.Limit("", "b", Rate{1, time.Second, 1}, true)
		expect := func(l *Limit, want int) {
			t.Helper()
			if got := drain(l, new(Key)); got != want {
				t.Errorf("%d passed, want %d", got, want)
			}
		}
		expect(global, 30)
		expect(local, 90)
		expect(small, 1)
		time.Sleep(time.Second)
		expect(global, 10)
		expect(small, 0)
		s.SetEdges(2)
		time.Sleep(2 * time.Second)
		expect(global, 30)
		expect(small, 1)
	})
}

func TestFloodOfKeysPushesNobodyOut(t *testing.T) {
	const maxKeys = 4000
	random := rand.New(rand.NewPCG(1, 2))
	for name, flood := range map[string]struct {
		key       func(n int) *Key
		workspace string // of the newcomers
	}{
		"an IPv6 /32": {inNetwork, "a"},
		"an IPv4 /13": {func(n int) *Key {
			return keyOf(netip.AddrFrom4([4]byte{10, byte(n & 7), byte(n >> 3), byte(n >> 11)}))
		}, "a"},
		"header values": {func(n int) *Key { return &Key{binary.AppendUvarint([]byte{tagValue}, uint64(n)), netip.IPv6Loopback()} }, "a"},
		"the whole internet, in another workspace": {func(int) *Key {
			return keyOf(netip.AddrFrom4([4]byte{byte(random.IntN(128)), byte(random.Int()), byte(random.Int()), 1}))
		}, "b"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore(Options{MaxKeys: maxKeys})
			// With fixed hashes, two workspaces never happen to have the same counter.
			l, other := s.Limit("a", "x", Rate{1, time.Hour, 5}, false), s.Limit(flood.workspace, "x", Rate{1, time.Hour, 5}, false)
			l.owner, other.owner = 'a', uint64(flood.workspace[0])
			limited, modest := client("192.0.2.1"), client("192.0.2.2")
			drain(l, limited)
			l.Take(modest, 1)
			for n := range 25 * maxKeys {
				l.Take(flood.key(n), 1)
			}
			if keys := s.keys.Load(); keys > maxKeys {
				t.Errorf("%s: %d keys", name, keys)
			}
			if a, b := drain(l, limited), drain(l, modest); a != 0 || b != 4 {
				t.Errorf("%s: keys that had 0 and 4 tokens have %d and %d", name, a, b)
			}
			served := 0
			for n := range byte(10) {
				served += drain(other, keyOf(netip.AddrFrom4([4]byte{198, 51, 100, n})))
			}
			if served != 50 {
				t.Errorf("%s: ten newcomers got %d tokens, want 50", name, served)
			}
		})
	}
}

func TestKeysWithoutRoomAreServedAndLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(Options{MaxKeys: 1000})
		l, passed := s.Limit("", "a", Rate{1, time.Hour, 5}, false), 0
		for n := range 60_000 {
			if l.Take(keyOf(netip.AddrFrom4([4]byte{10, 1, byte(n >> 8), byte(n)})), 1).Allowed {
				passed++
			}
		}
		if passed > 2000 {
			t.Errorf("%d of a flood passed", passed)
		}
		time.Sleep(6 * time.Hour)
		for n := range 2 * shards {
			time.Sleep(sweepEvery)
			l.Take(inNetwork(n), 1)
		}
		if keys := s.keys.Load(); keys != 2*shards {
			t.Errorf("%d keys, want only the %d whose buckets are not full", keys, 2*shards)
		}
	})
}

func TestEntriesAreLikeAMap(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	var table entries
	model := make(map[uint64]owner)
	for range 300 {
		for range random.IntN(200) {
			hash, o := random.Uint64()|1, owner{network: uint16(random.Int())}
			table.add(entry{hash, time.Duration(hash)}, o)
			model[hash] = o
		}
		part, dropped := random.Float64()*1.2, []uint64(nil)
		table.drop(func(e entry, o owner) bool {
			if model[e.hash] != o {
				t.Fatalf("seed %d: an entry has another owner", seed)
			}
			if random.Float64() >= part {
				return false
			}
			delete(model, e.hash)
			dropped = append(dropped, e.hash)
			return true
		})
		for hash := range model {
			if e := table.find(hash); e == nil || e.fullAt != time.Duration(hash) {
				t.Fatalf("seed %d: an entry is lost", seed)
			}
		}
		if table.used != len(model) || slices.ContainsFunc(dropped, func(hash uint64) bool { return table.find(hash) != nil }) {
			t.Fatalf("seed %d: an entry was not dropped", seed)
		}
	}
}

// TestQuotaFigures measures the memory of keys. The long form also floods the table while keys expire.
func TestQuotaFigures(t *testing.T) {
	keys, maxKeys := 50_000, DefaultMaxKeys/20
	if *figures {
		keys, maxKeys = 1_000_000, DefaultMaxKeys
	}
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / 1e6
	}
	synctest.Test(t, func(t *testing.T) {
		before, s := heap(), NewStore(Options{MaxKeys: maxKeys})
		l := s.Limit("", "a", Rate{1, time.Minute, 1}, false)
		report := func(when string) {
			used, goal := heap()-before, float64(keys)/1e4
			if t.Logf("%s: %d keys in %.1f MB (goal: %.0f MB)", when, s.keys.Load(), used, goal); used > goal {
				t.Fail()
			}
		}
		for n := range keys {
			if !l.Take(inNetwork(n), 1).Allowed {
				t.Fatalf("key %d is refused", n)
			}
		}
		if report("one network"); !*figures {
			return
		}
		for n := range 3 * keys {
			if n%1000 == 0 {
				time.Sleep(90 * time.Second / time.Duration(3*keys/1000))
			}
			l.Take(keyOf(netip.AddrFrom4([4]byte{byte(n), byte(n >> 8), byte(n >> 16), 0})), 1)
		}
		report("after three times as many from everywhere")
	})
}

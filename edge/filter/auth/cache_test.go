package auth

import (
	"fmt"
	"hash/maphash"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"
)

func TestCacheExpires(t *testing.T) {
	c, now := NewCache[int](1<<20), time.Now()
	c.Put("a", 1, 0, now.Add(time.Hour))
	c.Put("a", 2, 0, now.Add(time.Second))
	if value, ok := c.Get("a", now); !ok || value != 2 {
		t.Errorf("got %d, %v", value, ok)
	}
	if _, ok := c.Get("a", now.Add(time.Second)); ok {
		t.Error("found an expired entry")
	}
	if _, ok := c.Get("", now); ok {
		t.Error("found the empty key")
	}
	c.Put("a", 3, 1<<20, now.Add(time.Hour))
	if _, ok := c.Get("a", now); ok {
		t.Error("found a value that is too large, or the one that it replaced")
	}
}

func TestCacheHasNoHitByCollision(t *testing.T) {
	c, now := NewCache[int](1<<10), time.Now()
	c.Put("valid", 1, 0, now.Add(time.Hour))
	entries := c.shards[0].entries
	entries[maphash.Comparable(c.seed, "forged")] = entries[maphash.Comparable(c.seed, "valid")]
	if _, ok := c.Get("forged", now); ok {
		t.Error("found another key's value")
	}
}

func TestCacheIsBoundedAndKeepsWhatLastsLonger(t *testing.T) {
	const limit, lasting = 4 << 20, 500
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before, now := heap(), time.Now()
	c := NewCache[[]byte](limit)
	for i := range lasting {
		c.Put(strconv.Itoa(i), nil, 0, now.Add(time.Hour))
	}
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := range 10000 {
				key := fmt.Sprintf("%d %300d", w, i)
				c.Put(key, make([]byte, 500), 500, now.Add(time.Minute))
				c.Get(key, now)
			}
		})
	}
	writers.Wait()
	if used := heap() - before; used > limit || used < limit/2 {
		t.Errorf("the cache holds %d bytes, and its limit is %d", used, limit)
	}
	kept := 0
	for i := range lasting {
		if _, ok := c.Get(strconv.Itoa(i), now); ok {
			kept++
		}
	}
	if kept < lasting*3/4 {
		t.Errorf("kept %d of %d", kept, lasting)
	}
}

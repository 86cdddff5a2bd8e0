package quota

import (
	"math/bits"
	"slices"
	"time"
)

// entry is a bucket that is not full. A bucket without an entry is full.
type entry struct {
	hash   uint64        // 0 in a free place
	fullAt time.Duration // since the store's start
}

// owner names the counters of Store.byNetwork and Store.byWorkspace that include an entry.
type owner struct {
	network   uint16
	workspace uint8
}

// entries is a hash table with linear probing. A Go map took twice the memory, grew further when
// keys came and went, and never shrank. Neither slice has pointers for the garbage collector to follow.
type entries struct {
	places []entry
	owners []owner // with the indexes of places
	used   int
}

// index returns the place of a hash, or the free place where it belongs. The table must have places.
func (t *entries) index(hash uint64) int {
	start, _ := bits.Mul64(hash, uint64(len(t.places)))
	i := int(start)
	for t.places[i].hash != hash && t.places[i].hash != 0 {
		if i++; i == len(t.places) {
			i = 0
		}
	}
	return i
}

// find returns the entry of a hash, or nil. It is valid until the next add or drop.
func (t *entries) find(hash uint64) *entry {
	if t.used > 0 {
		if e := &t.places[t.index(hash)]; e.hash == hash {
			return e
		}
	}
	return nil
}

// add adds an entry whose hash is new.
func (t *entries) add(e entry, o owner) *entry {
	if 5*t.used >= 4*len(t.places) {
		t.resize()
	}
	t.used++
	return t.put(e, o)
}

func (t *entries) put(e entry, o owner) *entry {
	i := t.index(e.hash)
	t.places[i], t.owners[i] = e, o
	return &t.places[i]
}

// resize leaves two fifths of the places free.
func (t *entries) resize() {
	old, size := *t, 8+t.used*5/3
	t.places, t.owners = make([]entry, size), make([]owner, size)
	for i, e := range old.places {
		if e.hash != 0 {
			t.put(e, old.owners[i])
		}
	}
}

// drop removes the entries for which gone returns true.
func (t *entries) drop(gone func(entry, owner) bool) {
	// No search passes a free place. From there on, each entry that stays can move up into the gaps before it.
	i, gaps := slices.Index(t.places, entry{}), false
	for range t.places {
		if i++; i == len(t.places) {
			i = 0
		}
		switch e := t.places[i]; {
		case e.hash == 0:
			gaps = false
		case gone(e, t.owners[i]):
			t.places[i], gaps = entry{}, true
			t.used--
		case gaps:
			t.places[i] = entry{}
			t.put(e, t.owners[i])
		}
	}
	if len(t.places) > 64+8*t.used {
		t.resize()
	}
}

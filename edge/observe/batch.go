package observe

import (
	"slices"

	"github.com/grayfed/grayfed/edge/exchange"
)

// batch holds queued records and the memory of their strings, which is reused.
type batch struct {
	records []Record
	text    []byte // the block that strings are copied into
	size    int    // bytes of strings, in this block and earlier ones
}

const (
	// minBlock is the size of the first block of strings, in bytes.
	minBlock = 16 << 10
	// keepLines is the largest batch whose memory is reused, in lines of average size. The
	// memory of a burst is released.
	keepLines = 4 * wakeAt
)

// textSize returns how many bytes the record's strings have. Inlined, its frame would add
// to that of add, and double the stack that an idle connection keeps.
//
//go:noinline
func (r *Record) textSize() int {
	n := 0
	for _, s := range r.texts() {
		n += len(*s)
	}
	return n
}

// add appends a copy of r, whose strings have size bytes.
func (b *batch) add(r *Record, size int) {
	if len(b.text)+size > cap(b.text) {
		// The strings of earlier records keep the block they are in.
		b.text = make([]byte, 0, max(2*cap(b.text), size, minBlock))
	}
	b.size += size
	n := len(b.records)
	b.records = slices.Grow(b.records, 1)[:n+1] // append would copy the record to the stack first
	kept := &b.records[n]
	*kept = *r
	for _, s := range kept.texts() {
		if *s == "" {
			continue
		}
		begin := len(b.text)
		b.text = append(b.text, *s...)
		*s = exchange.View(b.text[begin:])
	}
}

// reset forgets the records, whose strings are invalid from then on.
func (b *batch) reset() {
	if len(b.records) > keepLines || b.size > keepLines*textPerLine {
		*b = batch{}
		return
	}
	b.records, b.text, b.size = b.records[:0], b.text[:0], 0
}

package dnsserver

import (
	"cmp"
	"math/bits"
	"slices"

	wire "github.com/miekg/dns"
)

// zone holds all current answers. It is immutable.
type zone struct {
	names   map[string]*node // by name on the wire, in lower case
	entries int              // number of edges
}

// node is a name.
type node struct {
	// soa is the SOA record of the enclosing zone, for negative answers.
	soa *packed
	// dynamic is set if the name's records come from the entries.
	dynamic bool
	sets    [sets]*choices // nil: the name has no such records
}

// kind is a query type that the server distinguishes.
type kind uint8

const (
	kindA kind = iota
	kindAAAA
	kindSRV
	kindNS
	kindSOA
	kindAny
	kindOther
	kinds

	// sets is the number of kinds that are record types.
	sets = kindAny
)

var kindTypes = [kindOther]uint16{
	kindA: wire.TypeA, kindAAAA: wire.TypeAAAA, kindSRV: wire.TypeSRV, kindNS: wire.TypeNS, kindSOA: wire.TypeSOA, kindAny: wire.TypeANY,
}

func kindOf(qtype uint16) kind {
	if k := slices.Index(kindTypes[:], qtype); k >= 0 {
		return kind(k)
	}
	return kindOther
}

// isMetaType reports whether a type names an operation, such as a transfer (RFC 6895, 3.1).
func isMetaType(qtype uint16) bool {
	return qtype == wire.TypeOPT || 128 <= qtype && qtype < wire.TypeANY
}

func (z *zone) answer(q *query, random func() uint64) answer {
	switch {
	case q.version != 0:
		return answer{code: codeBadVersion}
	case q.class != wire.ClassINET || isMetaType(q.qtype):
		return answer{code: codeRefused}
	}
	n, ok := z.names[string(q.key())]
	if !ok {
		return z.absent(q.key())
	}
	if set := n.find(kindOf(q.qtype)); set != nil {
		return answer{codeNoError, set.pick(random)}
	}
	if n.dynamic && z.entries == 0 {
		return answer{code: codeServerFailure}
	}
	return answer{codeNoData, n.soa}
}

// find returns the records of a kind. For ANY it returns the first set (RFC 8482, 4.1).
func (n *node) find(k kind) *choices {
	if k < sets {
		return n.sets[k]
	}
	if k == kindAny {
		return cmp.Or(n.sets[:]...)
	}
	return nil
}

// absent answers for an unknown name, using its closest ancestor.
func (z *zone) absent(name []byte) answer {
	for len(name) > 1 {
		name = name[1+int(name[0]):]
		n, ok := z.names[string(name)]
		if !ok {
			continue
		}
		if n.dynamic && z.entries == 0 { // it may be the name of an edge
			return answer{code: codeServerFailure}
		}
		return answer{codeNameError, n.soa}
	}
	return answer{code: codeRefused}
}

// choices are the alternative answers to one question.
type choices struct {
	upTo []uint64 // cumulative weights of the options
	// Each option holds the rotations of one answer, which are equally likely.
	options [][]packed
}

// pick costs one random number and a binary search.
func (c *choices) pick(random func() uint64) *packed {
	if len(c.options) == 1 && len(c.options[0]) == 1 {
		return &c.options[0][0]
	}
	ticket, rest := bits.Mul64(random(), c.upTo[len(c.upTo)-1])
	i, _ := slices.BinarySearch(c.upTo, ticket+1)
	turn, _ := bits.Mul64(rest, uint64(len(c.options[i])))
	return &c.options[i][turn]
}

// packed holds records in wire format. Their pointers lead only backwards, so the end can be cut
// off.
type packed struct {
	bytes  []byte
	counts [3]int // records in the answer, authority and additional section
	cuts   []cut  // in ascending order
}

// cut is a boundary between two records.
type cut struct {
	at      int // bytes before it
	records int // records before it
}

// fit returns the longest prefix that fits into room bytes, and its record counts by section.
func (p *packed) fit(room int) ([]byte, [3]int) {
	if len(p.bytes) <= room {
		return p.bytes, p.counts
	}
	var last cut
	for _, c := range p.cuts {
		if c.at > room {
			break
		}
		last = c
	}
	var counts [3]int
	left := last.records
	for i, n := range p.counts {
		counts[i] = min(left, n)
		left -= counts[i]
	}
	return p.bytes[:last.at], counts
}

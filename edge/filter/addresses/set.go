package addresses

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sort"
	"strings"
)

// set is an immutable set of networks. The families are apart, so ::/0 has no IPv4 address.
type set struct{ ipv4, ipv6 []span }

// span is a range of addresses. The spans of a set are sorted and do not overlap.
type span struct{ first, last number }

// number is an address in its IPv6 form. Unlike netip.Addr, it has no pointer for the garbage collector to follow.
type number struct{ high, low uint64 }

func numberOf(address netip.Addr) number {
	b := address.As16()
	return number{binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])}
}

func (n number) compare(m number) int {
	if n.high != m.high {
		return cmp.Compare(n.high, m.high)
	}
	return cmp.Compare(n.low, m.low)
}

func newSet(networks []netip.Prefix) *set {
	s := new(set)
	for _, network := range networks {
		if !network.IsValid() {
			continue
		}
		address, hostBits := network.Masked().Addr(), network.Addr().BitLen()-network.Bits()
		first := numberOf(address)
		last := number{first.high | math.MaxUint64>>(128-hostBits), first.low | math.MaxUint64>>max(64-hostBits, 0)}
		if address.Is4() || address.Is4In6() {
			s.ipv4 = append(s.ipv4, span{first, last})
		} else {
			s.ipv6 = append(s.ipv6, span{first, last})
		}
	}
	s.ipv4, s.ipv6 = merge(s.ipv4), merge(s.ipv6)
	return s
}

func merge(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return a.first.compare(b.first) })
	merged := spans[:0]
	for _, s := range spans {
		if n := len(merged) - 1; n < 0 || s.first.compare(merged[n].last) > 0 {
			merged = append(merged, s)
		} else if s.last.compare(merged[n].last) > 0 {
			merged[n].last = s.last
		}
	}
	return merged
}

// contains reports whether the set has an address, which must not be IPv4-mapped.
func (s *set) contains(address netip.Addr) bool {
	spans, n := s.ipv6, numberOf(address)
	if address.Is4() {
		spans = s.ipv4
	}
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last.compare(n) >= 0 })
	return i < len(spans) && spans[i].first.compare(n) <= 0
}

// parseSet reads a network or address from each line. "#" and ";" begin comments. Errors do not
// quote the text, because it may be a secret.
func parseSet(text string) (*set, error) {
	if text == "" { // a program that truncates a file before it writes must not empty the list
		return nil, errors.New("nothing")
	}
	var networks []netip.Prefix
	count := 0
	for line := range strings.Lines(text) {
		count++
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		network, err := parseNetwork(line)
		if err != nil {
			return nil, fmt.Errorf("no network on line %d", count)
		}
		if network != network.Masked() { // 10.1.2.3/8 may be a typing error for /28
			return nil, fmt.Errorf("a network with host bits on line %d", count)
		}
		networks = append(networks, network)
	}
	return newSet(networks), nil
}

func parseNetwork(text string) (netip.Prefix, error) {
	if strings.ContainsAny(text, "/%") { // ParsePrefix rejects zones
		return netip.ParsePrefix(text)
	}
	address, err := netip.ParseAddr(text)
	return netip.PrefixFrom(address, address.BitLen()), err
}

package dnsserver

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"github.com/grayfed/grayfed/failover"
)

const (
	// nsTTL is the TTL of NS records in seconds. They change only with the configuration.
	nsTTL = 300
	// maxEntries and maxAddresses limit the data from other edges.
	maxEntries   = 1024
	maxAddresses = 8
)

// entry is a share as it is answered.
type entry struct {
	host   string
	port   uint16
	weight uint16
	// addresses are IPv4 and IPv6 ones.
	addresses [2][]netip.Addr
}

// families are the kinds of entry.addresses.
var families = [2]kind{kindA, kindAAAA}

// builder packs a zone.
type builder struct {
	opts    *Options
	ttl     uint32 // seconds
	zone    *zone
	entries []entry
	// soas are the SOA records of the domain and of the gateway name.
	soas [2]*packed
	// buffer is as long as the longest message.
	buffer []byte
}

// newZone packs all answers in advance, so that a query only picks and copies one.
func newZone(opts *Options, shares []failover.Share, ttl time.Duration) *zone {
	b := &builder{opts: opts, ttl: uint32(ttl / time.Second), zone: &zone{names: make(map[string]*node)}, buffer: make([]byte, maxTCP)}
	b.entries = b.usable(shares)
	b.zone.entries = len(b.entries)
	for i, name := range []string{opts.Domain, opts.gateway()} {
		b.apex(i, name)
	}
	gateway := b.node(opts.gateway())
	gateway.dynamic = true
	for family := range families {
		b.weighted(gateway, family)
	}
	for i := range b.entries {
		b.addresses(b.entries[i].host, b.entries[i:i+1])
	}
	for _, name := range opts.Nameservers {
		if wire.IsSubDomain(opts.Domain, name) {
			b.addresses(name, b.entries)
		}
	}
	b.services("_http")
	if opts.HTTPS {
		b.services("_https")
	}
	return b.zone
}

// usable returns the shares that have a reachable address, each edge once.
func (b *builder) usable(shares []failover.Share) []entry {
	var entries []entry
	seen := make(map[string]bool, len(shares))
	for i := range shares {
		share := &shares[i]
		e := entry{
			host:   under(label(share.Edge), b.opts.gateway()),
			port:   share.Port,
			weight: uint16(failover.ClampWeight(share.Weight)),
		}
		for _, address := range share.Addresses[:min(len(share.Addresses), maxAddresses)] {
			address = address.Unmap()
			if !address.IsValid() || address.IsUnspecified() || address.IsMulticast() || address.Zone() != "" {
				continue
			}
			family := 0
			if address.Is6() {
				family = 1
			}
			e.addresses[family] = append(e.addresses[family], address)
		}
		if seen[e.host] || len(e.addresses[0])+len(e.addresses[1]) == 0 || len(entries) == maxEntries {
			continue
		}
		seen[e.host] = true
		entries = append(entries, e)
	}
	return entries
}

// label returns an edge's DNS label. It depends only on the id, so that all servers agree.
func label(edge string) string {
	if isHostLabel(edge) {
		return edge
	}
	sum := sha256.Sum256([]byte(edge))
	return "edge-" + hex.EncodeToString(sum[:8])
}

func header(name string, kind uint16, ttl uint32) wire.RR_Header {
	return wire.RR_Header{Name: name, Rrtype: kind, Class: wire.ClassINET, Ttl: ttl}
}

// node returns a name's node. It creates the node and its missing ancestors, because a name with
// descendants exists (RFC 8020).
func (b *builder) node(name string) *node {
	end, _ := wire.PackDomainName(name, b.buffer, 0, nil, false)
	key := string(b.buffer[:end])
	if n := b.zone.names[key]; n != nil {
		return n
	}
	n := &node{soa: b.soas[0]}
	if wire.IsSubDomain(b.opts.gateway(), name) {
		n.soa = b.soas[1]
	}
	b.zone.names[key] = n
	if name != b.opts.Domain {
		_, above, _ := strings.Cut(name, ".")
		b.node(above)
	}
	return n
}

// apex adds the SOA and NS records of a zone.
func (b *builder) apex(i int, name string) {
	soa := &wire.SOA{
		Hdr:     header(name, wire.TypeSOA, b.ttl),
		Ns:      b.opts.Nameservers[0],
		Mbox:    under("hostmaster", b.opts.Domain),
		Serial:  1, // nothing transfers the zone
		Refresh: 3600,
		Retry:   600,
		Expire:  86400,
		Minttl:  b.ttl, // for negative answers: RFC 2308, 5
	}
	// It is sent with any question, so it must have no compression pointer into the question.
	b.soas[i] = b.pack("", nil, []wire.RR{soa}, nil)
	top := b.node(name)
	top.soa = b.soas[i]
	top.sets[kindSOA] = single(b.pack(name, []wire.RR{soa}, nil, nil))
	var servers []wire.RR
	var glue [][]wire.RR
	for _, server := range b.opts.Nameservers {
		servers = append(servers, &wire.NS{Hdr: header(name, wire.TypeNS, nsTTL), Ns: server})
		if wire.IsSubDomain(b.opts.Domain, server) {
			for family := range families {
				glue = append(glue, b.records(server, family, b.entries))
			}
		}
	}
	top.sets[kindNS] = single(b.pack(name, servers, nil, glue))
}

// weighted makes a name answer with the addresses of one entry, picked by weight. Their order
// rotates, because clients tend to use the first.
func (b *builder) weighted(n *node, family int) {
	var c choices
	var sum uint64
	for i := range b.entries {
		records := b.records(b.opts.gateway(), family, b.entries[i:i+1])
		if len(records) == 0 {
			continue
		}
		var rotations []packed
		for turn := range records {
			rotated := slices.Concat(records[turn:], records[:turn])
			rotations = append(rotations, *b.pack(b.opts.gateway(), rotated, nil, nil))
		}
		sum += uint64(b.entries[i].weight)
		c.upTo = append(c.upTo, sum)
		c.options = append(c.options, rotations)
	}
	if sum > 0 {
		n.sets[families[family]] = &c
	}
}

// addresses makes a name answer with the addresses of all entries.
func (b *builder) addresses(name string, entries []entry) {
	n := b.node(name)
	n.dynamic = true
	for family, kind := range families {
		if records := b.records(name, family, entries); len(records) > 0 {
			n.sets[kind] = single(b.pack(name, records, nil, nil))
		}
	}
}

// services adds an SRV record for each entry with a port, and its addresses (RFC 2782).
func (b *builder) services(service string) {
	name := under(service, under("_tcp", b.opts.gateway()))
	n := b.node(name)
	n.dynamic = true
	var records []wire.RR
	var additional [][]wire.RR
	for i := range b.entries {
		e := &b.entries[i]
		if e.port == 0 {
			continue
		}
		records = append(records, &wire.SRV{
			Hdr:    header(name, wire.TypeSRV, b.ttl),
			Weight: e.weight,
			Port:   e.port,
			Target: e.host,
		})
		for family := range families {
			additional = append(additional, b.records(e.host, family, b.entries[i:i+1]))
		}
	}
	if len(records) > 0 {
		n.sets[kindSRV] = single(b.pack(name, records, nil, additional))
	}
}

// records returns the address records of entries in one family.
func (b *builder) records(name string, family int, entries []entry) []wire.RR {
	var records []wire.RR
	for i := range entries {
		for _, address := range entries[i].addresses[family] {
			if address.Is4() {
				records = append(records, &wire.A{Hdr: header(name, wire.TypeA, b.ttl), A: address.AsSlice()})
			} else {
				records = append(records, &wire.AAAA{Hdr: header(name, wire.TypeAAAA, b.ttl), AAAA: address.AsSlice()})
			}
		}
	}
	return records
}

func single(p *packed) *choices {
	return &choices{upTo: []uint64{1}, options: [][]packed{{*p}}}
}

// pack packs the records that follow the question for name, or any question if name is empty. It
// omits what exceeds the longest message. Additional records are kept or omitted as whole sets.
func (b *builder) pack(name string, answers, authority []wire.RR, additional [][]wire.RR) *packed {
	var names map[string]int // offsets for compression pointers
	start := headerSize
	if name != "" {
		names = make(map[string]int)
		start, _ = wire.PackDomainName(name, b.buffer, headerSize, names, true)
		start += 4
	}
	p := &packed{}
	end := start
	add := func(section int, set []wire.RR) bool {
		at := end
		for _, record := range set {
			next, err := wire.PackRR(record, b.buffer[:maxTCP-optSize], at, names, names != nil)
			if err != nil {
				return false
			}
			at = next
		}
		if len(set) > 0 {
			end = at
			p.counts[section] += len(set)
			p.cuts = append(p.cuts, cut{at: end - start, records: p.counts[0] + p.counts[1] + p.counts[2]})
		}
		return true
	}
	fits := true
	for section, records := range [][]wire.RR{answers, authority} {
		for i := range records {
			fits = fits && add(section, records[i:i+1])
		}
	}
	for _, set := range additional {
		fits = fits && add(2, set)
	}
	p.bytes = slices.Clone(b.buffer[start:end])
	return p
}

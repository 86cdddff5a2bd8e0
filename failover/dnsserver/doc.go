// Package dnsserver is the authoritative DNS server that sends clients to edges. It serves the
// result of [failover.Answer]. Consul's own DNS is not enough: its A answers ignore weights, and
// without a leader it does not notice a dead edge.
//
// # Names
//
// The server holds two zones, so that either can be delegated to it: <domain>
// and, below it, gateway.<domain>. Both have SOA and NS records at their apex.
//
//	gateway.<domain>                A, AAAA: the addresses of one edge, by weight
//	_http._tcp.gateway.<domain>     SRV: all edges with weights and addresses
//	_https._tcp.gateway.<domain>    the same, where the edges' ports speak TLS
//	<host>.gateway.<domain>         A, AAAA of one edge: the targets of SRV
//	<nameserver>                    where it lies in <domain>: A, AAAA of all edges
//
// <host> is the edge's id if that is a lower-case DNS label, or else "edge-" and a hash of the id.
//
// # Delegation
//
// Delegate to all edges, so that a dead one costs a resolver only a timeout. failover/README.md
// has the records. Configure the same names in dns.nameservers, because resolvers prefer a zone's
// own NS records to its parent's. A whole subdomain can be delegated too: with the domain
// fed.example.com, clients use gateway.fed.example.com. Name servers outside <domain> keep their
// addresses when all edges are replaced. Those inside it, such as the default ns.<domain>, need glue
// in the parent, and resolve here to all known edges. Listen on port 53, or redirect it.
//
// # Resolvers
//
// A change reaches clients within the TTL if their resolvers honor it. Many raise a TTL of 0 or 1 s
// to a minimum. The JVM caches for 30 s (networkaddress.cache.ttl), browsers for about a minute.
// Negative answers have the same TTL (RFC 2308). While no edge is in service, the TTL is 0, so that
// a standby is seen at once. After a timeout, SERVFAIL or REFUSED, resolvers try the next server.
// An answer names one edge, because clients reorder addresses (RFC 6724). A and AAAA are picked
// independently, and most clients prefer IPv6. So give IPv6 addresses to all edges or to none.
//
// # Other queries
//
//	a type that the name lacks      NOERROR with SOA, so that it can be cached (RFC 2308, 5)
//	an address family without edges the same; an error would make clients drop both (RFC 4074)
//	an unknown name                 NXDOMAIN with SOA
//	other domains or classes, AXFR  REFUSED
//	no edge is known                SERVFAIL, never an empty answer
//	ANY                             one of the name's record sets (RFC 8482, 4.1)
//	other opcodes                   NOTIMP
//	malformed, other EDNS version   FORMERR, BADVERS
//
// A UDP answer is truncated at the client's size, or at 1232 bytes to avoid fragmentation. There
// is no recursion and no DNSSEC. There is no rate limit either: source addresses can be forged, and
// one resolver may serve thousands of clients. TCP allows 256 connections, 16 per address. A new one
// evicts the longest idle connection of the busiest address in the busiest IPv6 /64.
//
// # Implementation
//
// [Server.Set] packs the records with github.com/miekg/dns. Queries are parsed in place and
// answered with a copy. The library's server would unpack each query in a new goroutine, without a
// limit. This loop is about twice as fast (BenchmarkAgainstBare), and a flood uses no memory.
package dnsserver

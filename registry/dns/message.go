package dns

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

const (
	// udpSize is the largest answer accepted over UDP. It needs no fragments (DNS flag day 2020).
	udpSize = 1232
	// maxAddresses limits the addresses of one name. If it has more, the lowest are used.
	maxAddresses = 256
	// maxChain limits the aliases followed from a name.
	maxChain = 16
	maxTTL   = (1<<31 - 1) * time.Second // RFC 2181, section 8
)

var (
	errMismatch  = errors.New("answer to another question")
	errTruncated = errors.New("truncated answer")
	errMalformed = errors.New("malformed answer")
	errChain     = fmt.Errorf("more than %d aliases", maxChain)
)

// reply is the content of a server's answer.
type reply struct {
	addrs []netip.Addr  // sorted, without duplicates
	alias string        // if there are no addresses: the name to ask for next, if any
	ttl   time.Duration // the lowest of the records used; 0 if a negative answer has none
}

// question asks for one family of addresses of a name.
type question struct {
	name   string // in lower case, with a final dot
	family int
}

func (q question) recordType() uint16 {
	return [...]uint16{ipv4: dns.TypeA, ipv6: dns.TypeAAAA}[q.family]
}

// parse reads the answer to q. It returns [errMismatch] for a message that does not answer q, and
// another error if the server has no usable answer.
func (q question) parse(message []byte, id uint16) (reply, error) {
	var m dns.Msg
	// Unpack keeps the sections before a malformed one. A section is usable if it has as many
	// records as the header announces.
	_ = m.Unpack(message)
	announced := func(offset int) int { return int(binary.BigEndian.Uint16(message[offset:])) }
	const answerCount, authorityCount = 6, 8 // RFC 1035, section 4.1.1
	switch {
	case !m.Response, m.Id != id, len(m.Question) == 0, !strings.EqualFold(m.Question[0].Name, q.name),
		m.Question[0].Qtype != q.recordType(), m.Question[0].Qclass != dns.ClassINET:
		return reply{}, errMismatch
	case m.Truncated:
		return reply{}, errTruncated
	case m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError:
		return reply{}, fmt.Errorf("server answered with code %d %s", m.Rcode, dns.RcodeToString[m.Rcode])
	case len(m.Answer) != announced(answerCount):
		return reply{}, errMalformed
	}
	out, err := q.follow(m.Answer)
	if err != nil || len(out.addrs) > 0 {
		return out, err
	}
	for _, record := range m.Ns {
		if soa, ok := record.(*dns.SOA); ok { // RFC 2308, section 5
			return reply{ttl: min(seconds(soa.Hdr.Ttl), seconds(soa.Minttl))}, nil
		}
	}
	switch {
	case len(m.Ns) != announced(authorityCount):
		return reply{}, errMalformed
	case m.Rcode == dns.RcodeNameError:
	case out.alias != q.name:
		return out, nil
	case !m.Authoritative && !m.RecursionAvailable:
		return reply{}, errors.New("server does not resolve recursively")
	}
	return reply{}, nil
}

// follow follows the aliases of q's name to its addresses. If there are none, the reply's alias is
// the last name of the chain.
func (q question) follow(records []dns.RR) (reply, error) {
	name, ttl := q.name, maxTTL
	for range maxChain {
		var addrs []netip.Addr
		var alias *dns.CNAME
		for _, record := range records {
			header := record.Header()
			if header.Class != dns.ClassINET || !strings.EqualFold(header.Name, name) {
				continue
			}
			if header.Rdlength == 0 { // Unpack allows that, for dynamic updates
				return reply{}, errMalformed
			}
			var ip net.IP
			switch record := record.(type) {
			case *dns.CNAME:
				alias = record
			case *dns.A:
				ip = record.A
			case *dns.AAAA:
				ip = record.AAAA
			}
			if addr, ok := netip.AddrFromSlice(ip); ok && header.Rrtype == q.recordType() {
				addrs, ttl = append(addrs, addr.Unmap()), min(ttl, seconds(header.Ttl))
			}
		}
		switch {
		case len(addrs) > 0:
			return reply{addrs: sorted(addrs), ttl: ttl}, nil
		case alias == nil:
			return reply{alias: name, ttl: ttl}, nil
		}
		name, ttl = dns.CanonicalName(alias.Target), min(ttl, seconds(alias.Hdr.Ttl))
	}
	return reply{}, errChain
}

// sorted sorts addresses, removes duplicates, and keeps the first maxAddresses.
func sorted(addrs []netip.Addr) []netip.Addr {
	slices.SortFunc(addrs, netip.Addr.Compare)
	addrs = slices.Compact(addrs)
	return addrs[:min(len(addrs), maxAddresses)]
}

// seconds converts a TTL. One with the highest bit set counts as 0 (RFC 2181, section 8).
func seconds(ttl uint32) time.Duration { return time.Duration(max(int32(ttl), 0)) * time.Second }

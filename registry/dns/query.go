package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
)

// ask resolves one family of a name. It asks again for aliases whose target is not in the answer.
func (c *resolvConf) ask(ctx context.Context, candidate string, family int) answer {
	name, ttl := candidate, maxTTL
	for range maxChain {
		r, err := c.askServers(ctx, question{name, family})
		switch {
		case err != nil:
			return answer{err: err}
		case len(r.addrs) > 0:
			return answer{outcome: found, name: candidate, addrs: r.addrs, ttl: min(ttl, r.ttl)}
		case r.alias == "":
			return answer{outcome: absent, ttl: r.ttl}
		}
		name, ttl = r.alias, min(ttl, r.ttl)
	}
	return answer{err: fmt.Errorf("resolve %q: %w", name, errChain)}
}

// askServers tries each server up to the configured number of attempts.
func (c *resolvConf) askServers(ctx context.Context, q question) (reply, error) {
	var last error
	for range c.attempts {
		for _, server := range c.servers {
			r, err := exchange(ctx, "udp", server, q, c.timeout)
			if errors.Is(err, errTruncated) {
				r, err = exchange(ctx, "tcp", server, q, c.timeout)
			}
			if err == nil {
				return r, nil
			}
			last = fmt.Errorf("ask %s for %s of %s: %w", server, dns.Type(q.recordType()), q.name, err)
			if ctx.Err() != nil {
				return reply{}, last
			}
		}
	}
	return reply{}, last
}

// exchange asks one server once. The socket is connected, so the kernel drops datagrams from
// others. Unlike [dns.Client], it returns as soon as ctx ends, and ignores forged answers.
func exchange(ctx context.Context, network string, server netip.AddrPort, q question, timeout time.Duration) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, network, server.String())
	if err != nil {
		return reply{}, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // ends reading and writing
	defer stop()

	query := new(dns.Msg).SetQuestion(q.name, q.recordType()).SetEdns0(udpSize, false)
	framed := dns.Conn{Conn: conn, UDPSize: udpSize}
	if err := framed.WriteMsg(query); err != nil {
		return reply{}, err
	}
	for {
		message, err := framed.ReadMsgHeader(nil)
		if err != nil && !errors.Is(err, dns.ErrShortRead) {
			return reply{}, err
		}
		// A datagram that does not match is late or forged. The real answer may follow.
		if r, err := q.parse(message, query.Id); network == "tcp" || !errors.Is(err, errMismatch) {
			return r, err
		}
	}
}

// routable reports whether this machine has a route to the address. Connecting
// a UDP socket sends nothing.
func routable(addr netip.Addr) bool {
	conn, err := net.Dial("udp", netip.AddrPortFrom(addr, 9).String())
	if err != nil {
		return false
	}
	return conn.Close() == nil
}

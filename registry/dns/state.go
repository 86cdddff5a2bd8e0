package dns

import (
	"cmp"
	"errors"
	"net/netip"
	"time"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// minInterval and maxInterval limit how long an answer is used, whatever its TTL.
	minInterval, maxInterval = time.Second, 5 * time.Minute
	// maxRetry limits the delay after a failure, which begins at 1 s and doubles.
	maxRetry = 30 * time.Second
	// confirmations is the number of consecutive negative answers that remove a name's addresses.
	confirmations = 3
)

// The address families, as indexes.
const (
	ipv4 = iota
	ipv6
)

// outcome classifies the lookup of one family.
type outcome uint8

const (
	failed outcome = iota // no server gave a usable answer
	absent                // the name or the record does not exist
	found
)

// answer is the result of the lookup of one family.
type answer struct {
	outcome outcome
	name    string        // found: the candidate that has the addresses; empty: the hosts file
	addrs   []netip.Addr  // found: sorted, without duplicates
	ttl     time.Duration // 0 if the answer had none
	err     error         // failed
}

// answers holds the answer for each family.
type answers [2]answer

// found reports whether there is any address.
func (a answers) found() bool { return a[ipv4].outcome == found || a[ipv6].outcome == found }

func (a answers) err() error { return errors.Join(a[ipv4].err, a[ipv6].err) }

// hostState holds a host's current addresses.
type hostState struct {
	addrs    [2][]netip.Addr // by family
	name     string          // the candidate that has them; empty: none, or the hosts file
	failures int             // consecutive lookups without an answer
	absences int             // negative answers since the last address
}

func (h *hostState) empty() bool { return len(h.addrs[ipv4])+len(h.addrs[ipv6]) == 0 }

// update applies a lookup and returns the delay until the next one. A failure changes nothing. A
// negative answer has to be repeated, because a broken zone or a restarted server gives one too.
func (h *hostState) update(a answers) time.Duration {
	if !a.found() {
		return h.updateEmpty(a)
	}
	h.failures, h.absences = 0, 0
	if name := cmp.Or(a[ipv4].name, a[ipv6].name); name != h.name {
		h.name, h.addrs = name, [2][]netip.Addr{} // the old addresses belong to another host
	}
	ttl := maxInterval
	for family, one := range a {
		switch one.outcome {
		case found:
			h.addrs[family] = one.addrs
			ttl = min(ttl, one.ttl)
		case absent:
			h.addrs[family] = nil
		case failed: // this family keeps its addresses
		}
	}
	return max(ttl, minInterval)
}

func (h *hostState) updateEmpty(a answers) time.Duration {
	if a[ipv4].outcome == failed || a[ipv6].outcome == failed {
		h.failures++
		return backoff(h.failures)
	}
	h.failures = 0
	h.absences++
	if h.absences >= confirmations {
		h.name, h.addrs = "", [2][]netip.Addr{}
	}
	// Until the negative TTL ends (RFC 2308), a cache would repeat the answer.
	if ttl := max(a[ipv4].ttl, a[ipv6].ttl); ttl > 0 {
		return min(max(ttl, minInterval), maxInterval)
	}
	return backoff(h.absences)
}

// backoff returns the delay after the n-th consecutive lookup without an address.
func backoff(n int) time.Duration { return wait.Jitter(min(time.Second<<min(n-1, 8), maxRetry)) }

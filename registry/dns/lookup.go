package dns

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation/guard"
)

const (
	// hostsTTL is how long an entry of the hosts file is used, as in the standard library.
	hostsTTL = 5 * time.Second
	// skippedTTL limits how long addresses are used if an earlier candidate failed. That candidate may
	// have the right addresses once it answers.
	skippedTTL = 30 * time.Second
)

// lookup asks the hosts file, then DNS. known is the candidate that the last addresses belong to.
func (r *Resolver) lookup(ctx context.Context, host, known string) answers {
	listed, err := readHosts(r.opts.Hosts, host)
	if err != nil {
		r.opts.Log.Debug("hosts file cannot be read", "error", err)
	}
	if len(listed[ipv4]) > 0 || len(listed[ipv6]) > 0 {
		var out answers
		for family, addrs := range listed {
			out[family].outcome = absent
			if len(addrs) > 0 {
				out[family] = answer{outcome: found, addrs: addrs, ttl: hostsTTL}
			}
		}
		return out
	}
	conf, err := readResolvConf(r.opts.ResolvConf)
	if err != nil {
		return answers{{err: err}, {err: err}}
	}
	if len(r.opts.Servers) > 0 {
		conf.servers = r.opts.Servers
	}
	return conf.lookup(ctx, host, known, r.opts.OnPanic)
}

var errPanicked = errors.New("the lookup panicked")

// lookup asks for both families of each candidate until one has an address. It
// skips candidates that fail, as glibc and the standard library do: a broken
// search domain does not hide the name itself. Only a failure of known, which the
// last addresses belong to, ends the lookup: the next candidate may be another
// host. A panic goes to onPanic and fails only the lookup of that family.
func (c *resolvConf) lookup(ctx context.Context, host, known string, onPanic guard.Handler) answers {
	out := answers{{outcome: absent}, {outcome: absent}}
	var skipped answers  // of the last candidate that failed
	knownAbsent := false // then the last addresses are wrong, whatever else failed
	for _, name := range c.candidates(host) {
		now := answers{{err: errPanicked}, {err: errPanicked}}
		var queries sync.WaitGroup
		for family := range now {
			queries.Go(func() { onPanic.Do(func() { now[family] = c.ask(ctx, name, family) }) })
		}
		queries.Wait()
		switch {
		case now.found():
			if skipped.err() != nil {
				now[ipv4].ttl, now[ipv6].ttl = min(now[ipv4].ttl, skippedTTL), min(now[ipv6].ttl, skippedTTL)
			}
			return now
		case now.err() == nil:
			knownAbsent = knownAbsent || name == known
		case name == known:
			return now
		default:
			skipped = now
		}
		for family := range out {
			out[family].ttl = shorter(out[family].ttl, now[family].ttl)
		}
	}
	if skipped.err() != nil && !knownAbsent {
		return skipped
	}
	return out
}

// shorter returns the lower of two TTLs. 0 means unknown.
func shorter(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

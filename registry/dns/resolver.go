// Package dns resolves the hosts of upstreams that are URLs, and resolves them again at each TTL.
//
// It sends its own queries, because the standard library's resolver does not report TTLs. Like
// that resolver it follows hosts(5) and resolv.conf(5): nameservers, search list, ndots, timeout
// and attempts. It does not use the other sources of nsswitch.conf.
package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
	"github.com/grayfed/grayfed/federation/wait"
)

// maxLookups limits the lookups in progress.
const maxLookups = 32

// Sink receives the resolved instances.
type Sink interface {
	// ReplaceLocal replaces all instances of a source.
	ReplaceLocal(source string, instances []*federation.Instance)
	// DenyAddress returns why an address in a zone may get no requests, or "" if it may.
	DenyAddress(zone, address string) string
}

var _ Sink = (*federation.Catalog)(nil)

// Options configure a [Resolver].
type Options struct {
	Sink Sink
	// Locality and Owner are this edge's locality and id. Resolved instances carry them.
	Locality federation.Locality
	Owner    string
	// Servers, if set, replace the servers in ResolvConf. They are asked in this order.
	Servers []netip.AddrPort
	// ResolvConf and Hosts are read for each lookup. They default to /etc/resolv.conf and /etc/hosts.
	ResolvConf, Hosts string

	Log        *slog.Logger
	Registerer prometheus.Registerer // nil: no metrics
	// OnPanic receives the panics of lookups, which then count as failed.
	OnPanic guard.Handler
}

// Resolver keeps the catalog's instances of URL upstreams up to date.
type Resolver struct {
	opts    Options
	metrics metrics
	slots   chan struct{} // one for each lookup in progress
	changed chan struct{}

	// Tests replace these.
	pause    func(ctx context.Context, d time.Duration) bool
	routable func(addr netip.Addr) bool

	literals map[string]Upstream // by service; only SetUpstreams uses it

	mu    sync.Mutex
	names map[string]Upstream // guarded by mu: by service, the hosts to resolve
}

// New returns a resolver without upstreams. [Resolver.Run] does its work.
func New(o Options) (*Resolver, error) {
	if o.Sink == nil {
		return nil, errors.New("DNS resolver: a sink is required")
	}
	o.ResolvConf, o.Hosts = cmp.Or(o.ResolvConf, "/etc/resolv.conf"), cmp.Or(o.Hosts, "/etc/hosts")
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return &Resolver{
		opts:     o,
		metrics:  newMetrics(o.Registerer),
		slots:    make(chan struct{}, maxLookups),
		changed:  make(chan struct{}, 1),
		pause:    wait.Sleep,
		routable: routable,
	}, nil
}

// SetUpstreams replaces the upstreams. Those whose host is an IP address are in the catalog when it
// returns. [Resolver.Run] adds and removes the others. Only one goroutine at a time may call it,
// before or during Run.
func (r *Resolver) SetUpstreams(upstreams []Upstream) {
	names, literals := make(map[string]Upstream), make(map[string]Upstream)
	for _, u := range upstreams {
		addr, err := netip.ParseAddr(u.Host)
		if err != nil {
			names[u.Service()] = u
			continue
		}
		literals[u.Service()] = u
		if r.literals[u.Service()] != u {
			r.opts.Sink.ReplaceLocal(u.source(), u.instances([]netip.Addr{addr.Unmap()}, r.opts.Locality, r.opts.Owner))
		}
	}
	for service, u := range r.literals {
		if _, still := literals[service]; !still {
			r.opts.Sink.ReplaceLocal(u.source(), nil)
		}
	}
	r.literals = literals

	r.mu.Lock()
	r.names = names
	r.mu.Unlock()
	wait.Wake(r.changed)
}

// follower is the goroutine that resolves one host.
type follower struct {
	upstream Upstream
	stop     func() // waits until it has ended
}

// Run resolves until ctx ends, and returns nil. The instances stay in the catalog. Call it once.
func (r *Resolver) Run(ctx context.Context) error {
	followers := make(map[string]follower)
	for wait.For(ctx, r.changed) {
		r.mu.Lock()
		names := r.names
		r.mu.Unlock()
		for service, f := range followers {
			if names[service] != f.upstream {
				f.stop()
				delete(followers, service)
				if _, still := names[service]; !still {
					r.opts.Sink.ReplaceLocal(f.upstream.source(), nil)
				}
			}
		}
		for service, u := range names {
			if _, runs := followers[service]; !runs {
				followers[service] = r.start(ctx, u)
			}
		}
	}
	for _, f := range followers {
		f.stop()
	}
	return nil
}

func (r *Resolver) start(ctx context.Context, u Upstream) follower {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { r.follow(ctx, u) })
	return follower{u, func() { cancel(); running.Wait() }}
}

// follow resolves a host at every TTL and publishes the changes.
func (r *Resolver) follow(ctx context.Context, u Upstream) {
	log := r.opts.Log.With("upstream", u.Service())
	var known hostState
	var published []netip.Addr
	for {
		select {
		case <-ctx.Done():
			return
		case r.slots <- struct{}{}:
		}
		found := answers{{err: errPanicked}, {err: errPanicked}}
		r.opts.OnPanic.Do(func() { found = r.lookup(ctx, u.Host, known.name) })
		<-r.slots
		if ctx.Err() != nil {
			return
		}
		if r.allows(u, slices.Concat(known.addrs[:]...)) {
			for family := range found {
				found[family] = r.orDenied(u, found[family])
			}
		}
		before := known
		delay := known.update(found)
		r.report(log, &before, &known, found)
		if addrs := r.choose(&known); !slices.Equal(addrs, published) {
			published = addrs
			log.Info("addresses of an upstream changed", "addresses", addrs)
			r.opts.Sink.ReplaceLocal(u.source(), u.instances(addrs, r.opts.Locality, r.opts.Owner))
		}
		if !r.pause(ctx, delay) {
			return
		}
	}
}

// allows reports whether any of an upstream's addresses may get requests.
func (r *Resolver) allows(u Upstream, addrs []netip.Addr) bool {
	return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
		return r.opts.Sink.DenyAddress(r.opts.Locality.Zone, netip.AddrPortFrom(addr, u.Port).String()) == ""
	})
}

// orDenied turns an answer with only denied addresses into a failure. Filtering name servers answer
// 0.0.0.0, which is no reason to forget addresses that work.
func (r *Resolver) orDenied(u Upstream, a answer) answer {
	if a.outcome != found || r.allows(u, a.addrs) {
		return a
	}
	return answer{err: fmt.Errorf("its addresses are denied: %v", a.addrs)}
}

// report counts the outcome of a lookup, and logs it if it differs from the previous one.
func (r *Resolver) report(log *slog.Logger, before, after *hostState, found answers) {
	switch {
	case after.failures > before.failures:
		r.metrics.failed.Inc()
		if before.failures == 0 {
			log.Warn("upstream cannot be resolved, keeping its last addresses", "error", found.err())
		}
	case after.absences > before.absences:
		r.metrics.absent.Inc()
		if before.empty() && after.absences == 1 || !before.empty() && after.empty() {
			log.Warn("upstream has no address", "answers", after.absences)
		}
	default:
		r.metrics.found.Inc()
		if before.failures > 0 || before.absences >= confirmations {
			log.Info("upstream is resolved again")
		}
	}
}

// choose returns the addresses to use, sorted. If a host has both families, IPv6 addresses that
// this machine has no route to are left out: they would only be unhealthy instances.
func (r *Resolver) choose(known *hostState) []netip.Addr {
	addrs := slices.Clone(known.addrs[ipv4])
	for _, addr := range known.addrs[ipv6] {
		if len(known.addrs[ipv4]) == 0 || r.routable(addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

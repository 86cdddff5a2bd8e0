package certs

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// watcher reloads the files of a [Store] or a [Client].
type watcher struct {
	name     string
	log      *slog.Logger
	interval time.Duration // between polls; defaults to 1 s
	apply    func()        // makes handshakes use the current pairs and authorities

	mu          sync.Mutex // serializes polls
	pairs       []*pair
	authorities *source[*x509.CertPool] // nil without a CA file

	applied, rejected, stale atomic.Int64
}

// load reads the files for the first time and registers the metrics.
func (w *watcher) load(pairs []Pair, caFile string, clock func() time.Time, reg prometheus.Registerer) error {
	if w.log == nil {
		return fmt.Errorf("certificates of %s: the option Log is required", w.name)
	}
	for _, files := range pairs {
		if files.CertFile == "" || files.KeyFile == "" {
			return fmt.Errorf("certificates of %s: a certificate file and a key file go together", w.name)
		}
		p := newPair(files, clock)
		if err := p.load(time.Now()); err != nil {
			return fmt.Errorf("read certificates of %s: %w", w.name, err)
		}
		w.report(p, true)
		w.pairs = append(w.pairs, p)
	}
	if caFile != "" {
		w.authorities = newAuthorities(caFile)
		if err := w.authorities.load(time.Now()); err != nil {
			return fmt.Errorf("read certificates of %s: %w", w.name, err)
		}
	}
	w.apply()
	return w.registerMetrics(reg)
}

// Run polls the files until ctx ends, and returns nil. If changed files cannot be used, it logs
// that once and keeps the previous content. A certificate that has expired or is not valid yet does
// not replace a valid one. It is considered again at each poll.
func (w *watcher) Run(ctx context.Context) error {
	for ticks := time.Tick(cmp.Or(w.interval, time.Second)); ; {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticks:
			w.poll(now)
		}
	}
}

// Reload applies changed files immediately.
func (w *watcher) Reload() {
	w.poll(time.Now())
	w.poll(time.Now()) // a change is read when two polls agree
}

func (w *watcher) poll(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	anyChanged, stale := false, int64(0)
	count := func(changed bool, failure string, err error) {
		anyChanged = anyChanged || changed
		if failure != "" {
			stale++
		}
		if err != nil {
			w.rejected.Add(1)
			w.log.Error("certificate files rejected, keeping the previous ones", "name", w.name, "error", err)
		}
	}
	for _, p := range w.pairs {
		changed, err := p.poll(now)
		count(changed, p.failure, err)
		w.report(p, changed)
	}
	if w.authorities != nil {
		changed, err := w.authorities.poll(now)
		count(changed, w.authorities.failure, err)
	}
	w.stale.Store(stale)
	if anyChanged {
		w.apply()
		w.applied.Add(1)
		w.log.Info("certificates reloaded", "name", w.name)
	}
}

// report publishes the status of a pair, and warns if its new certificate is not valid now.
func (w *watcher) report(p *pair, changed bool) {
	p.status.Store(&Status{CertFile: p.files[0], NotAfter: p.value.Leaf.NotAfter.UTC(), Rejected: p.failure})
	if err := p.checkValidity(p.value); changed && err != nil {
		w.log.Warn("a certificate in use is not valid now", "name", w.name, "error", err)
	}
}

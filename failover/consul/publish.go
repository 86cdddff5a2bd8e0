package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// refreshInterval is how often the TTL check is updated.
	refreshInterval = time.Second
	// callTimeout limits one request. An agent without a leader blocks for up to 7 s
	// (rpc_hold_timeout). A request that gave up earlier would stay queued, and the next could
	// overtake it.
	callTimeout = 10 * time.Second
	// leaveTimeout limits the deregistration.
	leaveTimeout = 2 * time.Second
	// The backoff after a failure.
	retryMin, retryMax = 100 * time.Millisecond, 2 * time.Second
)

// publishLoop publishes the latest decision until ctx ends.
func (p *Publisher) publishLoop(ctx context.Context) {
	backoff := wait.Backoff{First: retryMin, Max: retryMax}
	for ctx.Err() == nil {
		if err := p.publish(ctx, *p.decision.Load()); err != nil {
			// The agent may have lost the entry.
			p.published.Store(nil)
			if p.record(ctx, &p.publishErr, err) {
				p.opts.Log.Warn("entry cannot be published in Consul", "service", p.id, "error", err)
			}
			backoff.Sleep(ctx)
			continue
		}
		backoff.Reset()
		if p.record(ctx, &p.publishErr, nil) {
			p.opts.Log.Info("entry is published in Consul again", "service", p.id)
		}
		select {
		case <-ctx.Done():
		case <-p.changed:
		case <-time.After(wait.Jitter(refreshInterval)):
		}
	}
}

// publish sends d to the agent. The entry goes out of service before its weight changes, and into
// service afterwards.
func (p *Publisher) publish(ctx context.Context, d failover.Decision) error {
	// A new token needs a new registration: the agent syncs an entry with the token that registered
	// it, even after the edge has died.
	secret := p.token.current()
	previous, tampered := p.published.Load(), p.tampered.Swap(false)
	stale := previous == nil || previous.weight != d.Weight || previous.token != secret || tampered
	changes := stale || previous.inService != d.InService
	if previous != nil && changes {
		// From now on the watch may see either version, and must not suspect tampering.
		p.published.Store(&publication{inService: d.InService, weight: d.Weight, token: secret, changed: time.Now()})
	}
	if previous != nil && !d.InService && stale {
		if err := p.updateTTL(ctx, d); err != nil {
			return err
		}
	}
	if stale {
		if err := p.register(ctx, d); err != nil {
			return err
		}
	}
	// Registering does not change the status of an existing check.
	if err := p.updateTTL(ctx, d); err != nil {
		return err
	}
	if changes {
		p.published.Store(&publication{inService: d.InService, weight: d.Weight, token: secret, changed: time.Now()})
	}
	return nil
}

// register ignores the end of ctx. The agent would apply a cancelled registration anyway, possibly
// after the deregistration.
func (p *Publisher) register(ctx context.Context, d failover.Decision) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	p.counters.registrations.Add(1)
	entry := p.opts.registration(d.InService, d.Weight)
	if n := p.counters.corrections.Load(); n > 0 {
		// Consul 1.14 does not sync an unchanged check, even if the servers have lost it.
		for _, check := range entry.Checks {
			check.Notes = fmt.Sprintf("correction %d", n)
		}
	}
	err := p.client.Agent().ServiceRegisterOpts(entry,
		api.ServiceRegisterOpts{ReplaceExistingChecks: !p.cleared}.WithContext(ctx))
	p.unanswered = err != nil && ctx.Err() != nil
	if err != nil {
		return fmt.Errorf("register service %s: %w", p.id, err)
	}
	p.cleared = true
	return nil
}

func (p *Publisher) updateTTL(ctx context.Context, d failover.Decision) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	state := ttlStatus(d.InService)
	err := p.client.Agent().UpdateTTLOpts(ttlCheckID(p.id), checkOutput(d), state, (&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return fmt.Errorf("set check %s to %s: %w", ttlCheckID(p.id), state, err)
	}
	return nil
}

// leave deregisters the entry. It retries on errors, and while a registration may be pending.
func (p *Publisher) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	backoff := wait.Backoff{First: retryMin, Max: retryMax}
	for {
		err := p.client.Agent().ServiceDeregisterOpts(p.id, (&api.QueryOptions{}).WithContext(ctx))
		if status, ok := errors.AsType[api.StatusError](err); ok && status.Code == http.StatusNotFound {
			err = nil
		}
		p.published.Store(nil)
		if err == nil && !p.unanswered || !backoff.Sleep(ctx) {
			return err
		}
	}
}

// record stores the result of a request in last, and reports whether an outage began or ended
// with it. It ignores errors after ctx has ended.
func (p *Publisher) record(ctx context.Context, last *error, err error) (changed bool) {
	if err != nil {
		if ctx.Err() != nil {
			return false
		}
		p.counters.failures.Add(1)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, *last = (*last == nil) != (err == nil), err
	return changed
}

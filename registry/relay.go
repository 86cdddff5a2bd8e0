package registry

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/grayfed/grayfed/federation"
)

const (
	// relayedQueue limits the relayed heartbeats that wait, and the rejected ones. Dropping one is
	// harmless, because several arrive per TTL.
	relayedQueue   = 1024
	relayedWorkers = 4
)

// SetRelay sets the function that sends a heartbeat to any edge that reaches etcd. The function
// fails if there is none, with [ErrIsolated] if only this edge may be cut off.
func (r *Registry) SetRelay(relay func(ctx context.Context, key federation.Key) error) {
	r.relay.Store(&relay)
}

// relayHeartbeat sends a heartbeat to an edge that reaches etcd. If no edge does, none can have adopted
// the instance either. So the only error is ErrIsolated.
func (r *Registry) relayHeartbeat(ctx context.Context, key federation.Key) error {
	relay := r.relay.Load()
	if relay == nil {
		return nil
	}
	err := (*relay)(ctx, key)
	switch {
	case err == nil:
		r.counters.relayed.Add(1)
	case errors.Is(err, ErrIsolated):
		return fmt.Errorf("heartbeat of %s: %w", key, err)
	default:
		r.log.Debug("heartbeat is not relayed", "instance", key.String(), "error", err)
	}
	return nil
}

// RelayedHeartbeat queues a heartbeat from an edge that cannot reach etcd. It does not block. The
// heartbeat is handled like any other, except that it is not relayed again.
func (r *Registry) RelayedHeartbeat(key federation.Key) {
	select {
	case r.relayed <- key:
	default:
		r.counters.relayOverflows.Add(1)
	}
}

func (r *Registry) handleRelayed(ctx context.Context) {
	consume(ctx, r.relayed, func(key federation.Key) {
		if _, err := r.heartbeat(ctx, key); err != nil && ctx.Err() == nil {
			r.log.Debug("relayed heartbeat is not accepted", "instance", key.String(), "error", err)
		}
	})
}

// forwardRejections notifies owners of the heartbeats that this edge has rejected.
func (r *Registry) forwardRejections(ctx context.Context) {
	consume(ctx, r.rejected, func(key federation.Key) {
		i := r.instance(key)
		forward := r.forwardRejected.Load()
		if i == nil || forward == nil || r.ownerState(i.Owner) != ownerAlive {
			return
		}
		if err := (*forward)(ctx, i.Owner, key); err != nil && ctx.Err() == nil {
			r.log.Debug("owner is not notified of a rejected heartbeat", "instance", key.String(), "owner", i.Owner, "error", err)
		}
	})
}

// consume calls take with each key of a queue until ctx ends, from several goroutines.
func consume(ctx context.Context, queue <-chan federation.Key, take func(federation.Key)) {
	var working sync.WaitGroup
	for range relayedWorkers {
		working.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case key := <-queue:
					take(key)
				}
			}
		})
	}
	working.Wait()
}

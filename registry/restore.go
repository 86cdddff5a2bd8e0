package registry

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// keepLost adds the instances that etcd has lost to a listing, and returns their number. An
// instance is lost if this edge has seen a newer write than etcd has, because etcd was restored or
// replaced. It has revision 0, also in later listings, until it is written again.
func (l *listing) keepLost(before map[federation.Key]*federation.Instance, rolledBack bool) (lost int) {
	var listed map[federation.Key]int
	for key, i := range before {
		if !rolledBack && i.Revision != 0 || l.broken[key] != nil {
			continue
		}
		if listed == nil {
			listed = make(map[federation.Key]int, len(l.instances))
			for n, i := range l.instances {
				listed[i.Key] = n
			}
		}
		n, found := listed[key]
		stamp := l.tombs[key].stamp()
		if found {
			stamp = l.instances[n].Stamp
		}
		if stamp.Compare(i.Stamp) >= 0 {
			continue
		}
		kept := *i
		kept.Revision, kept.Fingerprint = 0, federation.Fingerprint{}
		if found {
			l.instances[n] = &kept
		} else {
			l.instances = append(l.instances, &kept)
		}
		lost++
	}
	return lost
}

// orLost returns the stored record, or the instance that etcd has lost at that key. So a lost
// instance can be registered, adopted, changed and removed like any other, even before the next
// list.
func (r *Registry) orLost(key federation.Key, stored record, answer *etcdserverpb.ResponseHeader) record {
	r.mu.Lock()
	i := r.view.instances[key]
	lost := i != nil && (i.Revision == 0 || r.view.IsLost(answer.ClusterId, answer.Revision))
	r.mu.Unlock()
	if !lost || stored.broken != nil || stored.stamp().Compare(i.Stamp) >= 0 {
		return stored
	}
	return record{instance: i, mod: stored.mod}
}

// restoreLost writes lost instances to etcd again. Each edge begins with its own. If that stops
// making progress, the owners of the rest do not know them. Then any edge writes them, and they
// expire at their owner if they are silent. Instances from the cache are not adopted before that.
func (r *Registry) restoreLost(ctx context.Context) {
	for wait.For(ctx, r.wakeRestore) {
		own, others := r.lost()
		r.log.Warn("etcd lacks instances that this edge knows, as after a restore from a backup; their edges write them again",
			"instances", len(own)+len(others), "owned", len(own), "examples", fmt.Sprint(slices.Concat(own, others)[:min(3, len(own)+len(others))]))
		left := 0
		for began := time.Now(); len(own)+len(others) > 0; own, others = r.lost() {
			if r.lease.Wait(ctx) != nil {
				return
			}
			if now := len(own) + len(others); now != left {
				began, left = time.Now(), now // the owners are making progress
			}
			if time.Since(began) > 10*r.timing.AdoptTier {
				own = append(own, others...)
			}
			forEach(ctx, own, func(i *federation.Instance) { r.restore(ctx, i) })
			if !wait.Sleep(ctx, wait.Jitter(r.timing.AdoptGrace)) {
				return
			}
		}
	}
}

// lost returns the lost instances of this edge and of others. The latter are shuffled to spread the
// work.
func (r *Registry) lost() (own, others []*federation.Instance) {
	r.mu.Lock()
	for _, i := range r.view.instances {
		switch {
		case i.Revision != 0:
		case i.Owner == r.self:
			own = append(own, i)
		default:
			others = append(others, i)
		}
	}
	r.mu.Unlock()
	rand.Shuffle(len(others), func(a, b int) { others[a], others[b] = others[b], others[a] })
	return own, others
}

// restore writes a lost instance again, unless its key was written meanwhile. If the instance is
// known only from the cache and belongs to another living edge, it is removed instead: its owner
// does not know it, so it was probably deregistered.
func (r *Registry) restore(ctx context.Context, i *federation.Instance) {
	r.maintain(ctx, i, "restore", func(c federation.Instance, _ map[string]bool) (decision, bool) {
		r.mu.Lock()
		cached := r.view.cached
		r.mu.Unlock()
		next := record{instance: &c}
		if i.Owner != r.self && cached && r.ownerState(i.Owner) == ownerAlive {
			next = record{tomb: tombstoneOf(i, EventExpired)}
		}
		return decision{next: next}, c.Revision == 0
	})
}

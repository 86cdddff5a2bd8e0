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

// keepLost adds the instances to a list that etcd has lost: their last write that this edge
// has seen is newer than what etcd holds. That happens when etcd was set back, to a backup or to
// nothing. Lost instances have revision 0 until they are written again, and stay lost in the
// lists until then.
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

// orLost returns what etcd answered that a key holds, or the instance that it has lost there.
// So a lost instance is registered, adopted, changed and removed like any other, also before
// this edge has a new list.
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

// restoreLost writes lost instances again. Each edge begins with its own. Those that are still lost
// when none has been written for some time have an owner that does not know them: then any edge
// writes them, and they expire at their owner if they are silent. What was read from a cache is not
// adopted before that.
func (r *Registry) restoreLost(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.lostKick:
		}
		own, others := r.lost()
		r.log.Warn("etcd lacks instances that this edge knows, as after a restore from a backup; their edges write them again",
			"instances", len(own)+len(others), "of_this_edge", len(own), "such_as", fmt.Sprint(slices.Concat(own, others)[:min(3, len(own)+len(others))]))
		left := 0
		for began := time.Now(); len(own)+len(others) > 0; own, others = r.lost() {
			if r.lease.Wait(ctx) != nil {
				return
			}
			if now := len(own) + len(others); now != left {
				began, left = time.Now(), now // their edges are busy with them
			}
			if time.Since(began) > 10*r.timing.AdoptTier {
				own = append(own, others...)
			}
			eachOf(ctx, own, expireWorkers, func(i *federation.Instance) { r.restore(ctx, i) })
			if !wait.Sleep(ctx, wait.Jitter(r.timing.AdoptGrace)) {
				return
			}
		}
	}
}

// lost returns the lost instances of this edge and of others, in random order: edges share them.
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

// restore writes one lost instance again, unless somebody has written its key meanwhile. If this
// edge has only read in its cache about another edge's instance, and that edge lives, it is removed
// instead: its owner does not know it, so it probably was removed before.
func (r *Registry) restore(ctx context.Context, i *federation.Instance) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	_, err := r.perform(ctx, i.Key, write{
		action: "restore",
		decide: func(current record, _ func(string) bool) (decision, error) {
			if current.instance == nil || current.instance.Revision != 0 {
				return decision{}, errUnchanged
			}
			if i.Owner != r.self && r.hasCached() && r.ownerState(i.Owner) == ownerAlive {
				return decision{next: record{tomb: tombstoneOf(i, EventExpired)}}, nil
			}
			return decision{next: current}, nil
		},
	})
	if err != nil {
		r.log.Debug("lost instance is not written yet", "instance", i.String(), "error", err)
	}
}

func (r *Registry) hasCached() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view.cached
}

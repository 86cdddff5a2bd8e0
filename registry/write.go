package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// maxAttempts limits the compare-and-swap attempts of one write.
const maxAttempts = 16

// maxAuthorBytes limits the author that is stored with a write.
const maxAuthorBytes = 256

// write is one write of one key.
type write struct {
	action string               // for the history
	author string               // who asked; this edge when empty
	allow  func(size int) error // of PutOptions
	// known saves the first read, unless its mod is 0.
	known record
	// replaces says that the write discards the old value, so that it supersedes a concurrent
	// write of this edge.
	replaces bool
	// decide returns the key's next record. It is called again after each conflict; living has the
	// edges that a failed attempt found with a lease. errUnchanged ends the write successfully.
	decide func(current record, living map[string]bool) (decision, error)
}

// decision is a key's next record.
type decision struct {
	next record
	// absent is the previous owner, if the write is valid only while that edge has no lease.
	absent string
}

// attempts tracks the transactions of one write, which share a [receipt].
type attempts struct {
	id         uint64 // 0: it has no slot yet
	slot       uint64
	unanswered *attempt // the last attempt, if unanswered: etcd may have committed it, or may still
}

// attempt is one transaction that replaces the value of a key.
type attempt struct {
	decision        // with the stamp of this attempt
	value    []byte // of next
	mod      int64  // the key's ModRevision before it
}

// perform reads a key, decides, and writes if the key is unchanged. After a conflict it decides
// again. It returns the record that it wrote, or the stored one if there was nothing to write.
func (r *Registry) perform(ctx context.Context, key federation.Key, w write) (record, error) {
	var t attempts
	defer r.slots.release(&t)
	return r.resume(ctx, key, w, &t)
}

// maintain makes a write that a background loop has decided on. decide gets a copy of the stored
// instance, if there is one, and reports whether the write is still due. Errors are only logged,
// because the loop finds the instance again.
func (r *Registry) maintain(ctx context.Context, i *federation.Instance, action string,
	decide func(stored federation.Instance, living map[string]bool) (d decision, due bool),
) (after record, written bool) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	after, err := r.perform(ctx, i.Key, write{
		action: action, known: record{instance: i, mod: i.Revision},
		decide: func(current record, living map[string]bool) (d decision, err error) {
			if written = false; current.instance != nil {
				d, written = decide(*current.instance, living)
			}
			if !written {
				err = errUnchanged
			}
			return d, err
		},
	})
	if err != nil {
		r.log.Debug("write failed, it will be tried again", "instance", i.String(), "action", action, "error", err)
	}
	return after, written && err == nil
}

// resume continues a write until it is decided, ctx ends, or maxAttempts are used up. After
// [ErrUnavailable] it can be called again with the same t. The caller releases t's slot.
func (r *Registry) resume(ctx context.Context, key federation.Key, w write, t *attempts) (record, error) {
	r.slots.take(t)
	name := r.keys.instance(key)
	what := w.action + " " + key.String()
	retry := wait.Backoff{First: 2 * time.Millisecond, Max: 100 * time.Millisecond}
	living := make(map[string]bool) // edges that have a lease, although not in the view
	current, have := w.known, w.known.mod != 0
	var loser federation.Stamp
	failed := ErrConflict
	for range maxAttempts {
		if !have {
			var err error
			if current, err = r.read(ctx, name, key); err != nil {
				return record{}, unavailable(ctx, what, err)
			}
			// Read the receipt after the key, to see an attempt that etcd commits in between.
			if committed, err := r.readReceipt(ctx, name, t); err != nil {
				return record{}, unavailable(ctx, what, err)
			} else if committed.mod != 0 {
				r.logChange(key, w, committed)
				return committed, nil
			}
			have = true
		}
		d, err := w.decide(current, living)
		if errors.Is(err, errUnchanged) {
			return current, nil
		}
		if err != nil {
			return record{}, err
		}
		sent := t.unanswered
		if sent == nil || sent.mod != current.mod {
			if sent, err = r.newAttempt(w, d, current); err != nil {
				return record{}, fmt.Errorf("%s: %w", what, err)
			}
		} // else the unanswered attempt is sent again: etcd commits at most one of the two
		if w.allow != nil {
			if err := w.allow(len(sent.value)); err != nil {
				return record{}, fmt.Errorf("%s: %w", what, err)
			}
			w.allow = nil
		}
		after, won, err := r.swap(ctx, key, t, sent, living)
		switch {
		case err == nil && won:
			r.logChange(key, w, after)
			r.emitSuperseded(key, loser, after)
			return after, nil
		case err == nil:
			r.counters.conflicts.Add(1)
			current, failed = after, ErrConflict
			if stamp := after.stamp(); w.replaces && stamp.Origin == r.self {
				loser = stamp
			}
		default:
			t.unanswered, have, failed = sent, false, err
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				r.expiry.Drop()
			}
		}
		if ctx.Err() != nil || !retry.Sleep(ctx) {
			return record{}, unavailable(ctx, what, cmp.Or(err, ctx.Err()))
		}
	}
	if errors.Is(failed, ErrConflict) {
		return record{}, fmt.Errorf("%s: %w", what, ErrConflict)
	}
	return record{}, unavailable(ctx, what, failed)
}

// logChange logs a change that a client has asked for. An edge's own changes can come in thousands.
func (r *Registry) logChange(key federation.Key, w write, after record) {
	if w.author != "" {
		r.opts.Changes.Info("instance changed", "instance", key.String(), "action", w.action, "author", w.author, "revision", after.mod)
	}
}

// newAttempt stamps and encodes a decision. The stamp is higher than that of the current record.
func (r *Registry) newAttempt(w write, d decision, current record) (*attempt, error) {
	r.opts.Clock.Witness(current.stamp().Lamport)
	stamp, err := r.opts.Clock.Tick()
	if err != nil {
		return nil, err
	}
	d.next = d.next.withStamp(stamp)
	author := cmp.Or(w.author, "edge "+r.self)
	value, err := d.next.encode(federation.Attribution{
		Action: w.action, Author: author[:min(len(author), maxAuthorBytes)], Time: time.Now().UTC().Truncate(time.Millisecond),
	})
	if err != nil {
		return nil, err
	}
	return &attempt{decision: d, value: value, mod: current.mod}, nil
}

// swap writes the value and its receipt in one transaction, if the key is unchanged. Otherwise it
// returns the key's record, unless an earlier attempt of the same write has changed it.
func (r *Registry) swap(ctx context.Context, key federation.Key, t *attempts, sent *attempt, living map[string]bool) (after record, won bool, err error) {
	name := r.keys.instance(key)
	lease, err := r.expiry.Get(ctx)
	if err != nil {
		return record{}, false, err
	}
	var opts []clientv3.OpOption
	if sent.next.tomb != nil {
		opts = append(opts, clientv3.WithLease(lease))
	}
	slot := r.keys.receipt(r.self, t.slot)
	proof, _ := json.Marshal(receipt{Write: t.id, Stamp: sent.next.stamp()}) // cannot fail
	compares := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(name), "=", sent.mod)}
	otherwise := []clientv3.Op{clientv3.OpGet(name), clientv3.OpGet(slot)}
	if sent.absent != "" {
		owner := r.keys.edge(sent.absent)
		compares = append(compares, clientv3.Compare(clientv3.CreateRevision(owner), "=", 0))
		otherwise = append(otherwise, clientv3.OpGet(owner, clientv3.WithKeysOnly()))
	}
	resp, err := r.client.Txn(clientv3.WithRequireLeader(ctx)).If(compares...).
		Then(clientv3.OpPut(name, string(sent.value), opts...), clientv3.OpPut(slot, string(proof), clientv3.WithLease(lease))).
		Else(otherwise...).
		Commit()
	if err != nil {
		return record{}, false, fmt.Errorf("write to etcd: %w", err)
	}
	if resp.Succeeded {
		return withRevision(name, sent.next, sent.value, resp.Header.Revision), true, nil
	}
	if committed := t.committed(name, resp.Responses[1].GetResponseRange().Kvs, sent); committed.mod != 0 {
		return committed, true, nil
	}
	if sent.absent != "" && len(resp.Responses[2].GetResponseRange().Kvs) > 0 {
		living[sent.absent] = true
	}
	return r.orLost(key, recordOf(name, key, resp.Responses[0].GetResponseRange().Kvs), resp.Header), false, nil
}

// readReceipt returns the record of the unanswered attempt if etcd has committed it, else a zero
// one.
func (r *Registry) readReceipt(ctx context.Context, name string, t *attempts) (record, error) {
	if t.unanswered == nil {
		return record{}, nil
	}
	resp, err := r.client.Get(clientv3.WithRequireLeader(ctx), r.keys.receipt(r.self, t.slot))
	if err != nil {
		return record{}, fmt.Errorf("read receipt from etcd: %w", err)
	}
	return t.committed(name, resp.Kvs, t.unanswered), nil
}

// committed returns the record that the slot's receipt proves, or a zero one. That is the record of the
// unanswered attempt, or of the one just sent, which may have arrived twice.
func (t *attempts) committed(name string, slot []*mvccpb.KeyValue, sent *attempt) record {
	var entry receipt
	if len(slot) == 0 || json.Unmarshal(slot[0].Value, &entry) != nil || entry.Write != t.id {
		return record{}
	}
	if t.unanswered != nil && entry.Stamp != sent.next.stamp() {
		sent = t.unanswered
	}
	return withRevision(name, sent.next, sent.value, slot[0].ModRevision)
}

// withRevision returns a record with the revision and the fingerprint that it has in etcd.
func withRevision(name string, next record, value []byte, revision int64) record {
	next.mod = revision
	if next.instance != nil {
		i := *next.instance
		i.Revision = revision
		i.Fingerprint = federation.FingerprintOf(name, revision, value)
		next.instance = &i
	}
	return next
}

func (r *Registry) read(ctx context.Context, name string, key federation.Key) (record, error) {
	resp, err := r.client.Get(clientv3.WithRequireLeader(ctx), name)
	if err != nil {
		return record{}, fmt.Errorf("read from etcd: %w", err)
	}
	return r.orLost(key, recordOf(name, key, resp.Kvs), resp.Header), nil
}

func recordOf(name string, key federation.Key, kvs []*mvccpb.KeyValue) record {
	if len(kvs) == 0 {
		return record{}
	}
	return decodeRecord(name, key, kvs[0].Value, kvs[0].ModRevision)
}

// emitSuperseded reports that a write of this edge has overwritten a concurrent one of this edge. Other
// edges see in their watch that their writes were overwritten.
func (r *Registry) emitSuperseded(key federation.Key, loser federation.Stamp, winner record) {
	if loser.IsZero() {
		return
	}
	e := Event{Kind: EventSuperseded, Key: key, Stamp: loser, By: winner.stamp(), Revision: winner.mod}
	if winner.instance != nil {
		e.Owner = winner.instance.Owner
	}
	r.emit(e)
}

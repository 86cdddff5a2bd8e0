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

// maxTries bounds the compare-and-swap of one write.
const maxTries = 16

const maxAuthorBytes = 256

// write is one write of one key.
type write struct {
	action string               // for the history
	author string               // who asked; this edge when empty
	allow  func(size int) error // of PutOptions
	// known, when its mod is not 0, spares the first read.
	known record
	// replaces: it takes nothing over from what it overwrites, so a
	// concurrent write of this edge that it overwrites is lost.
	replaces bool
	// decide turns what etcd holds into what it shall hold. It is asked anew
	// after each conflict. errUnchanged ends the write well, any other error
	// ends it.
	decide func(current record, living func(edge string) bool) (decision, error)
}

// decision is what a key shall hold.
type decision struct {
	next record
	// absent names an edge that must not have a lease at that moment: the
	// one whose instance is taken over.
	absent string
}

// tries keeps track of the transactions of one write. Each try puts the write's id into the
// write's own receipt slot, in the transaction that writes the key. So the slot shows that a try
// was made whose answer was lost, whatever others have written to the key since.
type tries struct {
	id   uint64 // 0: it has no slot yet
	slot uint64
	lost *try // the last try, if its answer was lost: etcd may have made it, or may still make it
}

// try is one transaction that replaces the value of a key.
type try struct {
	decision        // with the stamp of this try
	value    []byte // of next
	mod      int64  // the key's ModRevision before it
}

// perform reads, decides, and writes where nothing changed in between; on a
// conflict it starts again with what etcd holds then. It returns the record
// that etcd holds now, or the one that it wrote, if others have written since.
func (r *Registry) perform(ctx context.Context, key federation.Key, w write) (record, error) {
	var t tries
	defer r.slots.release(&t)
	return r.resume(ctx, key, w, &t)
}

// resume tries a write until it is decided or ctx ends, maxTries times at most. t knows the
// earlier tries, if there were any. After [ErrUnavailable] the write can be resumed again
// with t. Whoever has t releases its slot.
func (r *Registry) resume(ctx context.Context, key federation.Key, w write, t *tries) (record, error) {
	r.slots.take(t)
	name := r.keys.instance(key)
	what := w.action + " " + key.String()
	retry := wait.Backoff{First: 2 * time.Millisecond, Max: 100 * time.Millisecond}
	living := make(map[string]bool) // found alive against the view's word
	current, have := w.known, w.known.mod != 0
	var loser federation.Stamp
	failed := ErrConflict
	for range maxTries {
		if !have {
			var err error
			if current, err = r.read(ctx, name, key); err != nil {
				return record{}, unavailable(ctx, what, err)
			}
			// The slot is read after the key: a lost try that etcd makes in between shows.
			if made, err := r.lookForLost(ctx, name, t); err != nil {
				return record{}, unavailable(ctx, what, err)
			} else if made.mod != 0 {
				r.logChange(key, w, made)
				return made, nil
			}
			have = true
		}
		d, err := w.decide(current, func(edge string) bool { return living[edge] })
		if errors.Is(err, errUnchanged) {
			return current, nil
		}
		if err != nil {
			return record{}, err
		}
		sent := t.lost
		if sent == nil || sent.mod != current.mod {
			if sent, err = r.newTry(w, d, current); err != nil {
				return record{}, fmt.Errorf("%s: %w", what, err)
			}
		} // else the lost one is sent again: etcd makes one of the two at most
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
			r.tellLoser(loser, after)
			return after, nil
		case err == nil:
			r.counters.conflicts.Add(1)
			current, failed = after, ErrConflict
			if stamp := after.stamp(); w.replaces && stamp.Origin == r.self {
				loser = stamp
			}
		default:
			t.lost, have, failed = sent, false, err
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				r.expiry.Drop()
			}
			if ctx.Err() != nil {
				return record{}, unavailable(ctx, what, err)
			}
		}
		if !retry.Sleep(ctx) {
			return record{}, unavailable(ctx, what, ctx.Err())
		}
	}
	if errors.Is(failed, ErrConflict) {
		return record{}, fmt.Errorf("%s: %w", what, ErrConflict)
	}
	return record{}, unavailable(ctx, what, failed)
}

// logChange logs a change that somebody has asked for. Edges adopt instances by themselves, thousands
// at once.
func (r *Registry) logChange(key federation.Key, w write, after record) {
	if w.author != "" {
		r.opts.Changes.Info("instance changed", "instance", key.String(), "action", w.action, "author", w.author, "revision", after.mod)
	}
}

// newTry gives a decision its stamp, which is above that of the record that it replaces.
func (r *Registry) newTry(w write, d decision, current record) (*try, error) {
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
	return &try{decision: d, value: value, mod: current.mod}, nil
}

// swap makes one transaction: the write and its receipt, if the key is
// still what it was. When it is not, swap returns what it is instead, unless the lost try
// of the same write has changed it.
func (r *Registry) swap(ctx context.Context, key federation.Key, t *tries, sent *try, living map[string]bool) (after record, won bool, err error) {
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
		return confirmed(name, sent.next, sent.value, resp.Header.Revision), true, nil
	}
	if made := t.made(name, resp.Responses[1].GetResponseRange().Kvs, sent); made.mod != 0 {
		return made, true, nil
	}
	if sent.absent != "" && len(resp.Responses[2].GetResponseRange().Kvs) > 0 {
		living[sent.absent] = true
	}
	return r.orLost(key, recordOf(name, key, resp.Responses[0].GetResponseRange().Kvs), resp.Header), false, nil
}

// lookForLost returns what the lost try wrote, if there is one and etcd has made it.
func (r *Registry) lookForLost(ctx context.Context, name string, t *tries) (record, error) {
	if t.lost == nil {
		return record{}, nil
	}
	resp, err := r.client.Get(clientv3.WithRequireLeader(ctx), r.keys.receipt(r.self, t.slot))
	if err != nil {
		return record{}, fmt.Errorf("read receipt from etcd: %w", err)
	}
	return t.made(name, resp.Kvs, t.lost), nil
}

// made returns what a try has written, if the write's slot has its id: the lost one, or the one
// that was sent just now, which may have arrived twice.
func (t *tries) made(name string, slot []*mvccpb.KeyValue, sent *try) record {
	var entry receipt
	if len(slot) == 0 || json.Unmarshal(slot[0].Value, &entry) != nil || entry.Write != t.id {
		return record{}
	}
	if t.lost != nil && entry.Stamp != sent.next.stamp() {
		sent = t.lost
	}
	return confirmed(name, sent.next, sent.value, slot[0].ModRevision)
}

// confirmed is a record as etcd holds it since the write at a revision.
func confirmed(name string, next record, value []byte, revision int64) record {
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

// tellLoser tells of a write of this edge that came in while another of this
// edge was on its way, and was overwritten by it. Writes of other edges that
// are overwritten are told there, by the watch.
func (r *Registry) tellLoser(loser federation.Stamp, winner record) {
	if loser.IsZero() {
		return
	}
	e := Event{Kind: EventSuperseded, Stamp: loser, By: winner.stamp(), Revision: winner.mod}
	switch {
	case winner.instance != nil:
		e.Key, e.Owner = winner.instance.Key, winner.instance.Owner
	case winner.tomb != nil:
		e.Key = winner.tomb.Key
	}
	r.emit(e)
}

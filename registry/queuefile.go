package registry

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/disk"
)

// maxSlot is above every slot that a queued write can have.
const maxSlot = 1 << 20

// queuedLine is a line of the queue's file: a queued write, or only the id of a decided one. It
// replaces earlier lines with the same id.
type queuedLine struct {
	ID         uint64                    `json:"id"`
	Slot       uint64                    `json:"slot,omitempty"`
	Key        federation.Key            `json:"key,omitzero"`
	Stamp      federation.Stamp          `json:"stamp,omitzero"`
	Taken      time.Time                 `json:"taken,omitzero"`
	Action     string                    `json:"action,omitempty"`
	Author     string                    `json:"actor,omitempty"`
	Registered *federation.Instance      `json:"registered,omitempty"`
	Removed    bool                      `json:"removed,omitempty"`
	Update     federation.InstanceUpdate `json:"update,omitzero"`
	Seen       *federation.Instance      `json:"seen,omitempty"`
}

func (w *queuedWrite) encode() ([]byte, error) {
	line, err := json.Marshal(queuedLine{
		ID: w.tries.id, Slot: w.tries.slot, Key: w.key, Stamp: w.stamp, Taken: w.accepted, Action: w.action, Author: w.author,
		Registered: w.change.registered, Removed: w.change.removed, Update: w.change.update, Seen: w.seen,
	})
	return append(line, '\n'), err
}

// decodeQueued decodes a line. The write counts as unanswered, since the previous process may have
// sent it.
func decodeQueued(line []byte) (*queuedWrite, error) {
	var l queuedLine
	d := json.NewDecoder(bytes.NewReader(line))
	d.DisallowUnknownFields() // a newer version's fields may change the meaning of the others
	if err := d.Decode(&l); err != nil {
		return nil, err
	}
	w := &queuedWrite{
		key: l.Key, stamp: l.Stamp, accepted: l.Taken, action: l.Action, author: l.Author,
		change: change{registered: l.Registered, removed: l.Removed, update: l.Update}, seen: l.Seen,
		line: line, turn: make(chan struct{}, 1), closed: true,
		tries: attempts{id: l.ID, slot: l.Slot, unanswered: &attempt{mod: -1}},
	}
	switch {
	case l.ID == 0 || l.Slot >= maxSlot:
		return nil, errors.New("no id or no slot")
	case l.Key == federation.Key{}:
		return w, nil
	case l.Registered == nil && l.Seen == nil:
		return nil, errors.New("no instance")
	case l.Registered != nil:
		if err := l.Registered.Validate(); err != nil {
			return nil, err
		}
	}
	w.next = w.change.apply(record{instance: l.Seen}).withStamp(l.Stamp)
	return w, nil
}

// load queues the undecided writes of the previous process. It returns the number of unreadable
// lines and the last error.
func (q *replayQueue) load(path string) (unreadable int, err error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	found := make(map[uint64]*queuedWrite)
	for line := range bytes.Lines(data) {
		if !bytes.HasSuffix(line, []byte("\n")) {
			break // cut off by a crash, before the client got an answer
		}
		w, wrong := decodeQueued(line)
		switch {
		case wrong != nil:
			unreadable, err = unreadable+1, wrong
		case w.key == federation.Key{}:
			delete(found, w.tries.id)
		default:
			found[w.tries.id] = w
		}
	}
	for _, w := range found {
		q.writes[w.key] = append(q.writes[w.key], w)
		q.addCount(w.key, 1)
	}
	for _, writes := range q.writes {
		slices.SortFunc(writes, func(a, b *queuedWrite) int { return a.stamp.Compare(b.stamp) })
	}
	wait.Wake(q.added)
	return unreadable, err
}

// log passes a line to saveQueueLoop. The caller holds mu.
func (q *replayQueue) log(line []byte) {
	if len(q.lines) == 0 {
		q.saved = make(chan struct{})
	}
	if len(q.lines) <= maxQueued { // else the whole queue is written
		q.lines = append(q.lines, line)
	}
	wait.Wake(q.changed)
}

// unsaved returns the lines to write and, if something changed, a channel to close afterwards. It
// returns the whole queue if replace is set, too many lines wait, or the queue is empty.
func (q *replayQueue) unsaved(replace bool) (lines [][]byte, whole bool, saved chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	whole = replace || len(q.lines) > maxQueued || q.count == 0
	if len(q.lines) > 0 {
		lines, saved, q.lines = q.lines, q.saved, nil
	}
	if !whole {
		return lines, false, saved
	}
	lines = nil
	for _, writes := range q.writes {
		for _, w := range writes {
			lines = append(lines, w.line)
		}
	}
	return lines, true, saved
}

// saveQueueLoop writes the queue's changes to its file. All changes that are waiting share one sync.
func (r *Registry) saveQueueLoop(ctx context.Context) {
	file := disk.Journal{Path: r.opts.QueuePath}
	defer file.Close()
	var again <-chan time.Time // set after a failed write
	for running := true; running; {
		select {
		case <-ctx.Done():
			running = false
		case <-r.pending.changed:
		case <-again:
		}
		lines, whole, saved := r.pending.unsaved(file.NeedsRewrite())
		if saved == nil && again == nil {
			continue
		}
		err := file.Write(bytes.Join(lines, nil), whole)
		if again = nil; err != nil {
			again = time.After(r.timing.CacheEvery)
			r.warnAtRisk(err)
		} else {
			r.pending.atRisk.Store(false)
		}
		if saved != nil {
			close(saved)
		}
	}
}

// awaitSaved waits up to Timing.Save until all changes of the queue are on disk. It does not wait
// while the disk is known to fail.
func (r *Registry) awaitSaved() {
	r.pending.mu.Lock()
	saved := r.pending.saved
	r.pending.mu.Unlock()
	if r.pending.atRisk.Load() {
		return
	}
	select {
	case <-saved:
	case <-time.After(r.timing.Save):
		r.warnAtRisk(fmt.Errorf("the disk has not answered for %s", r.timing.Save))
	}
}

func (r *Registry) warnAtRisk(err error) {
	if !r.pending.atRisk.Swap(true) {
		r.log.Warn("writes that wait for etcd are not on disk: they are lost if this edge stops first", "path", r.opts.QueuePath, "error", err)
	}
}

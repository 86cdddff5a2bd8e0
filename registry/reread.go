package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/etcd"
)

// A watch that owes events and delivers none during stallPolls polls is replaced. Polls are counted
// instead of time, so that a pause of the whole process is not taken for a stalled watch.
const (
	stallPolls   = 20
	pollInterval = 10 * time.Millisecond
)

// RepairFunc replaces the instances of some services in the sink, and returns the services that
// were different. See [federation.Catalog.Repair].
type RepairFunc func(services map[string][]*federation.Instance) (changed []string)

// Reread reads services from etcd again, corrects the view and the sink, and returns how many of
// the services were wrong. It reads at the view's own revision, so it never overtakes the watch. If
// etcd has later changes, it waits until the watch has delivered them, and replaces a stalled watch.
func (r *Registry) Reread(ctx context.Context, services []string, repair RepairFunc) (repaired int, err error) {
	found := findings{wrong: make(map[string]bool)}
	for batch := range slices.Chunk(services, etcd.MaxParts) {
		if err := r.reread(ctx, batch, repair, &found); err != nil {
			if errors.Is(err, etcd.ErrRelist) {
				r.restartWatch() // the next watch finds the same, and lists
			}
			return len(found.wrong), err
		}
	}
	stalled, err := r.awaitRevision(ctx, found.newest)
	if stalled && err == nil {
		found.markWrong(found.late...)
	}
	return len(found.wrong), err
}

// findings are the results of one Reread.
type findings struct {
	wrong  map[string]bool // services
	late   []string        // services with changes that the watch has not delivered
	newest int64           // the revision of the last of those changes
}

func (f *findings) markWrong(services ...string) {
	for _, service := range services {
		f.wrong[service] = true
	}
}

// reread corrects one batch of services. The watch waits meanwhile, so the view keeps its revision.
func (r *Registry) reread(ctx context.Context, services []string, repair RepairFunc, found *findings) error {
	r.applying.Lock()
	defer r.applying.Unlock()
	r.mu.Lock()
	at, live := r.view.Position, r.view.live
	r.mu.Unlock()
	if !live {
		return errors.New("etcd has not answered since this edge started")
	}
	prefixes := make([]string, len(services))
	for n, service := range services {
		prefixes[n] = r.keys.instance(federation.Key{Service: service})
	}
	parts, err := r.watched.Reread(ctx, at, prefixes)
	if err != nil {
		return err
	}
	stored := make(map[federation.Key]record)
	content := make(map[string][]*federation.Instance)
	for n, part := range parts {
		content[services[n]] = nil
		if part.Changed != 0 {
			found.late, found.newest = append(found.late, services[n]), max(found.newest, part.Changed)
		}
		for _, kv := range part.Values {
			e := r.decode(kv)
			stored[e.key] = e.record
		}
	}
	events := r.correctView(stored, content)
	for _, e := range events {
		found.markWrong(e.Service)
	}
	found.markWrong(repair(content)...)
	r.anticipateAll()
	r.emit(events...)
	return nil
}

// correctView makes the view equal to the stored records in the services that content names, and
// adds their instances to content. It returns the events that this edge has missed.
func (r *Registry) correctView(stored map[federation.Key]record, content map[string][]*federation.Instance) (events []Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := &r.view
	for key := range v.instances {
		if _, named := content[key.Service]; named && stored[key].mod == 0 {
			stored[key] = record{} // etcd lacks the key
		}
	}
	for key, want := range stored {
		switch have := v.instances[key]; {
		case want.broken != nil: // the last readable value stays
		case have != nil && have.Revision == 0: // etcd has lost it, and it will be written again
		case want.instance == nil && have != nil:
			v.remove(key, v.Revision)
			events = r.appendEvents(events, have, nil, want.tomb, cmp.Or(want.mod, v.Revision))
		case want.instance != nil && (have == nil || have.Fingerprint != want.instance.Fingerprint):
			v.put(want.instance, time.Now())
			events = r.appendEvents(events, have, want.instance, nil, want.mod)
		}
		if i := v.instances[key]; i != nil {
			content[key.Service] = append(content[key.Service], i)
		}
	}
	return events
}

// awaitRevision waits until the view has a revision. It reports whether it replaced the watch.
func (r *Registry) awaitRevision(ctx context.Context, revision int64) (stalled bool, err error) {
	from := r.Status().Revision
	for polls, at := 0, from; at < revision; polls, at = polls+1, r.Status().Revision {
		if polls == stallPolls && at == from {
			stalled = true
			r.restartWatch()
		}
		if !wait.Sleep(ctx, pollInterval) {
			return stalled, fmt.Errorf("watch of etcd is at revision %d, needed %d: %w", at, revision, ctx.Err())
		}
	}
	return stalled, nil
}

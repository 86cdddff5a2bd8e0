package registry

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/disk"
)

// saveCacheLoop writes the view to the cache file when it has changed, and once more when ctx ends.
func (r *Registry) saveCacheLoop(ctx context.Context) {
	var saved uint64
	for running := r.opts.CachePath != ""; running; {
		running = wait.Sleep(ctx, r.timing.CacheEvery)
		r.mu.Lock()
		live, changes := r.view.live, r.view.changes
		r.mu.Unlock()
		if !live || changes == saved {
			continue
		}
		if err := r.saveCache(); err != nil {
			r.log.Warn("snapshot is not cached", "path", r.opts.CachePath, "error", err)
			continue
		}
		saved = changes
	}
}

func (r *Registry) saveCache() error {
	r.mu.Lock()
	header := disk.Header{Schema: federation.Schema, Prefix: r.keys.root, Revision: r.view.Revision}
	instances := slices.Collect(maps.Values(r.view.instances))
	edges := slices.DeleteFunc(slices.Collect(maps.Values(r.view.edges)), knownEdge.isUnreadable)
	r.mu.Unlock()
	header.SavedAt, header.Entries = time.Now().UTC(), len(instances)+len(edges)

	return disk.WriteSnapshot(r.opts.CachePath, header, func(add disk.AddFunc) error {
		for _, e := range edges {
			value, err := encodeEdge(e.Edge)
			if err != nil {
				return err
			}
			add(r.keys.edge(e.ID), e.mod, federation.Fingerprint{}, value)
		}
		for _, i := range instances {
			value, err := federation.EncodeInstance(i)
			if err != nil {
				return err
			}
			add(r.keys.instance(i.Key), i.Revision, i.Fingerprint, value)
		}
		return nil
	})
}

// readCache reads the cache file and returns a function that makes it the view. If the file is
// unusable, that function only logs why.
func (r *Registry) readCache() (use func()) {
	data, err := os.ReadFile(r.opts.CachePath)
	if errors.Is(err, fs.ErrNotExist) { // also without a path
		return func() {}
	}
	var savedAt time.Time
	var l *listing
	if err == nil {
		savedAt, l, err = r.parseCache(data)
	}
	if err != nil {
		return func() { r.log.Warn("cached snapshot is ignored", "path", r.opts.CachePath, "error", err) }
	}
	return func() { r.useCache(l, savedAt) }
}

func (r *Registry) parseCache(data []byte) (savedAt time.Time, l *listing, err error) {
	snapshot, err := disk.ParseSnapshot(data, r.keys.root)
	if err != nil {
		return time.Time{}, nil, err
	}
	l = newListing()
	l.Revision = snapshot.Revision
	r.decodePage(l, snapshot.Values)
	for _, i := range l.instances {
		i.Fingerprint = snapshot.Fingerprints[r.keys.instance(i.Key)]
	}
	return snapshot.SavedAt, l, nil
}

// useCache replaces the view and the sink's content with a cached listing. The view is not live.
func (r *Registry) useCache(l *listing, savedAt time.Time) {
	now := time.Now()
	next := newView(r.self)
	next.Position = l.Position
	for _, i := range l.instances {
		next.put(i, now)
	}
	for _, e := range l.edges {
		e.seen = now
		next.edges[e.ID] = e
	}
	delete(next.edges, r.self)
	r.mu.Lock()
	r.view = next
	r.mu.Unlock()

	r.publish(l, nil, next.edges)
	r.mu.Lock()
	r.state.fromCache, r.state.confirmed = true, savedAt
	r.mu.Unlock()
	r.markReady()
	r.log.Info("etcd does not answer, cached snapshot is used", "instances", len(l.instances), "revision", l.Revision, "saved", savedAt)
}

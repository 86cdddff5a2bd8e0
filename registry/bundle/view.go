package bundle

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcd"
)

// View is the pointers, secrets and reports of all workspaces at one revision. It is immutable.
type View struct {
	Revision   int64
	Workspaces map[string]*Workspace
	position   etcd.Position
}

// Workspace is one workspace in a [View].
type Workspace struct {
	Pointer Pointer           // zero if there is none
	Secrets map[string]Secret // by name
	Reports map[string]Report // by edge
	// Digest covers the pointer and the secrets, and Revision is the last write of one of them.
	Digest   federation.Fingerprint
	Revision int64
}

// Pointer says which bundle a workspace's edges are to run.
type Pointer struct {
	federation.Generation       // zero if Err is set
	Err                   error // wraps ErrUnusable
	Revision              int64
	Fingerprint           federation.Fingerprint
}

// Report is what an edge says about a workspace.
type Report struct {
	// Seen is the id of the generation that the edge has last tried to follow.
	Seen string `json:"seen"`
	// Generation and Bundle are what it runs, and Highest is the highest generation that it has followed.
	Generation int64  `json:"generation"`
	Bundle     string `json:"bundle"`
	Highest    int64  `json:"highest"`
	// Error is why the edge does not run what the pointer says.
	Error string `json:"error,omitempty"`
	// Held says that etcd has older documents or secrets than the edge, which waits for an operator.
	Held bool `json:"held,omitempty"`
	// Secrets is the revision of the last secret that the edge has read, and SecretErrors says, by
	// name, why it does not use some.
	Secrets      int64             `json:"secrets,omitempty"`
	SecretErrors map[string]string `json:"secret_errors,omitempty"`
	// Trial is set while the generation Seen is in a trial.
	Trial *Measurement `json:"trial,omitempty"`
}

// Measurement is the traffic of an edge before and during a trial.
type Measurement struct {
	Workspace Window `json:"workspace"` // all its routes
	Routes    Window `json:"routes"`    // those of federation.Generation.Routes
	// Complete says that the edge has measured for the whole length of the trial.
	Complete bool `json:"complete,omitempty"`
}

// Window is the traffic of some routes before and during a trial.
type Window struct {
	Before federation.Traffic `json:"before"`
	During federation.Traffic `json:"during"`
}

// Workspace returns a workspace, which is empty if the view does not have it.
func (v *View) Workspace(name string) *Workspace { return cmp.Or(v.Workspaces[name], &Workspace{}) }

func (s *Store) watched() etcd.Range {
	return etcd.Range{Client: s.client, From: s.secrets, End: clientv3.GetPrefixRangeEnd(s.pointers), Timeout: time.Second, Progress: time.Second}
}

// List reads a complete view.
func (s *Store) List(ctx context.Context) (*View, error) {
	var events []*clientv3.Event
	at, err := s.watched().List(ctx, func(page []*mvccpb.KeyValue) {
		for _, kv := range page {
			events = append(events, &clientv3.Event{Kv: kv})
		}
	})
	if err != nil {
		return nil, err
	}
	return s.apply(new(View), events, at), nil
}

// Pointers reads a view that has only the pointers.
func (s *Store) Pointers(ctx context.Context) (*View, error) {
	resp, err := s.get(ctx, s.pointers, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	events := make([]*clientv3.Event, len(resp.Kvs))
	for i, kv := range resp.Kvs {
		events[i] = &clientv3.Event{Kv: kv}
	}
	return s.apply(new(View), events, etcd.Position{Revision: resp.Header.Revision}), nil
}

// Watch calls use with each view after one from List, until the watch breaks or ctx ends.
func (s *Store) Watch(ctx context.Context, view *View, use func(*View)) error {
	r := s.watched()
	return r.Watch(ctx, view.position, 3*r.Progress, func(events []*clientv3.Event, at etcd.Position, _ bool) {
		if len(events) > 0 {
			view = s.apply(view, events, at)
			use(view)
		}
	})
}

// apply returns a view with events applied. It ignores keys that it does not know.
func (s *Store) apply(old *View, events []*clientv3.Event, at etcd.Position) *View {
	v := &View{Revision: at.Revision, position: at, Workspaces: make(map[string]*Workspace, len(old.Workspaces))}
	maps.Copy(v.Workspaces, old.Workspaces)
	edit := func(name string) *Workspace {
		if w := old.Workspace(name); v.Workspaces[name] == old.Workspaces[name] {
			v.Workspaces[name] = &Workspace{w.Pointer, clone(w.Secrets), clone(w.Reports), w.Digest, w.Revision}
		}
		return v.Workspaces[name]
	}
	for _, e := range events {
		key, deleted := string(e.Kv.Key), e.Type == mvccpb.DELETE
		var fingerprint federation.Fingerprint
		if !deleted {
			fingerprint = federation.FingerprintOf(key, e.Kv.ModRevision, e.Kv.Value)
		}
		if name, ok := strings.CutPrefix(key, s.pointers); ok && federation.ValidName(name) {
			w := edit(name)
			w.Digest, w.Revision = w.Digest.Sub(w.Pointer.Fingerprint).Add(fingerprint), max(w.Revision, e.Kv.ModRevision)
			if w.Pointer = (Pointer{}); !deleted {
				w.Pointer = decodePointer(name, e.Kv, fingerprint)
			}
		} else if workspace, name, ok := cutNames(key, s.secrets); ok {
			w := edit(workspace)
			w.Digest, w.Revision = w.Digest.Sub(w.Secrets[name].fingerprint).Add(fingerprint), max(w.Revision, e.Kv.ModRevision)
			if delete(w.Secrets, name); !deleted {
				w.Secrets[name] = decodeSecret(e.Kv, fingerprint)
			}
		} else if workspace, edge, ok := cutNames(key, s.reports); ok {
			var r Report
			if delete(edit(workspace).Reports, edge); !deleted && decode(e.Kv.Value, &r) == nil {
				edit(workspace).Reports[edge] = r
			}
		}
	}
	return v
}

// clone is like maps.Clone, but never returns nil.
func clone[V any](m map[string]V) map[string]V {
	if m == nil {
		return make(map[string]V)
	}
	return maps.Clone(m)
}

func cutNames(key, prefix string) (first, second string, ok bool) {
	rest, ok := strings.CutPrefix(key, prefix)
	first, second, _ = strings.Cut(rest, "/")
	return first, second, ok && federation.ValidName(first) && federation.ValidName(second)
}

func decodePointer(workspace string, kv *mvccpb.KeyValue, fingerprint federation.Fingerprint) Pointer {
	p := Pointer{Revision: kv.ModRevision, Fingerprint: fingerprint}
	if g, err := decodeGeneration(workspace, kv.Value); err != nil {
		p.Err = fmt.Errorf("pointer %s %w: %w", kv.Key, ErrUnusable, err)
	} else {
		p.Generation = *g
	}
	return p
}

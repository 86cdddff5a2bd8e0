// Package reload keeps an edge's active configuration. It applies new documents and settings,
// and keeps the previous ones if the new ones are invalid.
package reload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// Options configure a [Reloader]. All are required.
type Options struct {
	Bootstrap *config.Bootstrap
	// Activate puts documents into effect. If it fails, it must have changed nothing.
	Activate func(*config.Documents) error
	// ActivateSettings puts the settings into effect that need no restart.
	ActivateSettings func(logLevel string, shutdown config.Shutdown)
	Snapshot         func() *federation.Snapshot
	// Services returns the services of documents with the baselines that are in effect.
	Services   func(*config.Documents) []*federation.Service
	Publish    func(api.Event)
	Now        func() time.Time // the wall clock
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Reloader holds the active documents and settings.
type Reloader struct {
	// Source delivers new documents. It may be replaced before Run. It is nil if the documents
	// are in etcd: package workspace then calls Activate and SetProblem.
	Source *config.PathSource

	opts              Options
	documents         atomic.Pointer[Documents]
	settings          atomic.Pointer[Settings]
	applied, rejected prometheus.Counter
	lastGoodPath      string

	applying sync.Mutex        // held while documents from files are applied
	wanted   *config.Documents // applying; the newest files; nil if they are invalid

	mu      sync.Mutex
	unsaved *config.LastGood // nil once it is saved
}

// Documents are the active documents.
type Documents struct {
	*config.Documents
	Applied time.Time
	Problem error // why newer documents were rejected, or nil
}

// New activates the configured documents or, if they are rejected, the last good ones from the
// data folder. It fails if neither can be used.
func New(opts Options) (*Reloader, error) {
	b := opts.Bootstrap
	reloads := promauto.With(opts.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_config_reloads_total", Help: "Sets of documents that were applied or rejected.",
	}, []string{"outcome"})
	r := &Reloader{
		opts: opts, lastGoodPath: filepath.Join(b.DataDir, "documents.json"),
		applied: reloads.WithLabelValues("applied"), rejected: reloads.WithLabelValues("rejected"),
	}
	r.settings.Store(&Settings{Active: b.Settings})
	r.documents.Store(&Documents{})
	if b.DocumentsInEtcd {
		empty, _ := config.Merge(nil, nil) // it is valid
		r.documents.Store(&Documents{Documents: empty})
		return r, opts.Activate(empty)
	}
	r.Source = config.NewPathSource(b.Documents, config.DefaultPollInterval)
	problem := r.apply(config.ReadDocuments(b.Documents))
	if problem == nil {
		r.Source.Known = r.Active()
		return r, nil
	}
	last, err := r.activateLastGood()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, problem
	} else if err != nil {
		return nil, fmt.Errorf("%w\n%s: the last good configuration cannot be used either: %s", problem, r.lastGoodPath, config.Summary(err))
	}
	r.reject(problem, last.Source)
	return r, nil
}

// LastGoodFiles returns the last good documents that came from files.
func (r *Reloader) LastGoodFiles() (*config.LastGood, error) {
	return config.ReadLastGood(r.lastGoodPath)
}

func (r *Reloader) activateLastGood() (*config.LastGood, error) {
	last, err := r.LastGoodFiles()
	if err != nil {
		return nil, err
	}
	docs, err := last.Documents.WithUsableSecrets(r.opts.Bootstrap.Secrets.ReadFile)
	if err != nil {
		return nil, err
	}
	return last, r.Activate(docs, last.Applied)
}

// Active returns the active documents without their status.
func (r *Reloader) Active() *config.Documents { return r.Documents().Documents }

// Documents returns the active documents.
func (r *Reloader) Documents() *Documents { return r.documents.Load() }

// Run applies each new set of documents from files until ctx ends. Each second it also reads the
// files of their secrets again.
func (r *Reloader) Run(ctx context.Context) error {
	if r.Source == nil {
		return nil
	}
	deliver := func(docs *config.Documents, err error) {
		if err := r.apply(docs, err); err != nil {
			r.reject(err, "")
		}
	}
	var secrets sync.WaitGroup
	defer secrets.Wait()
	secrets.Go(func() {
		for r.opts.Bootstrap.Secrets.Folder != "" && wait.Sleep(ctx, time.Second) {
			r.applying.Lock()
			if r.wanted != nil {
				deliver(r.wanted, nil)
			}
			if active := r.Documents(); active.Problem != nil { // rejected files must not stop a renewal
				if docs, err := active.WithSecrets(r.opts.Bootstrap.Secrets.ReadFile, active.Documents); err == nil {
					_ = r.Activate(docs, active.Applied) // the next round tries again
				}
			}
			r.applying.Unlock()
		}
	})
	return r.Source.Watch(ctx, func(docs *config.Documents, err error) {
		r.applying.Lock()
		defer r.applying.Unlock()
		deliver(docs, err)
	})
}

// apply activates documents that were read without an error, and saves them for the next start.
func (r *Reloader) apply(docs *config.Documents, readErr error) error {
	if r.wanted = docs; readErr != nil {
		return readErr
	}
	before := r.Documents()
	docs, err := docs.WithSecrets(r.opts.Bootstrap.Secrets.ReadFile, before.Documents)
	if err != nil {
		return err
	}
	applied := r.opts.Now().UTC()
	if err := r.Activate(docs, applied); err != nil {
		return err
	}
	same := before.Documents != nil && before.Hash == docs.Hash
	if !same {
		r.mu.Lock()
		r.unsaved = &config.LastGood{Documents: docs, Source: r.opts.Bootstrap.Documents, Applied: applied}
		r.mu.Unlock()
		if err := r.SaveLastGood(); err != nil {
			r.opts.Log.Warn("configuration is active, but could not be saved for the next start; trying again", "error", err)
		}
	}
	if docs.StaleSecrets != nil {
		return docs.StaleSecrets
	}
	if r.SetProblem(nil); same && before.Problem != nil {
		r.opts.Log.Info("configuration is valid again and the same as the active one", "config", docs.Hash)
		r.opts.Publish(api.Event{Type: api.EventDocumentsApplied, Detail: docs.Hash})
	}
	return nil
}

// SaveLastGood saves the active documents for the next start, unless they are saved already.
func (r *Reloader) SaveLastGood() (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unsaved != nil {
		if err = r.unsaved.Save(r.lastGoodPath); err == nil {
			r.unsaved = nil
		}
	}
	return err
}

// RetrySaving calls SaveLastGood every 10 s until ctx ends, in case the disk was full.
func (r *Reloader) RetrySaving(ctx context.Context) error {
	for wait.Sleep(ctx, 10*time.Second) {
		_ = r.SaveLastGood() // apply logged the first failure
	}
	return nil
}

// Activate puts documents into effect, unless they mean the same as the active ones. If it fails,
// nothing has changed. Calls of Activate and SetProblem must not overlap.
func (r *Reloader) Activate(docs *config.Documents, applied time.Time) error {
	old := r.Documents()
	known := cmp.Or(old.Documents, &config.Documents{})
	if known.Hash == docs.Hash && known.SameSecrets(docs) {
		r.documents.Store(&Documents{docs, cmp.Or(old.Applied, applied), old.Problem})
		r.logWarnings(docs.Warnings, known.Warnings)
		return nil
	}
	if err := r.opts.Activate(docs); err != nil {
		return fmt.Errorf("apply documents: %w", err)
	}
	r.documents.Store(&Documents{docs, applied, old.Problem})
	r.applied.Inc()
	changes := config.Diff(old.Documents, docs)
	r.opts.Log.Info("configuration active", "config", docs.Hash, "routes", len(docs.Routes), "services", len(docs.Services),
		"releases", len(docs.Releases), "added", len(changes.Added), "changed", len(changes.Changed), "removed", len(changes.Removed))
	r.logWarnings(docs.Warnings, known.Warnings)
	r.checkBaselines(r.opts.Services(docs))
	r.opts.Publish(api.Event{Type: api.EventDocumentsApplied, Detail: docs.Hash})
	return nil
}

func (r *Reloader) logWarnings(warnings, alreadyLogged []config.Problem) {
	for _, warning := range warnings {
		if !slices.Contains(alreadyLogged, warning) {
			r.opts.Log.Warn("configuration is valid, but probably a mistake", "problem", warning.String())
		}
	}
}

// checkBaselines warns of services that have instances, but none in the baseline. The usual
// cause is a mistyped version, which validation cannot find because it knows no instances.
func (r *Reloader) checkBaselines(services []*federation.Service) {
	snapshot := r.opts.Snapshot()
	for _, s := range services {
		view := snapshot.Service(s.Name)
		if view == nil || s.Baseline == nil {
			continue
		}
		versions := make(map[string]bool)
		matched := slices.ContainsFunc(view.Endpoints, func(i *federation.Endpoint) bool {
			versions[i.Version] = true
			return s.Baseline.Matches(i.Instance)
		})
		if !matched && len(versions) > 0 {
			r.opts.Log.Warn("no instance is in the service's baseline, so requests without a release get 503; is its version right?",
				"service", s.Name, "baseline", *s.Baseline, "versions", slices.Sorted(maps.Keys(versions)))
		}
	}
}

// SetProblem records why newer documents are not active. nil ends that.
func (r *Reloader) SetProblem(problem error) { r.setProblem(problem) }

// setProblem reports whether the problem is new.
func (r *Reloader) setProblem(problem error) bool {
	active := r.Documents()
	if fmt.Sprint(active.Problem) == fmt.Sprint(problem) {
		return false
	}
	if r.documents.Store(&Documents{active.Documents, active.Applied, problem}); problem != nil {
		r.rejected.Inc()
	}
	return true
}

// reject reports each problem of the newest documents once. lastGoodSource is set if the edge
// is starting with its last good documents, and says where they were read from.
func (r *Reloader) reject(problem error, lastGoodSource string) {
	if !r.setProblem(problem) {
		return
	}
	active := r.Documents()
	log := r.opts.Log.With("problem", config.Summary(problem), "check", "grayfed validate "+r.opts.Bootstrap.Documents,
		"config", active.Hash, "applied", active.Applied, "age", r.opts.Now().Sub(active.Applied).Round(time.Second).String())
	if lastGoodSource != "" {
		log.Warn("configuration rejected, starting with the last good one", "read_from", lastGoodSource)
	} else {
		log.Warn("configuration rejected, keeping the previous one")
	}
	r.opts.Publish(api.Event{Type: api.EventDocumentsRejected, Detail: config.Summary(problem)})
}

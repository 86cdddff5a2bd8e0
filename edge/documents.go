package edge

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/dns"
)

// configState is the active configuration and what is wrong with a newer one.
type configState struct {
	documents *config.Documents
	applied   time.Time
	// problem is why the newest documents were rejected; nil when they are active.
	problem error
}

// startConfig applies the documents or, when they are rejected, the last good
// ones from the data folder. An edge that never had any does not start.
func (e *Edge) startConfig() error {
	docs, problem := config.ReadDocuments(e.bootstrap.Documents)
	if problem == nil {
		if problem = e.apply(docs); problem == nil {
			return nil
		}
	}
	last, err := config.ReadLastGood(e.lastGoodPath())
	if errors.Is(err, fs.ErrNotExist) {
		return problem
	}
	if err == nil {
		err = e.activate(last.Documents, last.Applied)
	}
	if err != nil {
		return fmt.Errorf("%w\n%s: the last good configuration cannot be used either: %s", problem, e.lastGoodPath(), config.Summary(err))
	}
	e.reject(problem, last.Source)
	return nil
}

func (e *Edge) lastGoodPath() string { return filepath.Join(e.bootstrap.DataDir, "documents.json") }

// followDocuments applies each new set until ctx ends.
func (e *Edge) followDocuments(ctx context.Context) error {
	return e.source.Watch(ctx, func(docs *config.Documents, err error) {
		if err == nil {
			err = e.apply(docs)
		}
		if err != nil {
			e.reject(err, "")
		}
	})
}

// apply makes a valid set the active configuration, as a whole, and keeps it for
// the next start.
func (e *Edge) apply(docs *config.Documents) error {
	if active := e.config.Load(); active != nil && active.documents.Hash == docs.Hash {
		e.config.Store(&configState{documents: docs, applied: active.applied})
		e.logWarnings(docs.Warnings, active.documents.Warnings)
		if active.problem != nil {
			e.log.Info("configuration is valid again and the same as the active one", "config", docs.Hash)
			e.configEvent(docs.Hash, nil)
		}
		return nil
	}
	applied := e.now().UTC()
	if err := e.activate(docs, applied); err != nil {
		return err
	}
	e.lastGood.Lock()
	defer e.lastGood.Unlock()
	e.lastGood.unsaved = &config.LastGood{Documents: docs, Source: e.bootstrap.Documents, Applied: applied}
	if err := e.saveLastGood(); err != nil {
		e.log.Warn("configuration is active, but could not be saved for the next start; trying again", "error", err)
	}
	return nil
}

// lastGood is the set that could not be saved for the next start, nil when it was.
type lastGood struct {
	sync.Mutex
	unsaved *config.LastGood
}

// saveLastGood is called with the lock of lastGood.
func (e *Edge) saveLastGood() error {
	if e.lastGood.unsaved == nil {
		return nil
	}
	err := e.lastGood.unsaved.Save(e.lastGoodPath())
	if err == nil {
		e.lastGood.unsaved = nil
	}
	return err
}

// keepLastGood saves, until ctx ends, what could not be saved before: the disk was full,
// for example.
func (e *Edge) keepLastGood(ctx context.Context) error {
	ticker := time.NewTicker(10 * time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			e.retryLastGood()
		}
	}
}

func (e *Edge) retryLastGood() {
	e.lastGood.Lock()
	defer e.lastGood.Unlock()
	_ = e.saveLastGood() // the first failure is in the log
}

// activate replaces the active configuration.
func (e *Edge) activate(docs *config.Documents, applied time.Time) error {
	next := gatewayConfig(docs)
	if err := e.gateway.SetConfig(next); err != nil {
		return fmt.Errorf("apply documents: %w", err)
	}
	// Nothing below can fail.
	e.monitor.SetChecks(healthChecks(docs))
	e.monitor.SetLanes(next.Services, next.Releases)
	e.upstreams.SetUpstreams(upstreamsOf(docs))
	var old *config.Documents
	if active := e.config.Load(); active != nil {
		old = active.documents
	}
	e.config.Store(&configState{documents: docs, applied: applied})
	e.metrics.reloaded(true)
	changes := config.Diff(old, docs)
	e.log.Info("configuration active", "config", docs.Hash, "routes", len(docs.Routes), "services", len(docs.Services),
		"releases", len(docs.Releases), "added", len(changes.Added), "changed", len(changes.Changed), "removed", len(changes.Removed))
	e.logWarnings(docs.Warnings, nil)
	e.checkBaselines(docs.Services)
	e.configEvent(docs.Hash, nil)
	return nil
}

// logWarnings leaves out warnings that are known.
func (e *Edge) logWarnings(warnings, known []config.Problem) {
	for _, warning := range warnings {
		if !slices.Contains(known, warning) {
			e.log.Warn("configuration is legal but probably not meant", "problem", warning.String())
		}
	}
}

// checkBaselines warns of services whose instances all are outside the baseline, which
// often is a mistyped version. Validation knows no instances.
func (e *Edge) checkBaselines(services []*federation.Service) {
	snapshot := e.catalog.Snapshot()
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
			e.log.Warn("no instance is in the service's baseline, so requests without a release get 503; is its version right?",
				"service", s.Name, "baseline", *s.Baseline, "versions", slices.Sorted(maps.Keys(versions)))
		}
	}
}

// reject keeps the active configuration and reports, once, why the newest
// documents are not active. source is where the active ones were read from when
// the edge has just started with its last good ones, else "".
func (e *Edge) reject(problem error, source string) {
	state := *e.config.Load()
	if state.problem != nil && state.problem.Error() == problem.Error() {
		return
	}
	state.problem = problem
	e.config.Store(&state)
	e.metrics.reloaded(false)
	log := e.log.With("problem", config.Summary(problem), "check", "grayfed validate "+e.bootstrap.Documents,
		"config", state.documents.Hash, "applied", state.applied, "age", e.now().Sub(state.applied).Round(time.Second).String())
	if source != "" {
		log.Warn("configuration rejected, starting with the last good one", "read_from", source)
	} else {
		log.Warn("configuration rejected, keeping the previous one")
	}
	e.configEvent(state.documents.Hash, problem)
}

func (e *Edge) configHash() string { return e.config.Load().documents.Hash }

// upstreamsOf lists the upstreams that are URLs.
func upstreamsOf(docs *config.Documents) []dns.Upstream {
	var all []dns.Upstream
	for n := range docs.Routes {
		if u := docs.Routes[n].Upstream; u.Kind == config.UpstreamDNS {
			all = append(all, dns.Upstream{Host: u.Host, Port: u.Port, Protocol: u.Protocol})
		}
	}
	return all
}

// healthChecks returns the health checks that documents configure, by service.
func healthChecks(docs *config.Documents) map[string]health.Check {
	kinds := map[string]health.CheckKind{"http": health.CheckHTTP, "grpc": health.CheckGRPC, "tcp": health.CheckTCP}
	checks := make(map[string]health.Check)
	for _, s := range docs.Services {
		if s.Probe != "" {
			checks[s.Name] = health.Check{Kind: kinds[s.Probe], Path: s.HealthPath}
		}
	}
	return checks
}

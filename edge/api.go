package edge

import (
	"context"
	"time"

	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// openAdmin binds the HTTP API.
func (e *Edge) openAdmin(ctx context.Context) error {
	c := e.bootstrap.Admin
	var err error
	e.admin, err = admin.New(admin.Options{
		Address:          c.Address,
		CertFile:         c.TLS.CertFile,
		KeyFile:          c.TLS.KeyFile,
		TokensFile:       c.TokensFile,
		HealthAddress:    c.HealthAddress,
		AllowedAddresses: e.bootstrap.Registration.AllowedCIDRs,
		MaxInstances:     e.bootstrap.Registration.MaxInstancesPerService,
		Self:             e.self,
		Catalog:          e.catalog,
		Registry:         func() admin.Registry { return e.registry },
		Status:           status{e},
		Documents:        documents{e},
		Certificates:     e.certificates,
		Explainer:        explainer{e},
		Failover:         failoverStatus{e},
		Events:           e.events,
		Ready:            e.notReady,
		Gatherer:         e.metrics,
		Registerer:       e.metrics,
		Log:              e.log,
		OnPanic:          e.onPanic("admin"),
	})
	if err != nil {
		return err
	}
	if err := e.admin.Open(ctx); err != nil {
		return err
	}
	e.opened.push("admin sockets", e.admin.Close)
	return nil
}

// status says how this edge is.
type status struct{ edge *Edge }

var _ admin.Status = status{}

func (s status) Clock() uint64 { return s.edge.clock.Now() }

func (s status) Registry() api.Registry {
	r := s.edge.registry.Status()
	return api.Registry{
		Synced:     r.Synced,
		FromCache:  r.FromCache,
		StaleSince: r.StaleSince,
		LagMS:      r.Lag.Milliseconds(),
		Registered: r.Registered,
		Owned:      r.Owned,
		Orphans:    r.Orphans,
		Stale:      r.Stale,
		Queued:     r.Queued,
		Error:      r.Err,
	}
}

func (s status) Documents() api.Documents {
	state := s.edge.config.Documents()
	d := api.Documents{Hash: state.Hash, AppliedAt: state.Applied}
	if state.Problem != nil {
		d.Error = state.Problem.Error()
	}
	for _, warning := range state.Warnings {
		d.Warnings = append(d.Warnings, warning.String())
	}
	return d
}

func (s status) SettingsError() string {
	if problem := s.edge.config.Settings().Problem; problem != nil {
		return problem.Error()
	}
	return ""
}

// certificates are those that the listeners show.
func (e *Edge) certificates() []api.Certificate {
	var list []api.Certificate
	for _, store := range e.data.stores {
		for _, c := range store.Status() {
			list = append(list, api.Certificate{Listener: store.Name(), File: c.CertFile, NotAfter: c.NotAfter, Error: c.Rejected})
		}
	}
	return list
}

// documents shows the active documents.
type documents struct{ edge *Edge }

var _ admin.Documents = documents{}

func (d documents) Services() []*federation.Service { return d.edge.config.Documents().Services }

func (d documents) Releases() []*federation.Release { return d.edge.config.Documents().Releases }

func (d documents) Routes() api.Routes {
	docs := d.edge.config.Documents()
	all := api.Routes{Config: docs.Hash, Routes: make([]api.Route, 0, len(docs.Routes))}
	for n := range docs.Routes {
		all.Routes = append(all.Routes, apiRoute(&docs.Routes[n]))
	}
	return all
}

func apiRoute(r *config.Route) api.Route {
	shown := api.Route{
		ID: r.ID, Host: r.Host, Path: r.Path, Methods: r.Methods, Priority: r.Priority,
		Upstream: r.Upstream.Text, Service: r.Service, Tags: r.Tags.String(), Explain: r.Explain,
		Timeouts: api.Timeouts{
			Connect: federation.Duration(r.Timeouts.Connect), TLS: federation.Duration(r.Timeouts.TLS),
			ResponseHeader: federation.Duration(r.Timeouts.ResponseHeader), Idle: federation.Duration(r.Timeouts.Idle),
			PerTry: federation.Duration(r.Timeouts.PerTry), Request: federation.Duration(r.Timeouts.Request),
		},
		Retries: r.Retries.Attempts, File: r.File, Line: r.Line,
	}
	for _, m := range r.Headers {
		shown.Headers = append(shown.Headers, api.Match{Name: m.Name, Exact: m.Exact, Regex: m.Regex, Present: m.Present})
	}
	for _, m := range r.Query {
		shown.Query = append(shown.Query, api.Match{Name: m.Name, Exact: m.Exact, Regex: m.Regex, Present: m.Present})
	}
	if r.RateLimit != nil {
		shown.RateLimit = &api.RateLimit{RPM: r.RateLimit.RPM, Burst: r.RateLimit.Burst}
	}
	showRewrite(&shown, r)
	return shown
}

// instanceEvent tells the API's readers what became of an instance.
func (e *Edge) instanceEvent(ev registry.Event) {
	told := api.Event{
		Type: api.EventType("instance." + string(ev.Kind)), Time: ev.Time.UTC(),
		Service: ev.Service, Instance: ev.ID, Owner: ev.Owner, PreviousOwner: ev.Previous, Revision: ev.Revision,
	}
	if !ev.Stamp.IsZero() {
		told.Stamp = &ev.Stamp
	}
	if !ev.By.IsZero() {
		told.SupersededBy = &ev.By
	}
	told.Detail = map[registry.EventKind]string{
		registry.EventExpired:        "its heartbeats have ended",
		registry.EventStale:          "no heartbeat of it is accepted, health checks alone judge it",
		registry.EventReplayRejected: "a change that waited for etcd was dropped: the instance was removed, replaced or taken over in the meantime",
		registry.EventReplayExpired:  "a change that waited for etcd was dropped: it is too old",
	}[ev.Kind]
	if ev.Kind == registry.EventExpired && ev.Owner == e.self.ID {
		e.log.Warn("instance removed, its heartbeats have ended", "instance", ev.String())
	}
	e.events.Publish(told)
}

// edgeEvent reports what gossip newly says of another edge, and how long its status before
// lasted; 0: it is new.
func (e *Edge) edgeEvent(edge federation.Edge, lasted time.Duration) {
	facts := []any{"edge", edge.ID, "zone", edge.Zone}
	switch {
	case edge.Status == federation.EdgeDead:
		e.log.Warn("edge considered dead, other edges of its zone or region take over its instances", facts...)
	case edge.Status == federation.EdgeLeft:
		e.log.Info("edge stopped", facts...)
	case lasted > 0:
		e.log.Info("edge alive again", append(facts, "after", lasted.Round(time.Millisecond).String())...)
	default:
		e.log.Info("edge alive", facts...)
	}
	e.events.Publish(api.Event{Type: api.EventEdge, Time: e.now().UTC(), Edge: edge.ID, Zone: edge.Zone, Status: string(edge.Status)})
}

package edge

import (
	"context"

	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/federation"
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
		Workspaces:       func() *workspace.Manager { return e.workspaces },
		Releases:         func() admin.Releases { return e.releases },
		Tags:             func() admin.TagSigner { return e.releases },
		Previews:         e.previews,
		Certificates:     e.certificates,
		Explainer:        explainer{e},
		Failover:         e.failoverStatus,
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

// status implements [admin.Status].
type status struct{ edge *Edge }

func (s status) Clock() uint64 { return s.edge.clock.Now() }

func (s status) Registry() api.Registry {
	r := s.edge.registry.Status()
	return api.Registry{
		Synced:     r.Synced,
		FromCache:  r.FromCache,
		StaleSince: r.StaleSince,
		ViewAgeMS:  r.ViewAge.Milliseconds(),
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

// certificates returns the certificates of the data and peer listeners.
func (e *Edge) certificates() []api.Certificate {
	var list []api.Certificate
	for _, store := range e.data.stores {
		for _, c := range store.Status() {
			list = append(list, api.Certificate{Listener: store.Name(), File: c.CertFile, NotAfter: c.NotAfter, Error: c.Rejected})
		}
	}
	docs := e.config.Active()
	for _, c := range docs.Certificates {
		list = append(list, api.Certificate{Listener: "documents", File: "Certificate/" + c.Name, NotAfter: docs.KeyPair(c).Leaf.NotAfter.UTC()})
	}
	return list
}

// documents implements [admin.Documents].
type documents struct{ edge *Edge }

func (d documents) Services() []*federation.Service {
	return d.edge.releases.Services(d.edge.config.Active())
}

func (d documents) Releases() []*federation.Release { return d.edge.config.Documents().Releases }

func (d documents) Files() []config.File { return d.edge.config.Documents().Files }

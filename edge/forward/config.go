package forward

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/federation"
)

// Config is the part of the documents that forwarding needs.
type Config struct {
	Routes   []*Route
	Services []*federation.Service
	Releases []*federation.Release
	// Policies are by service name. A service without an entry has the zero value.
	Policies map[string]policy.Service
}

// Route is the forwarding part of a route.
type Route struct {
	service *service // set by SetConfig
	policy.Forwarding
	ID, Service string
}

// SetConfig replaces the configuration and makes c.Routes usable for requests. Requests on
// earlier routes continue. After an error nothing has changed. The caller must not modify c
// afterwards, or pass the same routes again. A service keeps its plan if its policy is equal, and its
// document and all releases are the same pointers as before.
func (f *Forwarder) SetConfig(c Config) error {
	if err := c.validate(); err != nil {
		return err
	}
	// Nothing fails from here on.
	f.mu.Lock()
	defer f.mu.Unlock()
	old, next := *f.services.Load(), make(map[string]*service)
	queued := make(map[string]queues, len(old))
	for name, s := range old {
		queued[name] = s.currentQueues()
	}
	f.retireRoutes(f.config.Routes, c.Routes)
	before, declaredBefore := f.config, f.declared
	f.config, f.declared = c, make(map[string]*federation.Service, len(c.Services))
	for _, declared := range c.Services {
		f.declared[declared.Name] = declared
	}
	sameReleases := slices.Equal(before.Releases, c.Releases)
	for _, r := range c.Routes {
		s := next[r.Service]
		if name := r.Service; s == nil {
			s = old[name]
			if s == nil || !sameReleases || declaredBefore[name] != f.declared[name] || !reflect.DeepEqual(before.Policies[name], c.Policies[name]) {
				s = newService(name, s)
				f.plan(s)
			}
			next[name] = s
		}
		r.service, r.RetryOn = s, cmp.Or(r.RetryOn, policy.RetryDefault)
	}
	f.services.Store(&next)
	for name, s := range old {
		if next[name] == nil {
			s.queues.Store(nil)
			f.metrics.forgetService(name)
		}
		queued[name].closeExcept(s.currentQueues())
	}
	return nil
}

func (c *Config) validate() error {
	for _, r := range c.Routes {
		if err := r.Validate(); err != nil {
			return fmt.Errorf("route %q: %w", r.ID, err)
		}
	}
	for name, p := range c.Policies {
		if err := p.Validate(); err != nil {
			return fmt.Errorf("service %q: %w", name, err)
		}
	}
	return nil
}

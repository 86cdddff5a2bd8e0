package admin

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// view returns what this edge knows of the instances and, while etcd does not confirm it,
// since when. Until the edge has a view, from etcd or from its cache, it knows of no instance,
// which does not mean that there is none: that is an error.
func (s *Server) view() (snap *federation.Snapshot, staleSince time.Time, err error) {
	r := s.opts.Status.Registry()
	if !r.Synced && !r.FromCache {
		reason := "this edge has not read the instances from etcd yet"
		if r.Error != "" {
			reason += ": " + r.Error
		}
		return nil, time.Time{}, problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Registry Unavailable", reason)
	}
	return s.opts.Catalog.Snapshot(), r.StaleSince, nil
}

func (s *Server) getInstances(w http.ResponseWriter, c *call) error {
	snap, staleSince, err := s.view()
	if err != nil {
		return err
	}
	answer := api.Instances{Revision: snap.Revision, StaleSince: staleSince, Service: c.vars["service"], Instances: []api.Instance{}}
	var endpoints []*federation.Endpoint
	if view := snap.Service(answer.Service); view != nil {
		endpoints = view.Endpoints
	}
	list, err := s.newInstanceList(&answer, endpoints)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", api.ContentTypeJSON)
	w.WriteHeader(http.StatusOK)
	c.stream = list
	return nil
}

func (s *Server) getInstance(w http.ResponseWriter, c *call) error {
	snap, _, err := s.view()
	if err != nil {
		return err
	}
	e := snap.Endpoint(c.key())
	if e == nil {
		return registry.ErrNotFound
	}
	s.replyJSON(w, http.StatusOK, s.wireEndpoint(e))
	return nil
}

// wireEndpoint is an instance of the snapshot.
func (s *Server) wireEndpoint(e *federation.Endpoint) api.Instance {
	i := wireInstance(e.Instance)
	i.Health = wireHealth(s.opts.Catalog.Judgement(e))
	i.Usable = usable(e)
	if e.Runtime != nil {
		i.InFlight = e.Runtime.InFlight()
	}
	return i
}

func wireHealth(j federation.Judgement) api.Health {
	h := api.Health{
		Status: j.Status.String(), Percent: healthPercent(j.Health), Source: j.Source.String(), Observer: j.Observer, Reason: j.Reason,
	}
	for _, r := range j.Others {
		h.OtherObservers = append(h.OtherObservers, api.Observation{Edge: r.Observer, Status: r.Status.String(), Reason: r.Reason})
	}
	return h
}

// usable reports whether a request could be sent to an endpoint now. A catalog may have
// no runtimes.
func usable(e *federation.Endpoint) bool {
	return e.Weight > 0 && e.Eligible() && (e.Runtime == nil || e.Runtime.Admits())
}

func healthPercent(h federation.Health) int {
	switch h.Status {
	case federation.Unhealthy:
		return 0
	case federation.Recovering:
		return int(h.Percent)
	default:
		return 100
	}
}

// wireInstance is an instance as it is stored, its health unknown.
func wireInstance(i *federation.Instance) api.Instance {
	protocol := i.Protocol
	if protocol == "" {
		protocol = federation.HTTP1
	}
	return api.Instance{
		Service: i.Service, ID: i.ID, Cluster: i.Cluster, Zone: i.Zone, Region: i.Region,
		Address: i.Address, Version: i.Version, Tags: i.Tags, Capacity: i.Capacity,
		Weight: i.Weight, RegisteredWeight: i.RegisteredWeight,
		Protocol: string(protocol), HealthPath: i.HealthPath, TTL: i.TTL, Draining: i.Draining, Failed: i.Failed, Stale: i.Stale,
		Owner: i.Owner, Orphaned: !i.OrphanedAt.IsZero(), OrphanedSince: i.OrphanedAt,
		Stamp: i.Stamp, Revision: i.Revision,
		Health: api.Health{Status: federation.HealthUnknown.String(), Percent: 100, Source: federation.SourceNone.String()},
		Usable: !i.Draining && !i.Failed && i.Weight > 0,
	}
}

func (s *Server) putInstance(w http.ResponseWriter, c *call) error {
	options, err := s.writeOptions(c)
	if err != nil {
		return err
	}
	data, err := s.readBody(w, c.Request)
	if err != nil {
		return err
	}
	if data == nil {
		return badBody("found none, allowed the registration as a JSON object")
	}
	instance, err := s.registration(c.key(), data)
	if err != nil {
		return err
	}
	isNew := s.opts.Catalog.Snapshot().Endpoint(c.key()) == nil
	if isNew {
		if err := s.checkRoom(c.key().Service); err != nil {
			return err
		}
	}
	stored, err := s.opts.Registry().Register(c.Context(), instance, options)
	if err != nil {
		return err
	}
	status := http.StatusOK
	if isNew {
		status = http.StatusCreated
	}
	s.replyStored(w, status, &stored)
	return nil
}

// checkRoom refuses another instance of a service that has as many as allowed, so that one token
// cannot fill etcd. Registrations in progress are not counted.
func (s *Server) checkRoom(service string) error {
	view := s.opts.Catalog.Snapshot().Service(service)
	if view == nil || len(view.Endpoints) < s.opts.MaxInstances {
		return nil
	}
	return problem(http.StatusForbidden, api.ProblemLimit, "Too Many Instances", fmt.Sprintf(
		"%s has %d instances, and the edge's setting registration.max_instances_per_service allows %d: deregister some, or raise the setting at all edges",
		service, len(view.Endpoints), s.opts.MaxInstances))
}

// registration makes an instance of a body, with its defaults, or returns
// everything that is wrong with it.
func (s *Server) registration(key federation.Key, data []byte) (federation.Instance, error) {
	ttl := federation.Duration(api.DefaultTTL)
	weight := federation.DefaultWeight
	r := api.Registration{Protocol: string(federation.HTTP1), TTL: &ttl, Weight: &weight}
	wrong, err := decodeStrict(data, &r)
	if err != nil {
		return federation.Instance{}, err
	}
	for _, same := range []struct{ field, body, path string }{{"service", r.Service, key.Service}, {"id", r.ID, key.ID}} {
		if same.body != "" && same.body != same.path {
			wrong = append(wrong, federation.FieldError{Field: same.field, Found: federation.Quote(same.body), Allowed: "what the path says, or nothing"})
		}
	}
	i := federation.Instance{
		Key:      key,
		Locality: federation.Locality{Cluster: r.Cluster, Zone: r.Zone, Region: r.Region},
		Address:  r.Address, Version: r.Version, Tags: r.Tags, Weight: *r.Weight, Capacity: r.Capacity,
		Protocol: federation.Protocol(r.Protocol), HealthPath: r.HealthPath, Draining: r.Draining, TTL: *r.TTL,
	}
	if i.Region == "" {
		i.Region = s.regionOf(i.Zone)
	}
	wrong = append(wrong, remaining(wrong, i.Validate(), s.checkAddress(i.Zone, i.Address))...)
	if len(wrong) > 0 {
		return federation.Instance{}, wrong
	}
	return i, nil
}

// remaining are the errors of fields that nothing was found wrong with yet: one
// that was not read has its zero value, which is no news.
func remaining(known federation.FieldErrors, errs ...error) (more federation.FieldErrors) {
	seen := make(map[string]bool)
	for _, e := range known {
		seen[e.Field] = true
	}
	for _, err := range errs {
		found, ok := errors.AsType[federation.FieldErrors](err)
		if !ok {
			continue
		}
		for _, e := range found {
			if e.Field == "healthPath" { // as the stored form spells it
				e.Field = "health_path"
			}
			if !seen[e.Field] {
				more = append(more, e)
			}
		}
		for _, e := range more {
			seen[e.Field] = true
		}
	}
	return more
}

// regionOf is the region of a zone's edges, "" when this edge knows none.
func (s *Server) regionOf(zone string) string {
	if zone == s.opts.Self.Zone {
		return s.opts.Self.Region
	}
	for _, e := range s.opts.Catalog.Snapshot().Edges {
		if e.Zone == zone && e.Region != "" {
			return e.Region
		}
	}
	return ""
}

// checkAddress refuses addresses that would get no requests, and those outside of the setting
// registration.allowed_cidrs.
func (s *Server) checkAddress(zone, address string) error {
	refuse := func(allowed string) error {
		return federation.FieldErrors{{Field: "address", Found: federation.Quote(address), Allowed: allowed}}
	}
	if reason := s.opts.Catalog.DenyAddress(zone, address); reason != "" {
		return refuse("no " + reason)
	}
	at, _ := netip.ParseAddrPort(address) // the catalog allows no other form
	names := make([]string, len(s.opts.AllowedAddresses))
	for i, prefix := range s.opts.AllowedAddresses {
		if prefix.Contains(at.Addr().Unmap()) {
			return nil
		}
		names[i] = prefix.String()
	}
	return refuse("an address in the edge's setting registration.allowed_cidrs, which is [" + strings.Join(names, ", ") + "]")
}

func (s *Server) deleteInstance(w http.ResponseWriter, c *call) error {
	options, err := s.emptyWrite(w, c)
	if err != nil {
		return err
	}
	queued, err := s.opts.Registry().Deregister(c.Context(), c.key(), options)
	switch {
	case err != nil:
		return err
	case queued:
		s.replyJSON(w, http.StatusAccepted, api.Deregistration{Queued: true})
	default:
		w.WriteHeader(http.StatusNoContent)
	}
	return nil
}

func (s *Server) postHeartbeat(w http.ResponseWriter, c *call) error {
	if err := s.emptyBody(w, c); err != nil {
		return err
	}
	if err := s.opts.Registry().Heartbeat(c.Context(), c.key()); err != nil {
		return err
	}
	if e := s.opts.Catalog.Snapshot().Endpoint(c.key()); e != nil {
		s.replyJSON(w, http.StatusOK, s.wireEndpoint(e))
	} else {
		w.WriteHeader(http.StatusNoContent)
	}
	return nil
}

func (s *Server) patchInstance(w http.ResponseWriter, c *call) error {
	options, err := s.writeOptions(c)
	if err != nil {
		return err
	}
	data, err := s.readBody(w, c.Request)
	if err != nil {
		return err
	}
	if data == nil {
		return badBody("found none, allowed the changes as a JSON object")
	}
	var update federation.InstanceUpdate
	wrong, err := decodeStrict(data, &update)
	if err != nil {
		return err
	}
	if len(wrong) > 0 {
		return wrong
	}
	stored, err := s.opts.Registry().Update(c.Context(), c.key(), update, options)
	if err != nil {
		return err
	}
	s.replyStored(w, http.StatusOK, &stored)
	return nil
}

// replyStored answers with what was stored; 202 when etcd has yet to confirm.
func (s *Server) replyStored(w http.ResponseWriter, status int, i *federation.Instance) {
	if i.Revision == 0 {
		status = http.StatusAccepted
	} else {
		w.Header().Set("ETag", `"`+strconv.FormatInt(i.Revision, 10)+`"`)
	}
	answer := wireInstance(i)
	// What is known of its health is still true of the same address.
	if e := s.opts.Catalog.Snapshot().Endpoint(i.Key); e != nil && e.Address == i.Address {
		seen := s.wireEndpoint(e)
		answer.Health, answer.InFlight = seen.Health, seen.InFlight
		answer.Usable = seen.Usable && answer.Usable
	}
	answer.Warnings = s.warnings(i)
	s.replyJSON(w, status, answer)
}

// emptyWrite is for writes without a body.
func (s *Server) emptyWrite(w http.ResponseWriter, c *call) (registry.PutOptions, error) {
	options, err := s.writeOptions(c)
	if err != nil {
		return options, err
	}
	return options, s.emptyBody(w, c)
}

// emptyBody refuses what would be ignored, and names that no instance can
// have. Some clients send {} for nothing.
func (s *Server) emptyBody(w http.ResponseWriter, c *call) error {
	if key := c.key(); !federation.ValidName(key.Service) || !federation.ValidName(key.ID) {
		return registry.ErrNotFound
	}
	data, err := s.readBody(w, c.Request)
	if err != nil || data == nil {
		return err
	}
	wrong, err := decodeStrict(data, &struct{}{})
	if err == nil && len(wrong) > 0 {
		return wrong
	}
	return err
}

// writeOptions reads the preconditions (RFC 9110, 13.1). The revision is the
// entity tag, and it is strong.
func (s *Server) writeOptions(c *call) (registry.PutOptions, error) {
	options := registry.PutOptions{Actor: c.actor}
	if c.services != nil {
		options.Allow = func(size int) error { return s.writes.allow(c.key().Service, size) }
	}
	if c.Header.Get("If-None-Match") != "" || c.Header.Get("If-Unmodified-Since") != "" {
		return options, badHeader("If-None-Match, If-Unmodified-Since", "a precondition", "If-Match alone")
	}
	fields := c.Header.Values("If-Match")
	if len(fields) == 0 {
		return options, nil
	}
	tag := strings.TrimSpace(fields[0])
	if len(fields) > 1 || len(tag) < 2 || tag[0] != '"' || strings.IndexByte(tag[1:], '"') != len(tag)-2 {
		return options, badHeader("If-Match", federation.Quote(strings.Join(fields, ", ")), `one revision in quotes, such as "42"`)
	}
	revision, err := strconv.ParseInt(tag[1:len(tag)-1], 10, 64)
	if err != nil || revision < 1 {
		return options, registry.ErrPreconditionFailed // well formed, and no revision of anything
	}
	options.IfMatch = revision
	return options, nil
}

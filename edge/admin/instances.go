package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// view returns the current snapshot and, if etcd does not confirm it, the time since when. Until
// the edge has read etcd or its cache, view returns an error instead of an empty snapshot.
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

func (s *Server) getInstances(r *request) (any, error) {
	snap, staleSince, err := s.view()
	if err != nil {
		return nil, err
	}
	answer := api.Instances{Revision: snap.Revision, StaleSince: staleSince, Service: r.vars["service"], Instances: []api.Instance{}}
	empty, err := json.Marshal(answer)
	head := bytes.TrimSuffix(empty, []byte("]}")) // instances are the last field
	r.response.header.Set("Content-Type", api.ContentTypeJSON)
	return &instanceList{server: s, piece: head, rest: endpointsOf(snap, answer.Service)}, err
}

func endpointsOf(snap *federation.Snapshot, service string) []*federation.Endpoint {
	if view := snap.Service(service); view != nil {
		return view.Endpoints
	}
	return nil
}

func (s *Server) getInstance(r *request) (any, error) {
	snap, _, err := s.view()
	if err != nil {
		return nil, err
	}
	e := snap.Endpoint(r.key())
	if e == nil {
		return nil, registry.ErrNotFound
	}
	return s.wireEndpoint(e), nil
}

// wireEndpoint returns an instance with its health and load.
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

// usable reports whether a request could be sent to an endpoint now.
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

// wireInstance returns an instance as it is stored, with unknown health.
func wireInstance(i *federation.Instance) api.Instance {
	return api.Instance{
		Service: i.Service, ID: i.ID, Cluster: i.Cluster, Zone: i.Zone, Region: i.Region,
		Address: i.Address, Version: i.Version, Tags: i.Tags, Capacity: i.Capacity,
		Weight: i.Weight, RegisteredWeight: i.RegisteredWeight,
		Protocol: string(cmp.Or(i.Protocol, federation.HTTP1)), HealthPath: i.HealthPath, TTL: i.TTL, Draining: i.Draining, Failed: i.Failed, Stale: i.Stale,
		Owner: i.Owner, Orphaned: !i.OrphanedAt.IsZero(), OrphanedSince: i.OrphanedAt,
		Stamp: i.Stamp, Revision: i.Revision,
		Health: api.Health{Status: federation.HealthUnknown.String(), Percent: 100, Source: federation.SourceNone.String()},
		Usable: !i.Draining && !i.Failed && i.Weight > 0,
	}
}

func (s *Server) putInstance(r *request) (any, error) {
	options, err := s.writeOptions(r)
	if err != nil {
		return nil, err
	}
	data, err := s.readBody(r)
	if err != nil {
		return nil, err
	}
	instance, err := s.registration(r.key(), data)
	if err != nil {
		return nil, err
	}
	if snap := s.opts.Catalog.Snapshot(); snap.Endpoint(r.key()) == nil {
		// The limit keeps one token from filling etcd. Registrations in progress are not counted.
		if n := len(endpointsOf(snap, instance.Service)); n > 0 && n >= s.opts.MaxInstances {
			return nil, problem(http.StatusForbidden, api.ProblemLimit, "Too Many Instances", fmt.Sprintf(
				"%s has %d instances, and the edge's setting registration.max_instances_per_service allows %d: deregister some, or raise the setting at all edges",
				instance.Service, n, s.opts.MaxInstances))
		}
		r.response.status = http.StatusCreated
	}
	stored, err := s.opts.Registry().Register(r.Context(), instance, options)
	if err != nil {
		return nil, err
	}
	return s.storedInstance(r, &stored), nil
}

// registration decodes the body of a PUT and applies defaults. Its error lists all invalid fields.
func (s *Server) registration(key federation.Key, data []byte) (federation.Instance, error) {
	r := api.Registration{Protocol: string(federation.HTTP1), TTL: new(federation.Duration(api.DefaultTTL)), Weight: new(federation.DefaultWeight)}
	wrong, err := decodeStrict(data, &r)
	if err != nil {
		return federation.Instance{}, err
	}
	for _, same := range []struct{ field, body, path string }{{"service", r.Service, key.Service}, {"id", r.ID, key.ID}} {
		if same.body != "" && same.body != same.path {
			wrong = append(wrong, federation.FieldError{Field: same.field, Found: federation.Quote(same.body), Allowed: "the same value as in the path, or none"})
		}
	}
	i := federation.Instance{
		Key:      key,
		Locality: federation.Locality{Cluster: r.Cluster, Zone: r.Zone, Region: cmp.Or(r.Region, s.regionOf(r.Zone))},
		Address:  r.Address, Version: r.Version, Tags: r.Tags, Weight: *r.Weight, Capacity: r.Capacity,
		Protocol: federation.Protocol(r.Protocol), HealthPath: r.HealthPath, Draining: r.Draining, TTL: *r.TTL,
	}
	wrong = addFieldErrors(wrong, i.Validate())
	wrong = addFieldErrors(wrong, s.checkAddress(i.Zone, i.Address))
	if len(wrong) > 0 {
		return federation.Instance{}, wrong
	}
	return i, nil
}

// addFieldErrors appends the field errors in err, except for fields that already have an error:
// a field that could not be decoded has its zero value, which would be reported again.
func addFieldErrors(known federation.FieldErrors, err error) federation.FieldErrors {
	all := known
	found, _ := errors.AsType[federation.FieldErrors](err)
	for _, e := range found {
		if e.Field == "healthPath" { // its name in etcd
			e.Field = "health_path"
		}
		if !slices.ContainsFunc(known, func(k federation.FieldError) bool { return k.Field == e.Field }) {
			all = append(all, e)
		}
	}
	return all
}

// regionOf returns the region of a zone's edges, or "" if it is unknown.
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

// checkAddress rejects addresses that the catalog denies or registration.allowed_cidrs lacks.
func (s *Server) checkAddress(zone, address string) error {
	reject := func(allowed string) error {
		return federation.FieldErrors{{Field: "address", Found: federation.Quote(address), Allowed: allowed}}
	}
	if reason := s.opts.Catalog.DenyAddress(zone, address); reason != "" {
		return reject("no " + reason)
	}
	at, _ := netip.ParseAddrPort(address) // the catalog allows no other form
	names := make([]string, len(s.opts.AllowedAddresses))
	for i, prefix := range s.opts.AllowedAddresses {
		if prefix.Contains(at.Addr().Unmap()) {
			return nil
		}
		names[i] = prefix.String()
	}
	return reject("an address in the edge's setting registration.allowed_cidrs, which is [" + strings.Join(names, ", ") + "]")
}

func (s *Server) deleteInstance(r *request) (any, error) {
	options, err := s.writeOptions(r)
	if err != nil {
		return nil, err
	}
	if err := s.checkEmptyBody(r); err != nil {
		return nil, err
	}
	queued, err := s.opts.Registry().Deregister(r.Context(), r.key(), options)
	if queued {
		r.response.status = http.StatusAccepted
		return api.Deregistration{Queued: true}, err
	}
	r.response.status = http.StatusNoContent
	return nil, err
}

func (s *Server) postHeartbeat(r *request) (any, error) {
	if err := s.checkEmptyBody(r); err != nil {
		return nil, err
	}
	if err := s.opts.Registry().Heartbeat(r.Context(), r.key()); err != nil {
		return nil, err
	}
	if e := s.opts.Catalog.Snapshot().Endpoint(r.key()); e != nil {
		return s.wireEndpoint(e), nil
	}
	r.response.status = http.StatusNoContent
	return nil, nil
}

func (s *Server) patchInstance(r *request) (any, error) {
	options, err := s.writeOptions(r)
	if err != nil {
		return nil, err
	}
	data, err := s.readBody(r)
	if err != nil {
		return nil, err
	}
	var update federation.InstanceUpdate
	wrong, err := decodeStrict(data, &update)
	if err != nil {
		return nil, err
	}
	if len(wrong) > 0 {
		return nil, wrong
	}
	stored, err := s.opts.Registry().Update(r.Context(), r.key(), update, options)
	if err != nil {
		return nil, err
	}
	return s.storedInstance(r, &stored), nil
}

// storedInstance returns the response to a write. It sets the ETag, or status 202 if the write is
// queued.
func (s *Server) storedInstance(r *request, i *federation.Instance) api.Instance {
	if i.Revision == 0 {
		r.response.status = http.StatusAccepted
	} else {
		r.response.header.Set("ETag", `"`+strconv.FormatInt(i.Revision, 10)+`"`)
	}
	answer := wireInstance(i)
	// The known health still applies if the address is the same.
	if e := s.opts.Catalog.Snapshot().Endpoint(i.Key); e != nil && e.Address == i.Address {
		seen := s.wireEndpoint(e)
		answer.Health, answer.InFlight = seen.Health, seen.InFlight
		answer.Usable = seen.Usable && answer.Usable
	}
	answer.Warnings = s.warnings(i)
	return answer
}

// checkEmptyBody rejects invalid instance names, and any body except {}, which some clients send.
func (s *Server) checkEmptyBody(r *request) error {
	if key := r.key(); !federation.ValidName(key.Service) || !federation.ValidName(key.ID) {
		return registry.ErrNotFound
	}
	data, err := s.readBody(r)
	if err != nil || data == nil {
		return err
	}
	wrong, err := decodeStrict(data, &struct{}{})
	if err == nil && len(wrong) > 0 {
		return wrong
	}
	return err
}

// writeOptions reads the preconditions (RFC 9110, 13.1). The revision is a strong entity tag.
func (s *Server) writeOptions(r *request) (registry.PutOptions, error) {
	options := registry.PutOptions{Author: r.actor}
	if r.token.services != nil {
		options.Allow = func(size int) error { return s.writes.allow(r.key().Service, size) }
	}
	if r.Header.Get("If-None-Match") != "" || r.Header.Get("If-Unmodified-Since") != "" {
		return options, badHeader("If-None-Match, If-Unmodified-Since", "a precondition", "If-Match alone")
	}
	fields := r.Header.Values("If-Match")
	if len(fields) == 0 {
		return options, nil
	}
	tag := strings.TrimSpace(fields[0])
	if len(fields) > 1 || len(tag) < 2 || tag[0] != '"' || strings.IndexByte(tag[1:], '"') != len(tag)-2 {
		return options, badHeader("If-Match", federation.Quote(strings.Join(fields, ", ")), `one revision in quotes, such as "42"`)
	}
	revision, err := strconv.ParseInt(tag[1:len(tag)-1], 10, 64)
	if err != nil || revision < 1 {
		return options, registry.ErrPreconditionFailed // a valid entity tag that cannot match
	}
	options.IfMatch = revision
	return options, nil
}

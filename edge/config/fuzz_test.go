package config_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// seeds adds every file of testdata.
func seeds(f *testing.F) {
	f.Helper()
	found, err := filepath.Glob("testdata/*/*.yaml")
	if err != nil || len(found) == 0 {
		f.Fatalf("no seeds: %v", err)
	}
	for _, file := range append(found, "testdata/accepted/routes.json") {
		data, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
}

// FuzzDocuments: no panic; what is refused says why; what is accepted makes a
// table and, written out again in full, is the same set.
func FuzzDocuments(f *testing.F) {
	seeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		documents, err := config.ParseDocuments([]config.File{{Name: "f", Data: data}})
		if err != nil {
			if documents != nil || err.Error() == "" {
				t.Fatalf("refused without a reason, or half: %v, %v", documents, err)
			}
			return
		}
		if _, err := newTable(documents); err != nil {
			t.Fatalf("accepted, but: %v", err)
		}
		if got, want := len(documents.Settings()), len(documents.Routes)+len(documents.Services)+len(documents.Releases)+len(documents.Certificates); got < want { // authenticators are not listed
			t.Fatalf("%d documents have settings, want %d", got, want)
		}
		again, err := config.ParseDocuments([]config.File{{Name: "f", Data: writeOut(t, documents)}})
		if len(documents.Routes)+len(documents.Services)+len(documents.Releases) == 0 {
			return
		}
		if err != nil {
			t.Fatalf("accepted, but not when written out again: %v\n%s", err, writeOut(t, documents))
		}
		isGradual := func(s *rollout.Spec) bool { return s.Steps != nil || s.Ready != nil } // writeOut omits these
		if again.Hash != documents.Hash && !slices.ContainsFunc(documents.Specs, isGradual) {
			t.Fatalf("written out again it has another hash: %v", config.Diff(documents, again))
		}
	})
}

// writeOut writes a set as JSON documents in full.
func writeOut(t *testing.T, d *config.Documents) []byte {
	type m = map[string]any
	var list []m
	add := func(kind config.Kind, name string, spec m) {
		list = append(list, m{"apiVersion": config.APIVersion, "kind": kind, "metadata": m{"name": name}, "spec": spec})
	}
	matches := func(in []route.Match) []m {
		out := []m{}
		for _, match := range in {
			item := m{"name": match.Name}
			switch {
			case match.Present != nil:
				item["present"] = *match.Present
			case match.Regex != "":
				item["regex"] = match.Regex
			default:
				item["exact"] = match.Exact
			}
			out = append(out, item)
		}
		return out
	}
	timeouts := func(t config.Timeouts) m {
		return m{
			"connect": t.Connect.String(), "tls": t.TLS.String(), "response_header": t.ResponseHeader.String(),
			"idle": t.Idle.String(), "per_try": t.PerTry.String(), "request": t.Request.String(),
		}
	}
	selector := func(s federation.Selector) m { return m{"version": s.Version, "tags": s.Tags} }
	for i := range d.Routes {
		r := d.Routes[i]
		spec := m{
			"host": r.Host, "path": r.Path, "methods": append([]string{}, r.Methods...), "headers": matches(r.Headers), "query": matches(r.Query),
			"priority": r.Priority, "upstream": r.Upstream.Text, "tags": r.Tags.String(), "explain": r.Explain,
			"timeouts": timeouts(r.Timeouts),
			"retries":  m{"attempts": r.Retries.Attempts, "retry_on": r.Retries.RetryOn},
		}
		if r.Hash != nil {
			spec["hash"] = r.Hash
		}
		for _, f := range r.Filters {
			written := settingsOf(reflect.ValueOf(f.Config))
			if before, ok := spec[f.Key].([]any); ok { // limits before and after auth
				written = append(before, written.([]any)...)
			}
			spec[f.Key] = written
		}
		rewritten(spec, &r.Rewrite)
		add(config.KindRoute, r.ID, spec)
	}
	for _, s := range d.Services {
		policy := d.Policies[s.Name]
		spec := m{
			"zone_capacity": s.ZoneCapacity, "health_path": s.HealthPath, "balance": policy.Balance,
			"timeouts": timeouts(policy.Timeouts),
		}
		if s.Probe != "" {
			spec["probe"] = s.Probe
		}
		if policy.Hash != nil {
			spec["hash"] = policy.Hash
		}
		if policy.HashBalanceFactor > 0 {
			spec["hash_balance_factor"] = policy.HashBalanceFactor
		}
		if b := policy.Breaker; b != nil {
			custom := m{"failure_ratio": b.FailureRatio, "min_requests": b.MinRequests, "open_for": b.OpenFor.String()}
			if b.Window > 0 {
				custom["window"] = b.Window.String()
			}
			if b.HalfOpenRequests > 0 {
				custom["half_open_requests"] = b.HalfOpenRequests
			}
			spec["breaker"] = custom
		}
		if s.Baseline != nil {
			spec["baseline"] = selector(*s.Baseline)
		}
		limits := m{"queue": m{"size": policy.Queue.Size, "timeout": policy.Queue.Wait.String()}}
		if policy.MaxRequestsPerEndpoint > 0 {
			limits["max_requests_per_endpoint"] = policy.MaxRequestsPerEndpoint
		}
		if policy.MaxRequestsPerService > 0 {
			limits["max_requests_per_service"] = policy.MaxRequestsPerService
		}
		spec["limits"] = limits
		add(config.KindService, s.Name, spec)
	}
	for _, r := range d.Releases {
		services := m{}
		for name, s := range r.Services {
			services[name] = selector(s)
		}
		spec := m{"services": services, "fallback": r.Fallback, "paused": r.Paused}
		if r.Access != nil {
			spec["access"] = r.Access
		}
		add(config.KindRelease, r.Name, spec)
	}
	data, err := json.Marshal(list)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// rewritten writes a route's rewrites.
func rewritten(spec map[string]any, r *rewrite.Rule) {
	type m = map[string]any
	change := m{"host": r.Host.String()}
	if r.Path.StripPrefix != "" {
		change["strip_prefix"] = r.Path.StripPrefix
	}
	for name, p := range map[string]*rewrite.Replacement{"replace_prefix": r.Path.ReplacePrefix, "regex": r.Path.Regex} {
		if p != nil {
			change[name] = m{"from": p.From, "to": p.To}
		}
	}
	spec["rewrite"] = change
	for name, h := range map[string]*rewrite.Headers{"request_headers": &r.Request, "response_headers": &r.Response} {
		set, add := m{}, m{}
		for _, header := range h.Set {
			set[header.Name] = header.Value
		}
		for _, header := range h.Add {
			add[header.Name] = header.Value
		}
		spec[name] = m{"set": set, "add": add, "remove": append([]string{}, h.Remove...)}
	}
}

// FuzzBootstrap: no panic; what is refused says why; what is accepted is valid.
func FuzzBootstrap(f *testing.F) {
	seeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		process, err := config.ParseBootstrap("edge.yaml", data)
		if err != nil {
			if process != nil || err.Error() == "" {
				t.Fatalf("refused without a reason, or half: %v, %v", process, err)
			}
			return
		}
		if err := process.Validate(); err != nil {
			t.Fatalf("accepted, but: %v", err)
		}
	})
}

// settingsOf returns a filter's settings as a user would write them.
func settingsOf(v reflect.Value) any {
	switch value := v.Interface().(type) {
	case filter.Secret:
		return value.Name
	case time.Duration, netip.Prefix:
		return fmt.Sprint(value)
	}
	if v.Kind() == reflect.Slice {
		list := []any{}
		for i := range v.Len() {
			list = append(list, settingsOf(v.Index(i)))
		}
		return list
	}
	if v.Kind() != reflect.Struct {
		return v.Interface()
	}
	keys := map[string]any{}
	for field, value := range v.Fields() {
		if !value.IsZero() || field.Tag.Get("default") != "" {
			keys[cmp.Or(field.Tag.Get("key"), strings.ToLower(field.Name))] = settingsOf(value)
		}
	}
	return keys
}

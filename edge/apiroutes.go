package edge

import (
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/federation"
)

func (d documents) Routes() api.Routes {
	docs := d.edge.config.Documents()
	all := api.Routes{Config: docs.Hash, Routes: make([]api.Route, 0, len(docs.Routes))}
	for _, r := range docs.Routes {
		all.Routes = append(all.Routes, apiRoute(r))
	}
	return all
}

func apiRoute(r *config.Route) api.Route {
	result := api.Route{
		ID: r.ID, Host: r.Host, Path: r.Path, Methods: r.Methods, Priority: r.Priority,
		Upstream: r.Upstream.Text, Service: r.Service, Tags: r.Tags.String(), Explain: r.Explain, Preview: r.Preview, Auth: r.AuthText(),
		Timeouts: api.Timeouts{
			Connect: federation.Duration(r.Timeouts.Connect), TLS: federation.Duration(r.Timeouts.TLS),
			ResponseHeader: federation.Duration(r.Timeouts.ResponseHeader), Idle: federation.Duration(r.Timeouts.Idle),
			PerTry: federation.Duration(r.Timeouts.PerTry), Request: federation.Duration(r.Timeouts.Request),
		},
		Retries: r.Retries.Attempts, File: r.File, Line: r.Line,
	}
	for _, m := range r.Headers {
		result.Headers = append(result.Headers, api.Match(m))
	}
	for _, m := range r.Query {
		result.Query = append(result.Query, api.Match(m))
	}
	for _, f := range r.FilterChain() {
		result.Filters = append(result.Filters, f.Key)
		limits, _ := f.Config.(ratelimit.Limits)
		for _, l := range limits {
			result.RateLimits = append(result.RateLimits, api.RateLimit{RPM: l.RPM + 60*l.RPS, Burst: l.Rate().Burst, Key: l.Key, Global: l.Scope == ratelimit.ScopeGlobal})
		}
	}
	if result.RateLimits != nil {
		result.RateLimit = &result.RateLimits[0]
	}
	rule := &r.Rewrite
	if !rule.Path.Empty() || rule.Host != rewrite.HostKeep {
		result.Rewrite = &api.Rewrite{
			StripPrefix: rule.Path.StripPrefix, ReplacePrefix: (*api.Replacement)(rule.Path.ReplacePrefix),
			Regex: (*api.Replacement)(rule.Path.Regex), Host: rule.Host.String(),
		}
		result.Rewrite.SamplePath, result.Rewrite.SampleUpstreamPath, _ = r.SampleRewrite()
	}
	result.RequestHeaders, result.ResponseHeaders = apiHeaders(&rule.Request), apiHeaders(&rule.Response)
	return result
}

func apiHeaders(h *rewrite.Headers) *api.HeaderChanges {
	if h.Empty() {
		return nil
	}
	return &api.HeaderChanges{Set: apiValues(h.Set), Add: apiValues(h.Add), Remove: h.Remove}
}

func apiValues(headers []rewrite.Header) map[string]string {
	values := make(map[string]string, len(headers))
	for _, header := range headers {
		values[header.Name] = header.Value
	}
	return values
}

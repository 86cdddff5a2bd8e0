package edge

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"

	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/federation"
)

// explainer converts between the API's and the gateway's explanations.
type explainer struct{ edge *Edge }

var _ admin.Explainer = explainer{}

func (e explainer) Explain(r api.ExplainRequest) api.Explanation {
	q := gateway.Query{Method: r.Method, Host: r.Host, Path: r.Path, Query: r.Query}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) { // the first of several fields counts
		q.Header = append(q.Header, exchange.Field{Name: name, Value: r.Headers[name]})
	}
	if r.Tag != "" {
		q.Header = append(q.Header, exchange.Field{Name: exchange.FieldXReleaseTag.String(), Value: r.Tag})
	}
	q.Peer, _ = netip.ParseAddr(r.ClientIP) // the API has validated it
	return e.answer(e.edge.gateway.Explain(q))
}

func (e explainer) answer(x gateway.Explanation) api.Explanation {
	result := api.Explanation{
		Outcome: outcomeOf(&x), Status: x.Status, Detail: x.Detail,
		Route: x.Route, Service: x.Service, User: x.User, Release: x.Release, Subset: x.Subset, Reason: x.Reason,
		RejectedTag: x.RejectedTag, RejectedTagReason: x.RejectedTagReason,
	}
	if x.UpstreamPath != "" {
		result.Path, result.UpstreamPath, result.UpstreamHost = x.Path, x.UpstreamPath, x.UpstreamHost
	}
	if x.Chosen != nil {
		candidate := apiCandidate(*x.Chosen)
		result.Endpoint, result.Rung, result.Zone = &candidate, x.Chosen.Rung, x.Chosen.Instance.Zone
	}
	for _, near := range x.NearMisses {
		result.NearMisses = append(result.NearMisses, api.NearMiss{Route: near.Route.ID, Needs: near.Needs})
	}
	for _, s := range x.Steps {
		result.Steps = append(result.Steps, api.Step{
			Rung: s.Rung, Subset: s.Subset, Zone: s.Zone, SharePercent: s.SharePercent,
			Registered: s.Registered, Usable: s.Usable, Draining: s.Draining,
			Unhealthy: s.Unhealthy + s.Ejected, Full: s.NotAdmitting + s.BreakerOpen, Unreachable: s.Unreachable,
			Through: s.Through, Demoted: s.Demoted, Reason: s.Why + e.example(s.Example),
		})
	}
	for _, next := range x.Next {
		result.Next = append(result.Next, apiCandidate(next))
	}
	return result
}

// example returns why one of a step's instances is unhealthy.
func (e explainer) example(endpoint *federation.Endpoint) string {
	if endpoint == nil {
		return ""
	}
	reason := e.edge.catalog.Judgement(endpoint).Reason
	if reason == "" {
		return ""
	}
	return "; " + endpoint.ID + ": " + reason
}

func apiCandidate(c forward.Choice) api.Candidate {
	i := c.Instance
	return api.Candidate{ID: i.ID, Zone: i.Zone, Address: i.Address, Version: i.Version, Rung: c.Rung, Through: c.Through}
}

func outcomeOf(x *gateway.Explanation) string {
	switch x.Status {
	case 0:
		if x.Waits {
			return api.OutcomeQueued
		}
		return api.OutcomeRouted
	case http.StatusNotFound:
		return api.OutcomeNoRoute
	case http.StatusMethodNotAllowed:
		return api.OutcomeMethodNotAllowed
	case http.StatusBadRequest:
		return api.OutcomeBadRequest
	case http.StatusServiceUnavailable:
		return api.OutcomeUnavailable
	}
	return api.OutcomeLocalReply
}

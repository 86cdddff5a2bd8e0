package edge

import (
	"net/http"
	"net/netip"
	"slices"

	"github.com/grayfed/grayfed/edge/admin"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/federation"
)

// explainer has the gateway decide on a request that was not made.
type explainer struct{ edge *Edge }

var _ admin.Explainer = explainer{}

func (e explainer) Explain(r api.ExplainRequest) api.Explanation {
	q := gateway.Query{Method: r.Method, Host: r.Host, Path: r.Path, Query: r.Query}
	for name, value := range r.Headers {
		q.Header = append(q.Header, exchange.Field{Name: name, Value: value, ID: exchange.LookupField(name)})
	}
	// A map has no order, and the first of several fields counts.
	slices.SortFunc(q.Header, func(a, b exchange.Field) int {
		switch {
		case a.Name < b.Name:
			return -1
		case a.Name > b.Name:
			return 1
		}
		return 0
	})
	if r.Tag != "" {
		tag := exchange.FieldXReleaseTag
		q.Header = append(q.Header, exchange.Field{Name: tag.String(), Value: r.Tag, ID: tag})
	}
	// Validated by the API; no address is nobody who is trusted.
	q.Peer, _ = netip.ParseAddr(r.ClientIP)
	return e.answer(e.edge.gateway.Explain(q))
}

func (e explainer) answer(x gateway.Explanation) api.Explanation {
	told := api.Explanation{
		Outcome: outcomeOf(&x), Status: x.Status, Detail: x.Detail,
		Route: x.Route, Service: x.Service, Release: x.Release, Subset: x.Subset, Reason: x.Reason,
	}
	if x.UpstreamPath != "" {
		told.Path, told.UpstreamPath, told.UpstreamHost = x.Path, x.UpstreamPath, x.UpstreamHost
	}
	if x.Chosen != nil {
		candidate := apiCandidate(*x.Chosen)
		told.Endpoint, told.Rung, told.Zone = &candidate, x.Chosen.Rung, x.Chosen.Instance.Zone
	}
	for _, near := range x.NearMisses {
		told.NearMisses = append(told.NearMisses, api.NearMiss{Route: near.Route.ID, Needs: near.Needs})
	}
	for _, s := range x.Steps {
		told.Steps = append(told.Steps, api.Step{
			Rung: s.Rung, Subset: s.Subset, Zone: s.Zone, SharePercent: s.SharePercent,
			Registered: s.Registered, Usable: s.Usable, Draining: s.Draining,
			// What requests have ejected a moment ago is unhealthy to people.
			Unhealthy: s.Unhealthy + s.Ejected, Full: s.NotAdmitting + s.BreakerOpen, Unreachable: s.Unreachable,
			Through: s.Through, Demoted: s.Demoted, Reason: s.Why + e.example(s.Example),
		})
	}
	for _, next := range x.Next {
		told.Next = append(told.Next, apiCandidate(next))
	}
	return told
}

// example says why one of a step's instances is unhealthy.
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

func apiCandidate(c gateway.Choice) api.Candidate {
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
	}
	return api.OutcomeUnavailable
}

package main

import (
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

var theFederation = api.Federation{
	Edge: "az1-edge", Revision: 42, Digest: "8c1f0e9d7b6a5c4d3e2f1a0b9c8d7e6f", Clock: 977, Instances: 4, Unhealthy: 1,
	Edges: []api.Edge{
		{ID: "az1-edge", Zone: "az1", Region: "east", Status: "alive", Incarnation: 1, Data: "127.0.0.1:8081", Admin: "http://127.0.0.1:9081",
			Revision: 42, Clock: 977, Digest: "8c1f0e9d7b6a5c4d3e2f1a0b9c8d7e6f", Config: "878f63c87b3700886194d774e296796a", LagMS: 3, ViewAgeMS: 12},
		{ID: "az2-edge", Zone: "az2", Region: "east", Status: "dead", Incarnation: 1,
			Revision: 40, Clock: 970, Digest: "1111111111111111", Config: "878f63c87b3700886194d774e296796a", ViewAgeMS: 61500},
		{ID: "az3-edge", Zone: "az3", Region: "south", Status: "unknown"},
	},
	Registry: api.Registry{
		Synced: true, StaleSince: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), ViewAgeMS: 2500, Registered: true, Owned: 2, Orphans: 1, Stale: 1, Queued: 1,
		Error: "watch: connection refused",
	},
	Documents: api.Documents{
		Hash: "878f63c87b3700886194d774e296796a", AppliedAt: time.Date(2026, 1, 2, 2, 0, 0, 0, time.UTC), Error: `documents.yaml:3:5: spec.path: found "x", allowed a path`,
		Warnings: []string{`documents.yaml:9:1: spec.services.users: found a selector that overlaps the baseline, allowed selectors that no instance matches twice`},
	},
	SettingsError: `edge.yaml:7:3: listen.adress: found an unknown field, allowed address`,
}

var theServices = api.Services{Revision: 42, Services: []api.Service{
	{Name: "idle-service", Zones: map[string]int{}, Versions: map[string]int{}, Baseline: &federation.Selector{}, BaselineInstances: new(0)},
	{Name: "user-service", Instances: 4, Usable: 2, Unhealthy: 1, Draining: 1,
		Zones: map[string]int{"az2": 1, "az1": 3}, Versions: map[string]int{"v1": 2, "v2-beta": 1, "": 1},
		Baseline: &federation.Selector{Version: "v1", Tags: map[string]string{"track": "stable", "a": "b"}}, BaselineInstances: new(2),
		Releases: []string{"v2-beta", "v3"}},
}}

var theInstances = []api.Instance{
	{Service: "user-service", ID: "az1-v1", Zone: "az1", Region: "east", Address: "10.0.0.1:8080", Version: "v1", Weight: 100, Protocol: "http/1.1",
		TTL: federation.Duration(5 * time.Second), Owner: "az1-edge", Stamp: federation.Stamp{Lamport: 7, Origin: "az1-edge"}, Revision: 12,
		Health: api.Health{Status: "healthy", Percent: 100, Source: "own"}, Usable: true, InFlight: 3},
	{Service: "user-service", ID: "az1-v2-beta", Zone: "az1", Region: "east", Address: "10.0.0.2:8080", Version: "v2-beta", Weight: 50, RegisteredWeight: new(100), Draining: true,
		Protocol: "h2c", Owner: "az1-edge", Revision: 13, Health: api.Health{Status: "recovering", Percent: 40, Source: "zone", Observer: "az2-edge", Reason: "GET /healthz: 404"}},
	{Service: "user-service", ID: "odd", Zone: "az1", Address: "[fd00::7]:80", Protocol: "http/1.1", Owner: "az9-edge", Orphaned: true, Failed: true,
		Health: api.Health{Status: "unhealthy", Source: "own", Observer: "az1-edge", Reason: "connect [fd00::7]:80: connection refused",
			OtherObservers: []api.Observation{{Edge: "az3-edge", Status: "recovering", Reason: "GET /healthz: no response within 2s"}}}},
	{Service: "user-service", ID: "az2-v1", Zone: "az2", Region: "east", Address: "10.0.1.1:8080", Version: "v1", Weight: 100, Protocol: "http/1.1", Owner: "az2-edge", Stale: true, Revision: 14,
		Tags: map[string]string{"number": "1", "yes": "true"}, Health: api.Health{Status: "unknown", Source: "none"}, Usable: true},
}

var theReleases = api.Releases{Revision: 42, Releases: []api.Release{
	{Name: "v2-beta", Fallback: federation.Permissive, Services: map[string]api.Canaries{
		"user-service": {Selector: federation.Selector{Version: "v2-beta"}, Instances: 2, Usable: 1, Zones: map[string]int{"az1": 0, "az2": 1}},
		"order":        {Selector: federation.Selector{Tags: map[string]string{"track": "canary"}}, Zones: map[string]int{}},
	}, Steps: []rollout.Step{{Percent: 0.5}, {Percent: 100}}, Status: api.ReleaseStatus{Phase: rollout.Running, Percent: 0.5, Step: 1}},
	{Name: "v3", Fallback: federation.Strict, Paused: true, Services: map[string]api.Canaries{
		"user-service": {Selector: federation.Selector{Version: "v3"}, Zones: map[string]int{}},
	}, Status: api.ReleaseStatus{Phase: rollout.Idle}},
}}

var theRoutes = api.Routes{Config: "878f63c87b3700886194d774e296796a", Routes: []api.Route{
	{ID: "api-v1-users", Path: "/api/v1/users/**", Methods: []string{"GET", "POST"}, Upstream: "user-service", Service: "user-service", Tags: "any", Explain: true,
		RateLimit: &api.RateLimit{RPM: 1000, Burst: 200}, Timeouts: api.Timeouts{Request: federation.Duration(3 * time.Second)}, Retries: 1, File: "documents.yaml", Line: 17},
	{ID: "beta", Host: "*.example.com", Path: "/beta", Priority: 10, Upstream: "http://127.0.0.1:80", Service: "127.0.0.1:80", Tags: "trusted",
		Headers: []api.Match{{Name: "x-tenant", Exact: "acme"}, {Name: "x-beta", Present: new(false)}, {Name: "x-any", Present: new(true)}},
		Query:   []api.Match{{Name: "debug", Regex: "[01]"}}},
}}

var explanation = api.Explanation{
	Outcome: api.OutcomeRouted, Route: "api-v1-users", Service: "user-service", Release: "v2-beta", Subset: "v2-beta",
	Rung: "canary-cross-zone", Zone: "az2", Reason: "in-release",
	Path: "/api/v1/users/42", UpstreamPath: "/users/42", UpstreamHost: "users.internal",
	Endpoint: &api.Candidate{ID: "az2-v2-beta", Zone: "az2", Address: "10.0.1.2:8080", Version: "v2-beta", Rung: "canary-cross-zone", Through: "edge-2"},
	Steps: []api.Step{
		{Rung: "canary-local", Subset: "v2-beta", Zone: "az1", Registered: 2, Draining: 1, Unhealthy: 1, Reason: "1 drains, 1 is unhealthy"},
		{Rung: "canary-cross-zone", Subset: "v2-beta", Zone: "az2", SharePercent: 66.6666, Registered: 2, Usable: 1, Full: 1, Through: "edge-2", Reason: "selected"},
		{Rung: "canary-cross-zone", Subset: "v2-beta", Zone: "az3", SharePercent: 33.3333, Registered: 1, Demoted: true},
		{Rung: "baseline-local", Subset: "baseline", Zone: "az1", Registered: 1, Usable: 1, Reason: "not reached"},
	},
	Next: []api.Candidate{
		{ID: "az1-v1", Zone: "az1", Address: "10.0.0.1:8080", Version: "v1", Rung: "baseline-local"},
		{ID: "odd", Zone: "az1", Address: "[fd00::7]:80", Rung: "baseline-local"},
	},
	NearMisses: []api.NearMiss{
		{Route: "acme", Needs: []string{"host shop.example.com (yours is api.example.com)", "header x-tenant: acme"}}, {Route: "website"},
	},
}

var theEvents = api.Events{Events: []api.Event{
	{ID: "a-1", Type: api.EventInstanceAdopted, Time: time.Date(2026, 1, 2, 3, 4, 5, 600, time.UTC), Service: "user-service", Instance: "az2-v1", Owner: "az1-edge", PreviousOwner: "az2-edge"},
	{ID: "a-2", Type: api.EventInstanceEjected, Time: time.Date(2026, 1, 2, 3, 4, 6, 0, time.UTC), Service: "user-service", Instance: "az1-v1", Detail: "GET /healthz: 404"},
	{ID: "a-3", Type: api.EventEdge, Time: time.Date(2026, 1, 2, 3, 4, 7, 0, time.UTC), Edge: "az2-edge", Zone: "az2", Status: "dead"},
	{ID: "a-4", Type: api.EventZoneDemoted, Time: time.Date(2026, 1, 2, 3, 4, 7, 0, time.UTC), Zone: "az2"},
	{ID: "a-5", Type: api.EventReleaseChanged, Time: time.Date(2026, 1, 2, 3, 4, 8, 0, time.UTC), Release: "v2-beta", Generation: 3, Author: "ann", Status: "paused", Detail: "10%: until\x1b[2J\u009b noon"},
}}

var theFailover = api.Failover{
	Edge: "az1-edge", Zone: "az1", Role: "primary",
	Decision: &api.FailoverDecision{InService: true, Weight: 50, Reason: "serving", Since: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)},
	Consul:   api.FailoverConsul{Configured: true, Registered: true, ConfirmedMS: 4200, Error: "agent: connection refused"},
	DNS:      &api.FailoverDNS{Domain: "example.com", Address: "127.0.0.1:8600", TTLMS: 1000},
	Entries: []api.FailoverEntry{
		{Edge: "az1-edge", Zone: "az1", Role: "primary", Addresses: []string{"203.0.113.5", "2001:db8::5"}, Port: 443, Weight: 50, State: "in_service",
			Consul: "alive", Gossip: "alive", Probe: "alive", SharePercent: 58.8},
		{Edge: "az2-edge", Zone: "az2", Role: "primary", Addresses: []string{"203.0.113.6"}, Port: 443, Weight: 35, State: "in_service",
			Consul: "unknown", Gossip: "alive", Probe: "unknown", SharePercent: 41.2},
		{Edge: "az3-edge", Zone: "az3", Role: "standby", Addresses: []string{"203.0.113.7"}, Port: 443, Weight: 50, State: "waiting",
			Consul: "dead", Gossip: "alive", Probe: "alive"},
	},
}

var theConfig = api.Config{
	File: "/etc/grayfed/edge.yaml",
	Settings: []api.Setting{
		{Key: "id", Value: "az1-edge", Source: "variable", Line: 1, From: "ZONE, NAME"},
		{Key: "region", Source: "secret", Line: 3, From: "/run/region"},
		{Key: "listen.address", Value: ":8081", Source: "file", Line: 12},
		{Key: "listen.max_connections", Value: 50000, Source: "default"},
		{Key: "listen.http2", Value: true, Source: "default"},
		{Key: "gossip.bind", Value: "127.0.0.1:7946", Source: "default"},
		{Key: "gossip.advertise", Value: "127.0.0.1:7946", Source: "derived", From: "gossip.bind"},
		{Key: "gossip.peers", Value: []string{"a:1", "b:2"}, Source: "file", Line: 20},
		{Key: "failover.port", Source: "default", From: "the port of listen"},
	},
	NeedRestart:   []string{`listen.address: ":8081" -> ":8082"`, "region: another secret"},
	SettingsError: `edge.yaml:7:3: listen.adress: found an unknown field, allowed address`,
	Documents: api.Documents{
		Hash: "0123456789abcdef0123456789abcdef", AppliedAt: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Error: "routes.yaml:3:9: [0].path: found \"x\", allowed a path beginning with /",
	},
	Contents: []api.DocumentSettings{{
		Kind: "Route", Name: "api-v1-users", File: "/etc/grayfed/documents/routes.yaml", Line: 4,
		Settings: []api.Setting{
			{Key: "priority", Value: 0, Source: "default"},
			{Key: "timeouts.idle", Value: "5s", Source: "derived", From: "Service/users"},
		},
	}},
}

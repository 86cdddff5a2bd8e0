package admin

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/mux"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// endpoint is one operation of the API.
type endpoint struct {
	method    string // GET includes HEAD
	path      string
	write     bool // needs the role write or register
	workspace bool // a token for a workspace may write; unless the path names one, the handler calls authorizeFor
	dryRun    bool // a token with the role diff may call it
	preview   bool // needs the role write, or preview for the service
	health    bool // is also served by the health listener
	public    bool // needs no token on the admin listener
	heartbeat bool // counts as a heartbeat of the instance
	serve     handlerFunc
}

// handlerFunc answers a request. The result is sent as JSON, unless it is nil or an exchange.Body.
// The status is 200 unless the handler sets another. An error is sent as a problem document.
type handlerFunc func(*Server, *request) (result any, err error)

// request is a request to the API, and its response.
type request struct {
	*http.Request
	response response
	vars     map[string]string // from the path
	endpoint *endpoint         // nil if there is none, or authentication failed
	token    token
	actor    string // the caller's address and token, recorded as the author of changes
	// claimSlot assigns the connection to a token, and reports whether it may stay open.
	claimSlot func(owner string) bool
}

// key returns the instance that the path names.
func (r *request) key() federation.Key {
	return federation.Key{Service: r.vars["service"], ID: r.vars["id"]}
}

// allEndpoints returns the operations that openapi.json describes.
func allEndpoints() []endpoint {
	const instance = "/v1/services/{service}/instances/{id}"
	const workspace = "/v1/workspaces/{workspace}"
	return []endpoint{
		{method: http.MethodGet, path: "/v1/federation", serve: (*Server).getFederation},
		{method: http.MethodGet, path: "/v1/services", serve: (*Server).getServices},
		{method: http.MethodGet, path: "/v1/services/{service}/instances", serve: (*Server).getInstances},
		{method: http.MethodGet, path: instance, serve: (*Server).getInstance},
		{method: http.MethodPut, path: instance, write: true, heartbeat: true, serve: (*Server).putInstance},
		{method: http.MethodPatch, path: instance, write: true, serve: (*Server).patchInstance},
		{method: http.MethodDelete, path: instance, write: true, serve: (*Server).deleteInstance},
		{method: http.MethodPost, path: instance + "/heartbeat", write: true, heartbeat: true, serve: (*Server).postHeartbeat},
		{method: http.MethodGet, path: "/v1/services/{service}/preview", preview: true, serve: (*Server).getPreview},
		{method: http.MethodGet, path: "/v1/history/instances", serve: (*Server).getInstanceHistory},
		{method: http.MethodGet, path: "/v1/history/instances/{service}", serve: (*Server).getInstanceHistory},
		{method: http.MethodGet, path: "/v1/history/instances/{service}/{id}", serve: (*Server).getInstanceHistory},
		{method: http.MethodGet, path: "/v1/releases", serve: (*Server).getReleases},
		{method: http.MethodGet, path: "/v1/releases/{name}", serve: (*Server).getRelease},
		{method: http.MethodPost, path: "/v1/releases/{name}/start", write: true, workspace: true, serve: commandRelease(rollout.CommandStart)},
		{method: http.MethodPost, path: "/v1/releases/{name}/promote", write: true, workspace: true, serve: commandRelease(rollout.CommandPromote)},
		{method: http.MethodPost, path: "/v1/releases/{name}/pause", write: true, workspace: true, serve: commandRelease(rollout.CommandPause)},
		{method: http.MethodPost, path: "/v1/releases/{name}/resume", write: true, workspace: true, serve: commandRelease(rollout.CommandResume)},
		{method: http.MethodPost, path: "/v1/releases/{name}/abort", write: true, workspace: true, serve: commandRelease(rollout.CommandAbort)},
		{method: http.MethodPost, path: "/v1/releases/{name}/tag", write: true, workspace: true, serve: (*Server).signTag},
		{method: http.MethodGet, path: "/v1/routes", serve: (*Server).getRoutes},
		{method: http.MethodGet, path: "/v1/config", serve: (*Server).getConfig},
		{method: http.MethodGet, path: "/v1/documents", serve: (*Server).getDocuments},
		{method: http.MethodGet, path: "/v1/workspaces", serve: inEtcd(getWorkspaces)},
		{method: http.MethodPost, path: workspace + "/diff", write: true, workspace: true, dryRun: true, serve: propose(api.ActionDiff)},
		{method: http.MethodPost, path: workspace + "/apply", write: true, workspace: true, serve: propose(api.ActionApply)},
		{method: http.MethodPost, path: workspace + "/rollback", write: true, workspace: true, serve: propose(api.ActionRollback)},
		{method: http.MethodPost, path: workspace + "/resolve", write: true, workspace: true, serve: propose(api.ActionResolve)},
		{method: http.MethodGet, path: workspace + "/history", serve: inEtcd(getHistory)},
		{method: http.MethodGet, path: workspace + "/history/{generation}", serve: inEtcd(getProgress)},
		{method: http.MethodGet, path: workspace + "/secrets", serve: inEtcd(getSecrets)},
		{method: http.MethodPut, path: workspace + "/secrets/{name}", write: true, workspace: true, serve: inEtcd(putSecret)},
		{method: http.MethodDelete, path: workspace + "/secrets/{name}", write: true, workspace: true, serve: inEtcd(deleteSecret)},
		{method: http.MethodPost, path: workspace + "/reencrypt", write: true, workspace: true, serve: inEtcd(postReencrypt)},
		{method: http.MethodPost, path: "/v1/explain", serve: (*Server).postExplain},
		{method: http.MethodGet, path: "/v1/events", serve: (*Server).getEvents},
		{method: http.MethodGet, path: "/v1/failover", serve: (*Server).getFailover},
		// For Consul agents and load balancers. The edge itself reports to Consul whether it is in service.
		{method: http.MethodGet, path: "/v1/failover/check", health: true, public: true, serve: (*Server).getReadyz},
		{method: http.MethodGet, path: "/metrics", serve: (*Server).getMetrics},
		{method: http.MethodGet, path: "/healthz", health: true, serve: (*Server).getHealthz},
		{method: http.MethodGet, path: "/readyz", health: true, serve: (*Server).getReadyz},
		{method: http.MethodGet, path: "/openapi.json", serve: (*Server).getOpenAPI},
	}
}

// newRouter returns a router whose routes are named by their path, and the endpoints by path and method.
func newRouter() (*mux.Router, map[string]map[string]*endpoint) {
	router := mux.NewRouter().SkipClean(true)
	endpoints := make(map[string]map[string]*endpoint)
	for _, e := range allEndpoints() {
		if endpoints[e.path] == nil {
			endpoints[e.path] = make(map[string]*endpoint)
			router.Path(e.path).Name(e.path)
		}
		endpoints[e.path][e.method] = &e
		if e.method == http.MethodGet {
			endpoints[e.path][http.MethodHead] = &e
		}
	}
	return router, endpoints
}

// match sets r.vars. It returns the request's endpoint or nil, and all endpoints of its path by method.
func (s *Server) match(r *request) (e *endpoint, allowed map[string]*endpoint) {
	var match mux.RouteMatch
	if s.router.Match(r.Request, &match) {
		r.vars, allowed = match.Vars, s.endpoints[match.Route.GetName()]
	}
	return allowed[r.Method], allowed
}

// notFound returns 405 if the path allows other methods, else 404.
func (r *request) notFound(allowed map[string]*endpoint) error {
	if len(allowed) == 0 {
		return plainProblem(http.StatusNotFound, "no such path; GET /openapi.json describes the API")
	}
	methods := strings.Join(slices.Sorted(maps.Keys(allowed)), ", ")
	r.response.header.Set("Allow", methods)
	return plainProblem(http.StatusMethodNotAllowed, "allowed: "+methods)
}

package api

// ExplainRequest is the body of POST /v1/explain: a request that is routed, but not sent.
type ExplainRequest struct {
	Method string `json:"method,omitempty"` // GET when empty
	Host   string `json:"host,omitempty"`
	// Path begins with "/" and has no query; required.
	Path  string `json:"path"`
	Query string `json:"query,omitempty"` // without "?"
	// Headers are the request's headers, with one value per name.
	Headers map[string]string `json:"headers,omitempty"`
	// Tag is the value of x-release-tag. If it is set, Headers must not have that header.
	Tag string `json:"release_tag,omitempty"`
	// ClientIP is the client's address, for routes and releases that accept tags only from some
	// networks. Without it the client is untrusted.
	ClientIP string `json:"client_ip,omitempty"`
}

// The outcomes of an explained request.
const (
	OutcomeRouted           = "routed"
	OutcomeQueued           = "queued"             // it waits for a free slot at an instance
	OutcomeNoRoute          = "no-route"           // 404
	OutcomeMethodNotAllowed = "method-not-allowed" // 405
	OutcomeBadRequest       = "bad-request"        // 400
	OutcomeUnavailable      = "unavailable"        // 503: no usable rung
	OutcomeLocalReply       = "local-reply"        // any other status from a filter
)

// Explanation describes how a request would be routed, and why.
type Explanation struct {
	Outcome string `json:"outcome"`
	// Status is the status of the edge's local reply, or 0 if an instance would respond.
	Status int `json:"status,omitempty"`
	// Detail explains an outcome other than routed.
	Detail  string `json:"detail,omitempty"`
	Route   string `json:"route,omitempty"`
	Service string `json:"service,omitempty"`
	Release string `json:"release,omitempty"`
	// User is the claim sub, if the route's auth lets the request pass.
	User string `json:"user,omitempty"`
	// Path is the normalized path that routes match. UpstreamPath and UpstreamHost are sent to the
	// instance, after rewriting. All are empty if the request would not be forwarded.
	Path         string `json:"path,omitempty"`
	UpstreamPath string `json:"upstream_path,omitempty"`
	UpstreamHost string `json:"upstream_host,omitempty"`
	// Subset, Rung and Zone are where the request would go.
	Subset string `json:"subset,omitempty"`
	Rung   string `json:"rung,omitempty"`
	Zone   string `json:"zone,omitempty"`
	// RejectedTag is the first release whose name was removed from the tag, and RejectedTagReason says why.
	RejectedTag       string `json:"rejected_tag,omitempty"`
	RejectedTagReason string `json:"rejected_tag_reason,omitempty"`
	// Reason is why the lane was chosen, or why none was: untagged, in-release, not-in-release, unknown-tag, ...
	Reason   string     `json:"reason,omitempty"`
	Endpoint *Candidate `json:"endpoint,omitempty"`
	// Steps are the rungs in the order in which they are tried, including skipped ones.
	Steps []Step `json:"steps"`
	// Next are the endpoints that retries would use, in order.
	Next []Candidate `json:"next"`
	// NearMisses are up to three routes that almost match, the closest first.
	NearMisses []NearMiss `json:"near_misses,omitempty"`
}

// NearMiss is a route that almost matches a request.
type NearMiss struct {
	Route string `json:"route"`
	// Needs lists the unmet conditions, such as "method POST" or "header x-tenant: acme". It is
	// absent if the route matches too, but another one takes precedence.
	Needs []string `json:"needs,omitempty"`
}

// Step is one zone of one subset on the ladder.
type Step struct {
	Rung   string `json:"rung"`
	Subset string `json:"subset"`
	Zone   string `json:"zone"`
	// SharePercent is the share of the lane's requests without a hash key that begin here.
	SharePercent float64 `json:"share_percent"`
	// How many instances there are, and why not all are usable.
	Registered int `json:"registered"`
	Usable     int `json:"usable"`
	Draining   int `json:"draining"`
	Unhealthy  int `json:"unhealthy"`
	Full       int `json:"full"` // at a request limit, or with an open circuit breaker
	// Unreachable counts instances behind their zone's edges, if none of those accepts requests.
	Unreachable int `json:"unreachable,omitempty"`
	// Through is the edge that requests would be forwarded through, if any.
	Through string `json:"through,omitempty"`
	// Demoted: all edges of the zone are dead and an instance there failed.
	Demoted bool `json:"demoted"`
	// Reason is why the step was selected or skipped, in words.
	Reason string `json:"reason"`
}

// Candidate is an endpoint.
type Candidate struct {
	ID      string `json:"id"`
	Zone    string `json:"zone"`
	Address string `json:"address"`
	Version string `json:"version,omitempty"`
	Rung    string `json:"rung"`
	// Through is the edge that the request would be forwarded through, if any. That edge makes its
	// own choice among the subset's instances in its zone.
	Through string `json:"through,omitempty"`
}

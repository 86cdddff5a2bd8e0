package api

import "github.com/grayfed/grayfed/federation"

// Routes is the response to GET /v1/routes.
type Routes struct {
	Config string  `json:"config"` // hash of the documents
	Routes []Route `json:"routes"` // by id
}

// Route is an active route.
type Route struct {
	ID       string   `json:"id"`
	Host     string   `json:"host,omitempty"`
	Path     string   `json:"path,omitempty"`
	Methods  []string `json:"methods,omitempty"` // none: every method
	Headers  []Match  `json:"headers,omitempty"`
	Query    []Match  `json:"query,omitempty"`
	Priority int      `json:"priority"`
	// Upstream is the value in the document. Service is the service that it resolves to.
	Upstream string `json:"upstream"`
	Service  string `json:"service"`
	Tags     string `json:"tags"` // whose release tags count: any or trusted
	Explain  bool   `json:"explain"`
	Preview  bool   `json:"preview,omitempty"`
	// Auth names the authenticators, as in "sso or keys". It is "public" or empty if there are none.
	Auth string `json:"auth,omitempty"`

	// Changes to requests and responses, if any.
	Rewrite         *Rewrite       `json:"rewrite,omitempty"`
	RequestHeaders  *HeaderChanges `json:"request_headers,omitempty"`
	ResponseHeaders *HeaderChanges `json:"response_headers,omitempty"`

	// Filters names the route's filters in the order in which they run.
	Filters []string `json:"filters,omitempty"`
	// RateLimits are in the order in which they run. RateLimit is the first of them.
	RateLimit  *RateLimit  `json:"rate_limit,omitempty"`
	RateLimits []RateLimit `json:"rate_limits,omitempty"`
	Timeouts   Timeouts    `json:"timeouts"`
	Retries    int         `json:"retries"`
	File       string      `json:"file,omitempty"`
	Line       int         `json:"line,omitempty"`
}

// Rewrite changes a request's path and host. At most one of the first three fields is set.
type Rewrite struct {
	StripPrefix   string       `json:"strip_prefix,omitempty"`
	ReplacePrefix *Replacement `json:"replace_prefix,omitempty"`
	Regex         *Replacement `json:"regex,omitempty"`
	// Host is keep, upstream, or a fixed name.
	Host string `json:"host"`
	// SamplePath is a path that the route matches, and SampleUpstreamPath its rewritten form. Both
	// are absent if paths are not rewritten.
	SamplePath         string `json:"sample_path,omitempty"`
	SampleUpstreamPath string `json:"sample_upstream_path,omitempty"`
}

// Replacement replaces From with To.
type Replacement struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// HeaderChanges are fields that are removed, set and added. Values may hold
// variables: ${name}.
type HeaderChanges struct {
	Set    map[string]string `json:"set,omitempty"`
	Add    map[string]string `json:"add,omitempty"`
	Remove []string          `json:"remove,omitempty"`
}

// Match is a condition on a header or a query parameter: one of exact, regex
// and present.
type Match struct {
	Name    string `json:"name"`
	Exact   string `json:"exact,omitempty"`
	Regex   string `json:"regex,omitempty"`
	Present *bool  `json:"present,omitempty"`
}

// RateLimit is one of a route's rate limits.
type RateLimit struct {
	RPM   int `json:"rpm"`
	Burst int `json:"burst"`
	// Key is what has a bucket of its own, such as "claim sub". Without it, the route has one bucket.
	Key []string `json:"key,omitempty"`
	// Global says that the limit holds for all edges together.
	Global bool `json:"global,omitempty"`
}

// Timeouts are a route's time limits. "0s" means that a limit is not set.
type Timeouts struct {
	Connect        federation.Duration `json:"connect"`
	TLS            federation.Duration `json:"tls"`
	ResponseHeader federation.Duration `json:"response_header"`
	Idle           federation.Duration `json:"idle"`
	PerTry         federation.Duration `json:"per_try"`
	Request        federation.Duration `json:"request"`
}

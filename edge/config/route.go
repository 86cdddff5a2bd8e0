package config

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Route is a route with its policies. Its exported content is part of [Documents.Hash] and [Diff].
type Route struct {
	// Route.Service is a service of the registry, or the host:port of a URL upstream.
	route.Route
	Upstream UpstreamRef
	Filters  []Filter // see routeFilters
	Public   bool     `json:",omitzero"` // auth: public
	Timeouts Timeouts // including those inherited from the service
	Retries  Retries
	Hash     []policy.HashKey // overrides [ServicePolicy.Hash] unless it is nil
	Rewrite  rewrite.Rule     // the keys rewrite, request_headers and response_headers
	// SharedWith names the workspaces whose routes may take some of this route's requests.
	SharedWith workspaces
	// Workspace, File and Line locate the document. They are not part of the hash.
	Workspace, File string
	Line            int

	compiled         *route.Compiled
	matchers         federation.Fingerprint // of canonicalMatchers
	upstream         place
	serviceWorkspace string
	// authenticators are the documents that the key auth names, in its order.
	authenticators []*decoded
	sharedLimits   []sharedLimit
	// These are derived once, because each activation reads them for all routes.
	forwarding    policy.Forwarding
	filterConfigs []filter.Config // of FilterChain
}

// readRoute reads a bare route or the spec of a Route document.
func (b *setBuilder) readRoute(doc *draft) {
	o := doc.spec
	r := &Route{Route: route.Route{ID: doc.Name}, Workspace: doc.workspace, File: o.d.file, Line: o.node.Line}
	doc.route = r
	o.text("host", &r.Host).otherwise("every host").doc("Host to match: a name, *.example.com for all its subdomains, or an IP address.")
	o.text("path", &r.Path).otherwise("every path").
		doc("Path to match: {id} is one segment, {id:[0-9]+} one that matches the expression, and /** at the end everything below.")
	o.texts("methods", &r.Methods, route.MaxMethods).otherwise("every method").doc("Methods to match, in upper case.")
	o.matchers("headers", &r.Headers, "Headers that requests must have: a list of conditions, or a mapping from names to values.")
	o.matchers("query", &r.Query, "Query parameters that requests must have: a list of conditions, or a mapping from names to values.")
	o.integer("priority", &r.Priority, -route.MaxPriority, route.MaxPriority).
		doc("If several routes match a request, the highest priority wins, and then the most specific route.")
	service := b.readUpstream(doc)
	r.serviceWorkspace = service.workspace
	var tags string
	o.choice("tags", &tags, "any", "trusted").or("any").doc("Whether x-release-tag is accepted from any client or only from trusted_proxies.")
	if tags == "trusted" {
		r.Tags = route.TagsTrusted
	}
	o.flag("explain", &r.Explain).doc("Answers x-gray-explain: 1 with x-gray-decision, which says where the request went and why.")
	previews := o.flag("preview", &r.Preview).doc("Lets grayfed preview serve this route from a laptop, which then sees the requests of those who have its link.")
	if r.Preview && r.Upstream.Kind == UpstreamDNS {
		previews.reject("true on a route to a URL", "previews on routes to services")
	}
	o.sharedWith(&r.SharedWith).doc("Other workspaces whose routes may take some of this route's requests; * means all.")
	compiled, err := r.Compile()
	valid := o.validate(err)
	r.compiled, r.matchers = compiled, federation.FingerprintOf("", 0, []byte(encode(r.canonicalMatchers())))

	for _, readFilter := range routeFilters {
		readFilter(b, doc)
	}
	r.decodeTimeouts(o, service)
	o.section("retries", "When a failed request is retried; a request that was never sent is always tried on another endpoint.", r.Retries.decode)
	hash := o.hashKeys(&r.Hash).otherwise("hash of the service").doc("What to hash on this route, if the service has balance: consistent-hash.")
	if balance := service.policy.Balance; hash.accepted() && r.Service != "" && balance != policy.ConsistentHash {
		hash.reject(fmt.Sprintf("hash on service %s, whose balance is %s", federation.Quote(r.Service), balance), "a Service document with balance consistent-hash")
	}
	doc.decodeRewrite(valid)
	o.planned("transcode", "mirror", "compression", "cache", "cohort", "fault")

	if len(b.problems) == 0 {
		r.forwarding, r.filterConfigs = r.newForwarding(), configsOf(r.FilterChain())
		doc.warnIfMatchesCredentials()
		doc.warnIfHealthPathDiffers(o.child("rewrite"), service.HealthPath)
	}
}

// linkRoute checks a route against those before it.
func (b *setBuilder) linkRoute(doc *decoded) {
	r := doc.route
	if u := &r.Upstream; u.Kind == UpstreamDNS {
		if other := cmp.Or(b.protocols[r.Service], r); other.Upstream.Protocol != u.Protocol {
			allowed := "the scheme that other routes use for this host and port"
			if other.Workspace != r.Workspace {
				allowed += fmt.Sprintf(" (route %s of workspace %s has %s)", federation.Quote(other.ID), other.Workspace, other.Upstream.Text)
			}
			b.problems.add(r.upstream.problem(federation.Quote(u.Text), allowed))
		}
		b.protocols[r.Service], b.set.URLRoutes = r, append(b.set.URLRoutes, r)
	}
	b.warnIfShadowed(doc)
	b.hasAllowList = b.hasAllowList || r.Access().AllowList
	b.set.Routes = append(b.set.Routes, r)
}

// matchers reads header or query matchers: a list of conditions with names, or a mapping
// from names to exact values or conditions.
func (o *object) matchers(name string, into *[]route.Match, meaning string) {
	if o.hasForm(name, true) {
		o.optional(name, meaning, func(o *object) { *into = decodeMatcherMapping(o) })
	}
	if o.hasForm(name, false) {
		mappings(o, name, into, route.MaxMatchers, func(m *route.Match, o *object) {
			o.text("name", &m.Name).required("a name").doc("Name of the header or query parameter.")
			decodeCondition(o, m)
		}).doc(meaning)
	}
}

func decodeMatcherMapping(o *object) (list []route.Match) {
	for i, name := range o.names("NAME") {
		m := route.Match{Name: name}
		item := itemField(o.field, i) // the path that Route.Validate reports
		o.d.nodes[item] = o.d.nodes[o.path(name)]
		if o.hasForm(name, true) {
			o.optional(name, "The value, or a condition for it.", func(o *object) { decodeCondition(o, &m) })
		}
		if o.hasForm(name, false) {
			o.d.rejected[item] = !o.text(name, &m.Exact).required("text").accepted()
		}
		list = append(list, m)
	}
	return list
}

func decodeCondition(o *object, m *route.Match) {
	o.text("exact", &m.Exact).doc("The whole value.")
	o.text("regex", &m.Regex).doc("RE2 expression that the whole value matches.")
	m.Present = new(bool)
	if k := o.flag("present", m.Present).doc("True: it must be there, with any value; false: it must be absent."); k.node == nil {
		m.Present, k.value = nil, nil
	}
	o.planned("prefix", "suffix", "contains", "not")
}

// warnIfShadowed warns if another route has the same matchers and priority. The route with
// the smaller id then gets all requests.
func (b *setBuilder) warnIfShadowed(doc *decoded) {
	winner, hidden := cmp.Or(b.matchers[doc.route.matchers], doc), doc
	if hidden.Name < winner.Name {
		winner, hidden = hidden, winner
	}
	b.matchers[doc.route.matchers] = winner
	if hidden != winner {
		b.shadowed[doc.route.matchers] = true
		b.warnings.add(hidden.name.problem(fmt.Sprintf("a route that never matches: %s (%s) matches the same requests",
			federation.Quote(winner.Name), winner.name.location()), "another priority or other matchers"))
	}
}

// decodeTimeouts reads the route's timeouts, which default to those of its service.
func (r *Route) decodeTimeouts(o *object, s *service) {
	r.Timeouts = s.policy.Timeouts
	for _, k := range o.timeouts(&r.Timeouts).children {
		if o.d.describing {
			k.value, k.defaultText = nil, "timeouts."+k.name+" of the service"
		} else if slices.Contains(s.ownTimeouts, k.name) {
			k.derivedFrom = Ref{KindService, s.Name}.String()
		}
	}
}

var retryReasons = map[string]policy.RetryOn{
	"reset": policy.RetryReset, "timeout": policy.RetryTimeout,
	"gateway-error": policy.RetryGatewayError, "grpc-unavailable": policy.RetryUnavailable,
}

// Forwarding returns the route's timeouts, retries and hash keys.
func (r *Route) Forwarding() policy.Forwarding { return r.forwarding }

func (r *Route) newForwarding() policy.Forwarding {
	t := r.Timeouts
	f := policy.Forwarding{
		Timeouts: exchange.Timeouts{Connect: t.Connect, TLS: t.TLS, Head: t.ResponseHeader, Idle: t.Idle},
		PerTry:   t.PerTry, RequestTimeout: t.Request, Retries: r.Retries.Attempts, Hash: r.Hash,
	}
	for _, reason := range r.Retries.RetryOn {
		f.RetryOn |= retryReasons[reason]
	}
	return f
}

// Retries says when a request that has been sent is retried.
type Retries struct {
	Attempts int
	// RetryOn is sorted. The default omits grpc-unavailable, because such a call may have run.
	RetryOn []string
}

func (r *Retries) decode(o *object) {
	o.integer("attempts", &r.Attempts, 0, policy.MaxRetries).or(1).doc("Maximum number of retries of a request.")
	reasons := slices.Sorted(maps.Keys(retryReasons))
	read(o, "retry_on", &r.RetryOn, form{is: aWord, words: reasons, list: len(reasons)}, listOf(parseWord)).
		or([]string{"gateway-error", "reset", "timeout"}).
		notEmpty("an empty list", "at least one reason, or attempts: 0").doc("Failures that are retried.")
	r.RetryOn = slices.Compact(slices.Sorted(slices.Values(r.RetryOn)))
	o.planned("budget", "backoff")
}

// UpstreamKind says where a route's endpoints come from.
type UpstreamKind uint8

// The kinds of upstreams.
const (
	UpstreamUnknown UpstreamKind = iota
	UpstreamService              // a service of the registry
	UpstreamDNS                  // a URL whose host is an IP address or is resolved by DNS
)

// UpstreamRef is a route's upstream.
type UpstreamRef struct {
	Kind UpstreamKind
	Text string // as written in the document
	// Host (lower case, without brackets), Port and Protocol are set for UpstreamDNS. The
	// service's name is then host:port, which no registered service can have.
	Host     string
	Port     uint16
	Protocol federation.Protocol
}

// readUpstream reads a route's upstream and returns its service, or one with defaults if
// there is no Service document. A URL whose host is a service of its workspace means that service,
// whatever its port.
func (b *setBuilder) readUpstream(doc *draft) (s *service) {
	const rule = "a service's name, or scheme://host:port without a path, where the scheme is http, https, h2c or h2"
	o, r := doc.spec, doc.route
	r.Upstream.Kind = UpstreamService
	k := o.text("upstream", &r.Upstream.Text).required(rule).doc("Where requests go: a service's name, or a URL like http://host:port without a path.")
	switch u, isURL := parseUpstreamURL(r.Upstream.Text); {
	case !k.accepted():
	case federation.ValidName(r.Upstream.Text):
		if r.Service, s = r.Upstream.Text, b.findService(doc, r.Upstream.Text); s == nil {
			b.rejectUndeclared(doc, k, r.Service, "a Service document of that name, or a URL such as http://host:port")
		}
	case k.expect(isURL, rule):
		// Not a shared service: any workspace could take this route's requests by sharing one.
		if r.Service, s = u.Host, b.findService(doc, u.Host); s == nil || s.workspace != doc.workspace {
			s = nil
			r.Upstream, r.Service, r.upstream = u, net.JoinHostPort(u.Host, strconv.Itoa(int(u.Port))), k.place()
		}
	}
	if s != nil {
		r.Service = s.Name // equal text, but one copy for all routes stays in the CPU cache
	}
	return cmp.Or(s, &service{Service: new(federation.Service), policy: DefaultServicePolicy()})
}

var upstreamSchemes = map[string]federation.Protocol{
	"http": federation.HTTP1, "https": federation.HTTPS, "h2c": federation.H2C, "h2": federation.H2,
}

func parseUpstreamURL(text string) (UpstreamRef, bool) {
	u, err := url.Parse(text)
	if err != nil || upstreamSchemes[u.Scheme] == "" || !isOrigin(u) || u.ForceQuery || strings.HasSuffix(u.Host, ":") {
		return UpstreamRef{}, false
	}
	ref := UpstreamRef{Kind: UpstreamDNS, Text: text, Host: canonicalName(u.Hostname()), Protocol: upstreamSchemes[u.Scheme]}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), ref.defaultPort()), 10, 16)
	ref.Port = uint16(port)
	return ref, err == nil && port != 0 && validHost(ref.Host)
}

func (u *UpstreamRef) defaultPort() string {
	if u.Protocol.TLS() {
		return "443"
	}
	return "80"
}

package config

import (
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Defaults and bounds of a route.
const (
	DefaultRequestTimeout = 15 * time.Second
	DefaultIdleTimeout    = time.Minute
	DefaultTLSTimeout     = 5 * time.Second
	DefaultRetries        = 1
	MaxRetries            = 5
)

// routeNotYet are keys of a route whose policy is not built yet.
var routeNotYet = [...]string{
	"auth", "transcode",
	"mirror", "cors", "compression", "cache", "cohort", "fault",
}

// decodeRoute reads the fields that a bare route and the spec of a Route
// document share.
func decodeRoute(o *object, r *Route) {
	o.absent("host", "every host")
	o.text("host", &r.Host, "Host that requests are for: a name, *.example.com for all names below it, or an IP address.")
	o.absent("path", "every path")
	o.text("path", &r.Path, "Path of requests: {id} is one segment, {id:[0-9]+} one that matches the expression, and /** at the end everything below.")
	o.absent("methods", "every method")
	o.texts("methods", &r.Methods, route.MaxMethods, "Methods of requests, in upper case.")
	r.Headers = o.matches("headers", "Header fields that requests must have: a list of conditions, or a mapping from names to values.")
	r.Query = o.matches("query", "Query parameters that requests must have: a list of conditions, or a mapping from names to values.")
	o.integer("priority", &r.Priority, -route.MaxPriority, route.MaxPriority,
		"If several routes match a request, the one with the highest priority gets it, and then the most specific one.")
	o.require("upstream", upstreamRule)
	o.text("upstream", &r.Upstream.Text, "Where requests go: a service's name, or a URL like http://host:port without a path.")
	tags := route.TagsAny.String()
	o.choice("tags", &tags, []string{route.TagsAny.String(), route.TagsTrusted.String()},
		"Whose x-release-tag counts: that of all clients, or only that of trusted_proxies.")
	if tags == route.TagsTrusted.String() {
		r.Tags = route.TagsTrusted
	}
	o.flag("explain", &r.Explain, "Answers x-gray-explain: 1 with x-gray-decision, which says where the request went and why.")
	o.optional("rate_limit", "Limits the requests of the route on each edge; further ones get 429.", func(o *object) {
		r.RateLimit = &ratelimit.Options{}
		o.require("rpm", fmt.Sprintf("a whole number, 1 to %d", ratelimit.MaxRPM))
		o.integer("rpm", &r.RateLimit.RPM, 1, ratelimit.MaxRPM, "Requests a minute.")
		o.absent("burst", "the requests of one second")
		o.integer("burst", &r.RateLimit.Burst, 1, ratelimit.MaxBurst, "Requests that may come at once after a pause.")
		o.end("key", "shared")
	})
	decodeTimeouts(o, &r.Timeouts, unsetTimeouts())
	decodeRetries(o, &r.Retries)
	o.absent("hash", "hash of the service")
	decodeHash(o, &r.Hash, "What requests with the same endpoint have in common, if the service has balance: consistent-hash.")
	decodeRewrite(o, &r.Rewrite)
	o.end(routeNotYet[:]...)
}

// matches reads header or query matchers: a list of {name, exact | regex |
// present}, or a mapping from name to an exact value or to {exact | regex |
// present}.
func (o *object) matches(name, meaning string) (list []route.Match) {
	if n := o.get(name); o.d.describing || n != nil && n.Kind == yaml.MappingNode {
		o.optional(name, meaning, func(inner *object) { list = inner.matchMapping(func(i int) string { return o.item(name, i) }) })
		if !o.d.describing {
			return list
		}
	}
	o.list(name, route.MaxMatchers, meaning, func(o *object) {
		var m route.Match
		o.require("name", "a name")
		o.text("name", &m.Name, "Name of the header field or query parameter.")
		o.condition(&m)
		list = append(list, m)
	})
	return list
}

// matchMapping reads the mapping; item is the field path that Route.Validate has
// for a matcher.
func (o *object) matchMapping(item func(int) string) (list []route.Match) {
	const meaning = "The value, or a condition for it."
	for i, key := range o.names("NAME") {
		m := route.Match{Name: key}
		n := o.get(key)
		if n != nil {
			o.d.nodes[item(i)] = n
		}
		if o.d.describing || n != nil && n.Kind == yaml.MappingNode {
			o.optional(key, meaning, func(o *object) { o.condition(&m) })
		}
		if n == nil || n.Kind != yaml.MappingNode {
			o.require(key, "text")
			o.text(key, &m.Exact, meaning)
			o.d.refused[item(i)] = o.d.refused[o.path(key)]
		}
		list = append(list, m)
	}
	return list
}

func (o *object) condition(m *route.Match) {
	o.text("exact", &m.Exact, "The whole value.")
	o.text("regex", &m.Regex, "RE2 expression that the whole value matches.")
	if n := o.get("present"); n != nil {
		m.Present = new(bool)
		o.d.flag(n, o.path("present"), m.Present)
	}
	o.visit("present", "True: it must be there, with any value; false: it must be absent.", form{is: aFlag}, m.Present)
	o.end("prefix", "suffix", "contains", "not")
}

const upstreamRule = "a service's name, or scheme://host:port without a path, where the scheme is http, https, h2c or h2"

// upstreamSchemes are the schemes of upstream URLs.
var upstreamSchemes = map[string]federation.Protocol{
	"http": federation.HTTP1, "https": federation.HTTPS, "h2c": federation.H2C, "h2": federation.H2,
}

// parseUpstream reads an upstream: a name, or an origin.
func parseUpstream(text string) (UpstreamRef, bool) {
	ref := UpstreamRef{Text: text}
	if federation.ValidName(text) {
		ref.Kind = UpstreamService
		return ref, true
	}
	u, err := url.Parse(text)
	if err != nil || upstreamSchemes[u.Scheme] == "" || u.User != nil || u.Opaque != "" ||
		u.Path != "" && u.Path != "/" || u.RawQuery != "" || u.ForceQuery || u.Fragment != "" {
		return ref, false
	}
	ref.Kind, ref.Protocol = UpstreamDNS, upstreamSchemes[u.Scheme]
	ref.Host, ref.Port = strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")), 80
	if ref.Protocol.TLS() {
		ref.Port = 443
	}
	if port := u.Port(); port != "" {
		number, err := strconv.ParseUint(port, 10, 16)
		if err != nil || number == 0 {
			return ref, false
		}
		ref.Port = uint16(number)
	} else if strings.HasSuffix(u.Host, ":") {
		return ref, false
	}
	return ref, validHost(ref.Host)
}

// validHost takes an IP address without a scope, or a DNS name.
func validHost(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Zone() == ""
	}
	if len(host) == 0 || len(host) > 253 || strings.Trim(host, "0123456789.") == "" {
		return false
	}
	for label := range strings.SplitSeq(host, ".") {
		if len(label) == 0 || len(label) > 63 {
			return false
		}
		for i := range len(label) {
			if c := label[i]; (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' && c != '_' {
				return false
			}
		}
	}
	return true
}

// serviceName is host:port, IPv6 addresses in brackets.
func (u *UpstreamRef) serviceName() string {
	host := u.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + strconv.Itoa(int(u.Port))
}

// decodeService reads the spec of a Service document.
func decodeService(o *object, s *federation.Service, policy *ServicePolicy) {
	o.optional("baseline", "Instances that get untagged requests; required once a release covers the service.", func(o *object) {
		s.Baseline = &federation.Selector{}
		decodeSelector(o, s.Baseline)
	})
	o.absent("zone_capacity", "the most that worked in the last ten minutes")
	o.optional("zone_capacity", "Total weight of a zone's instances that is its full capacity; with less, other zones take a part of its requests.", func(o *object) {
		s.ZoneCapacity = make(map[string]int, len(o.order))
		for _, zone := range o.names("ZONE") {
			if !federation.ValidName(zone) {
				o.d.problem(o.keys[zone], o.path(zone), "zone "+federation.Quote(zone), nameRule)
			}
			capacity := 0
			o.integer(zone, &capacity, 1, math.MaxInt32, "The weight for this zone.")
			s.ZoneCapacity[zone] = capacity
		}
	})
	o.absent("health_path", "/healthz")
	o.text("health_path", &s.HealthPath, "Path that HTTP health checks request, unless an instance has registered another.")
	if s.HealthPath != "" {
		s.Probe = "http"
	}
	if n := o.get("probe"); n != nil && n.Value == "connect" {
		o.d.wrong(n, o.path("probe"), "tcp, as connect is called now")
	} else {
		o.absent("probe", "http for http/1 and https instances, grpc for h2c and h2 ones")
		o.choice("probe", &s.Probe, []string{"http", "grpc", "tcp"},
			"What a health check does: an HTTP request, a call of grpc.health.v1.Health, or only a connection.")
	}
	decodeBalance(o, policy)
	decodeLimits(o, policy)
	decodeBreaker(o, policy)
	decodeTimeouts(o, &policy.Timeouts, defaultTimeouts())
	o.end("health", "tls", "outlier_detection", "auth", "slow_start")
}

// decodeRelease reads the spec of a Release document.
func decodeRelease(o *object, r *federation.Release) {
	r.Fallback = federation.Strict
	r.Services = make(map[string]federation.Selector)
	o.require("services", "a mapping from service to selector")
	o.optional("services", "The services that the release changes, by name.", func(o *object) {
		if len(o.order) == 0 {
			o.d.problem(o.node, o.field, "no service", "at least one")
		}
		for _, service := range o.names("SERVICE") {
			if !federation.ValidName(service) {
				o.d.problem(o.keys[service], o.path(service), "service "+federation.Quote(service), nameRule)
			}
			var selector federation.Selector
			o.require(service, "a selector: version, tags")
			o.optional(service, "Instances of this service that requests of the release get.", func(o *object) { decodeSelector(o, &selector) })
			if selector.Version == "" && len(selector.Tags) == 0 && !o.d.refused[o.path(service)] {
				o.d.problem(o.keys[service], o.path(service), "a selector that selects every instance", "a version or tags")
			}
			r.Services[service] = selector
		}
	})
	fallback := string(r.Fallback)
	o.choice("fallback", &fallback, []string{string(federation.Strict), string(federation.Permissive)},
		"What happens when no instance of the release is usable in any zone: 503, or the baseline answers.")
	r.Fallback = federation.Fallback(fallback)
	o.flag("paused", &r.Paused, "Treats requests of the release like untagged ones.")
	o.end("cohort", "cohorts", "users", "weight", "percent", "schedule", "hash")
}

// decodeSelector reads {version, tags}, bounded as what it selects is.
func decodeSelector(o *object, s *federation.Selector) {
	o.text("version", &s.Version, "Version that the instances have registered.")
	if s.Version != "" && !federation.ValidName(s.Version) {
		o.d.wrong(o.get("version"), o.path("version"), nameRule)
	}
	o.optional("tags", "Tags that the instances must all have, with these values.", func(o *object) {
		if len(o.order) > federation.MaxTags {
			o.d.problem(o.node, o.field, fmt.Sprintf("%d tags", len(o.order)), fmt.Sprintf("at most %d", federation.MaxTags))
			return
		}
		s.Tags = make(map[string]string, len(o.order))
		for _, tag := range o.names("TAG") {
			if !federation.ValidName(tag) || len(tag) > federation.MaxTagName {
				o.d.problem(o.keys[tag], o.path(tag), "tag "+federation.Quote(tag), "1 to 64 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
			}
			var value string
			o.require(tag, "text")
			o.text(tag, &value, "The value of this tag.")
			if len(value) > federation.MaxTagValue {
				o.d.wrong(o.get(tag), o.path(tag), fmt.Sprintf("at most %d bytes", federation.MaxTagValue))
			}
			s.Tags[tag] = value
		}
	})
	o.end()
}

package config

import (
	"fmt"
	"strings"

	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// decodeRewrite reads the three keys that make up a [rewrite.Rule]. If the route's matchers
// are valid, it also rejects a prefix that none of the route's paths can have.
func (doc *draft) decodeRewrite(validMatchers bool) {
	o, r := doc.spec, doc.route
	path := &r.Rewrite.Path
	o.section("rewrite", "Changes the path and host that the upstream sees; use at most one of the first three keys.", func(o *object) {
		o.text("strip_prefix", &path.StripPrefix).notEmpty("nothing", "a prefix, like /api").doc("Prefix to remove from the path.")
		o.optional("replace_prefix", "Replaces the beginning of the path.", func(o *object) {
			path.ReplacePrefix = new(rewrite.Replacement)
			o.text("from", &path.ReplacePrefix.From).required("a prefix, like /api").doc("Prefix to replace.")
			o.text("to", &path.ReplacePrefix.To).required("a path").doc("The new prefix.")
		})
		o.optional("regex", "Replaces the whole path if an expression matches it.", func(o *object) {
			path.Regex = new(rewrite.Replacement)
			o.text("from", &path.Regex.From).required("an RE2 expression that matches the whole path").doc("RE2 expression for the whole path.")
			o.text("to", &path.Regex.To).required("a path").doc("The new path, in which $1 or ${name} is what a group matched.")
		})
		host := r.Rewrite.Host.String()
		o.text("host", &host).notEmpty("nothing", "keep, upstream, or a name with optional port").
			doc("The Host header that the upstream gets: keep (the client's), upstream (its own), or a name with optional port.")
		r.Rewrite.Host = rewrite.ParseHost(host)
		o.planned("query", "method", "scheme")
	})
	headers := o.section("request_headers", "Changes the headers that the upstream gets; ${secret:NAME} in a value is replaced by that secret.", headerChanges(&r.Rewrite.Request))
	o.section("response_headers", "Changes the headers that the client gets.", headerChanges(&r.Rewrite.Response))
	rule := r.Rewrite
	rule.Request = withSecrets(rule.Request, func(name string) string {
		if !federation.ValidName(name) {
			headers.reject("secret "+federation.Quote(name), nameRule)
		}
		doc.secrets = append(doc.secrets, secretUse{name, headers.place()})
		return "secret:" + name
	})
	if o.validate(rule.Validate()) && validMatchers && !path.FitsPattern(r.Path) {
		field, found := "rewrite.strip_prefix", path.StripPrefix
		if path.ReplacePrefix != nil {
			field, found = "rewrite.replace_prefix.from", path.ReplacePrefix.From
		}
		o.rejectField(field, federation.Quote(found), "a prefix of paths that the route matches ("+r.Path+")")
	}
}

func headerChanges(h *rewrite.Headers) func(*object) {
	return func(o *object) {
		o.optional("set", "Headers that replace those with the same name; an empty value removes them.", func(o *object) { h.Set = decodeHeaders(o) })
		o.optional("add", "Headers to add to those with the same name.", func(o *object) { h.Add = decodeHeaders(o) })
		o.texts("remove", &h.Remove, rewrite.MaxHeaders).doc("Names of headers to remove.")
	}
}

// decodeHeaders reads a mapping from names to values, in the order in which it is written.
func decodeHeaders(o *object) (list []rewrite.Header) {
	for _, name := range o.names("NAME") {
		header := rewrite.Header{Name: name}
		o.text(name, &header.Value).required("text, in which ${name} is a variable").
			doc("The value, in which ${route} and other variables are replaced; $$ is a dollar sign.")
		list = append(list, header)
	}
	return list
}

// UpstreamRewrite returns the rule to apply to requests. For a URL upstream, "host: upstream"
// becomes the URL's host, not the address that it resolves to.
func (r *Route) UpstreamRewrite() rewrite.Rule {
	rule := r.Rewrite
	if rule.Host == rewrite.HostUpstream && r.Upstream.Kind == UpstreamDNS {
		rule.Host = rewrite.Host(strings.TrimSuffix(r.Service, ":"+r.Upstream.defaultPort()))
	}
	return rule
}

// SampleRewrite returns a path that the route matches, and the path that the upstream gets
// for it. ok is false if the route does not rewrite paths or no sample is found.
func (r *Route) SampleRewrite() (path, upstream string, ok bool) {
	if r.Rewrite.Path.Empty() {
		return "", "", false
	}
	// The prefix may reach into the part of the path that "/**" matches.
	sample, prefix := route.SamplePath(r.Path), r.Rewrite.Path.Prefix()
	if !strings.HasPrefix(sample+"/", prefix+"/") && (r.Path == "" || strings.HasSuffix(r.Path, "/**")) {
		sample = prefix + "/more"
	}
	path, _, err := route.NormalisePath(nil, sample)
	if err != nil {
		return "", "", false
	}
	upstream, ok = r.Rewrite.Path.Apply(path)
	return path, upstream, ok
}

// warnIfHealthPathDiffers warns if a rewrite removes a prefix that the service's health path
// has. The service would pass its probes and answer every request with 404.
func (doc *draft) warnIfHealthPathDiffers(k *key, healthPath string) {
	r := doc.route
	path, upstream, ok := r.SampleRewrite()
	withoutQuery, _, _ := strings.Cut(healthPath, "?")
	if common := commonSegments(path, withoutQuery); ok && commonSegments(upstream, common) != common {
		doc.warnings.add(k.place().problem(fmt.Sprintf("a rewrite that removes %s, although the health_path of service %s begins with it (%s): %s becomes %s",
			federation.Quote(common), federation.Quote(r.Service), federation.Quote(healthPath), path, upstream),
			"a rewrite to paths that the service serves"))
	}
}

// commonSegments returns the longest prefix of whole segments that two paths share.
func commonSegments(a, b string) string {
	as, bs := strings.Split(a, "/"), strings.Split(b, "/")
	n := 0
	for n < len(as) && n < len(bs) && as[n] == bs[n] {
		n++
	}
	return strings.TrimSuffix(strings.Join(as[:n], "/"), "/")
}

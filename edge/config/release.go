package config

import (
	"fmt"
	"slices"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// release is a Release document.
type release struct {
	*rollout.Spec
	selectors map[string]place // by service; only the valid ones
	access    place
}

func (b *setBuilder) readRelease(doc *draft) {
	o := doc.spec
	r := &federation.Release{Name: doc.Name, Owner: doc.workspace, Fallback: federation.Strict, Services: make(map[string]federation.Selector)}
	doc.release = &release{Spec: &rollout.Spec{Release: r, Workspace: doc.workspace}, selectors: make(map[string]place)}
	doc.nameKey.expect(r.Name != "baseline" && r.Name != "none", "a name other than baseline and none, which metrics and logs use")
	o.optional("services", "The services that the release changes, by name.", func(o *object) {
		for _, name := range o.validNames("service") {
			selector := new(federation.Selector)
			k := o.optional(name, "Selects the instances of this service that belong to the release.", intoNew(&selector, decodeSelector)).
				required("a selector: version, tags")
			r.Services[name] = *selector
			switch {
			case !k.accepted():
			case selector.Version == "" && len(selector.Tags) == 0:
				o.rejectName(name, "a selector that selects every instance", "a version or tags")
			default:
				b.checkCoveredService(doc, k)
			}
		}
	}).required("a mapping from service to selector").notEmpty("no service", "at least one")
	if o.entries["steps"] != nil { // its users have not asked for it
		r.Fallback = federation.Permissive
	}
	o.choice("fallback", (*string)(&r.Fallback), string(federation.Strict), string(federation.Permissive)).
		doc("What happens when no instance of the release is usable in any zone: 503 (strict), or the baseline answers (permissive, the default with steps).")
	o.flag("paused", &r.Paused).doc("Treats requests of the release like untagged ones.")
	access := o.optional("access", "Who may use the release's tag; any one of claims, networks and signed admits a request, and others go on without the tag.", intoNew(&r.Access, decodeAccess)).
		otherwise("everybody")
	if o.entries["access"] != nil && access.node == nil { // a rule that has lost its lines must not open the release
		o.rejectName("access", "access without a value", accessRule)
	}
	doc.release.access = access.place()
	doc.decodeRollout(doc.release.Spec)
	for _, name := range []string{"percent", "weight"} {
		o.rejectName(name, "an unknown field", "steps, such as [{ percent: 5 }]")
	}
	o.planned("schedule")
}

const accessRule = "at least one of claims, networks and signed: true"

func decodeAccess(a *federation.Access, o *object) {
	claims := o.optional("claims", "Admits a client that has one of the listed values in each of these claims; only routes with auth have claims.", func(o *object) {
		a.Claims = make(map[string][]string)
		for _, name := range o.names("NAME") {
			var values []string
			o.texts(name, &values, maxList).required("a list of values").notEmpty("an empty list", "at least one value").doc("The exact values.")
			if a.Claims[name] = values; !validClaimName(name) {
				o.rejectName(name, "name "+federation.Quote(name), claimNameRule)
			}
		}
	})
	o.texts("claims_from", &a.ClaimsFrom, maxList).check(federation.ValidName, "a workspace's name").otherwise("only the release's workspace").
		doc("Other workspaces whose routes and authenticators may vouch for claims.")
	networks := o.networks("networks", &a.Networks).doc("Admits clients with these addresses; behind a load balancer it needs trusted_proxies.")
	o.flag("signed", &a.Signed).doc("Admits tags and links from grayfed release tag.")
	o.flag("plain_tag", &a.PlainTag).
		doc("Keeps the edge's signature out of x-release-tag, for services that compare the whole header with a name; services must then pass on baggage.")
	if len(a.Claims) == 0 && len(networks.items) == 0 && !a.Signed && (claims.node == nil || claims.accepted()) {
		o.reject("a rule that admits nobody", accessRule)
	}
}

// checkCoveredService checks the service that k names in a release. It must have a baseline,
// or untagged requests would have no destination.
func (b *setBuilder) checkCoveredService(doc *draft, k *key) {
	const allowed = "services with a Service document that has a baseline"
	switch s := b.findService(doc, k.name); {
	case s == nil:
		b.rejectUndeclared(doc, k, k.name, allowed)
	case s.Baseline == nil:
		k.reject(fmt.Sprintf("service %s without a baseline (%s)", federation.Quote(s.Name), s.name.location()), allowed)
	case s.workspace != doc.workspace && doc.spec.entries["steps"] != nil:
		k.reject(fmt.Sprintf("service %s of workspace %s in a release with steps", federation.Quote(s.Name), s.workspace),
			"services of workspace "+doc.workspace+", because a release with steps replaces their baselines")
	default:
		doc.release.selectors[s.Name] = k.place()
	}
}

// maxComparedReleases limits the pairwise comparison of one service's selectors.
const maxComparedReleases = 200

// linkRelease warns of overlapping selectors, because one instance could then serve two subsets.
func (b *setBuilder) linkRelease(r *release) {
	const better = "selectors that no instance matches twice"
	for name, at := range r.selectors {
		if len(b.covering[name]) == maxComparedReleases {
			continue
		}
		// After a gradual release, the baseline names its subset.
		if baseline := *b.services[name].Baseline; overlap(r.Services[name], baseline) && (r.Steps == nil || !baseline.Equal(r.Services[name])) {
			b.warnings.add(at.problem("a selector that overlaps the baseline", better))
		}
		for _, other := range b.covering[name] {
			if overlap(r.Services[name], other.Services[name]) {
				b.warnings.add(at.problem("a selector that overlaps that of release "+federation.Quote(other.Name), better))
			}
		}
		b.covering[name] = append(b.covering[name], r.Release)
	}
	if r.Access != nil && slices.ContainsFunc(r.Users.Always, func(v rollout.Value) bool { return v.Key.Claim == "" }) {
		b.warnings.add(r.access.problem("access, but users.always admits anybody who sends a header, cookie or query parameter", "only claim in users.always"))
	}
	b.set.Releases, b.set.Specs = append(b.set.Releases, r.Release), append(b.set.Specs, r.Spec)
}

// overlap reports whether an instance could match both selectors.
func overlap(a, b federation.Selector) bool {
	for name, value := range a.Tags {
		if other, both := b.Tags[name]; both && other != value {
			return false
		}
	}
	return a.Version == "" || b.Version == "" || a.Version == b.Version
}

// decodeSelector reads a version and tags, within the limits that instances have.
func decodeSelector(s *federation.Selector, o *object) {
	o.text("version", &s.Version).check(federation.ValidName, nameRule).doc("Version that the instances have registered.")
	o.optional("tags", "Tags that the instances must all have, with these values.", func(o *object) {
		if len(o.order) > federation.MaxTags {
			o.reject(fmt.Sprintf("%d tags", len(o.order)), fmt.Sprintf("at most %d", federation.MaxTags))
		}
		s.Tags = make(map[string]string)
		for _, tag := range o.names("TAG") {
			if !federation.ValidName(tag) || len(tag) > federation.MaxTagName {
				o.rejectName(tag, "tag "+federation.Quote(tag), "1 to 64 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
			}
			var value string
			k := o.text(tag, &value).required("text").doc("The value of this tag.")
			k.expect(len(value) <= federation.MaxTagValue, fmt.Sprintf("at most %d bytes", federation.MaxTagValue))
			s.Tags[tag] = value
		}
	})
}

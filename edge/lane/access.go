package lane

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// gate decides who may use the tag of one release. A release without a rule has one too, because a
// signature opens routes with "tags: trusted".
type gate struct {
	*federation.Release
	signer  *releasetag.Signer
	claims  []claimRule // Access.Claims, which is slow to iterate
	refused *[len(refusalNames)]atomic.Uint64
}

type claimRule struct {
	path   string
	values []string
}

// gates is the gates of all releases. It is immutable.
type gates struct {
	byName             map[string]*gate
	hasRule            bool
	declared, previews []*federation.Release
}

// refusal is why a name was removed from a tag. Higher values say more.
type refusal uint8

const (
	notAllowed refusal = iota
	claimsNotTrusted
	noKey
	signatureInvalid
	signatureExpired
	signedNotAllowed
)

var refusalNames = [...]string{"not-allowed", "claims-not-trusted", "no-key", "signature-invalid", "signature-expired", "signed-not-allowed"}

// SetAccess replaces the releases whose rules and signatures are checked. Those that stay keep their counts.
func (a *Assigner) SetAccess(releases []*federation.Release, keys *releasetag.Keys) {
	a.gatesMu.Lock()
	defer a.gatesMu.Unlock()
	a.setGates(releases, a.gates.Load().previews, keys)
}

// SetPreviews is like SetAccess, for the releases that are in no document. If a document has the
// same name, the preview's rule applies.
func (a *Assigner) SetPreviews(previews []*federation.Release, keys *releasetag.Keys) {
	a.gatesMu.Lock()
	defer a.gatesMu.Unlock()
	a.setGates(a.gates.Load().declared, previews, keys)
}

func (a *Assigner) setGates(declared, previews []*federation.Release, keys *releasetag.Keys) {
	before, next := a.gates.Load(), &gates{byName: make(map[string]*gate, len(declared)), declared: declared, previews: previews}
	for _, r := range slices.Concat(declared, previews) {
		g := before.byName[r.Name]
		if g == nil || g.Release != r {
			g = newGate(r, keys, g)
		}
		next.byName[r.Name], next.hasRule = g, next.hasRule || r.Access != nil
	}
	a.gates.Store(next)
}

func newGate(r *federation.Release, keys *releasetag.Keys, previous *gate) *gate {
	g := &gate{Release: r, signer: keys.For(r), refused: new([len(refusalNames)]atomic.Uint64)}
	if previous != nil {
		g.refused = previous.refused
	}
	if r.Access != nil {
		for path, values := range r.Access.Claims {
			g.claims = append(g.claims, claimRule{path, values})
		}
	}
	return g
}

// Refusals calls yield with the number of refused tags by release and reason. Releases with a rule are
// listed from 0 on, so that the first refusal shows as an increase.
func (a *Assigner) Refusals(yield func(release, reason string, count uint64)) {
	gates := a.gates.Load()
	byName := gates.byName
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if slices.Contains(gates.previews, byName[name].Release) {
			continue // their names are random
		}
		for why, reason := range refusalNames {
			if n := byName[name].refused[why].Load(); n > 0 || byName[name].Access != nil {
				yield(name, reason, n)
			}
		}
	}
}

// verdict is the answer of a gate to one request.
type verdict struct {
	*gate
	admitted  bool
	signature string // for later edges; empty if there is no key, or no need
}

// offer is what a request has brought along.
type offer struct {
	header, baggage string // well-formed tags, or empty
	cookie          releasetag.Tag
	trusts          bool // the route accepts tags from this client
}

// needsCheck reports whether the offer may name a release with a rule, or have a signature.
func (t *gates) needsCheck(o *offer) bool {
	return o.cookie.Release != "" || t.hasRule && (o.header != "" || o.baggage != "") || max(len(o.header), len(o.baggage)) > releasetag.MinSignatureLength
}

// admit returns the offered names that the request may use, without signatures.
func (t *gates) admit(r *filter.Request, s *Request, o *offer) string {
	start := len(r.Text)
	add := func(name string, g *gate) {
		// Each gate is asked once, so that a long tag cannot buy many computations of HMAC.
		if g != nil && slices.ContainsFunc(s.verdicts, func(v verdict) bool { return v.gate == g }) {
			return
		}
		admitted := o.trusts
		if g != nil {
			s.verdicts = append(s.verdicts, g.judge(r, s, o))
			admitted = s.verdicts[len(s.verdicts)-1].admitted
		}
		if admitted && len(r.Text)-start+len(name) <= route.MaxTagLength {
			r.Text = append(append(r.Text, name...), ',')
		}
	}
	for rest := cmp.Or(o.header, o.baggage); rest != ""; {
		var name string
		if name, rest = cutName(rest); !releasetag.IsSignature(name) {
			add(name, t.byName[name])
		}
	}
	if g := t.byName[o.cookie.Release]; g != nil { // the cookie may outlive its release
		add(g.Name, g)
	}
	return strings.TrimSuffix(exchange.View(r.Text[start:]), ",")
}

func cutName(tag string) (name, rest string) {
	name, rest, _ = strings.Cut(tag, ",")
	return codec.TrimSpace(name), rest
}

// signatureIn returns the signature that follows a name in a tag, or "".
func signatureIn(tag, release string) string {
	for name, rest := cutName(tag); rest != ""; {
		previous := name
		if name, rest = cutName(rest); previous == release && releasetag.IsSignature(name) {
			return name
		}
	}
	return ""
}

// judge applies the release's rule, and counts a refusal.
func (g *gate) judge(r *filter.Request, s *Request, o *offer) verdict {
	why := notAllowed
	switch {
	case !o.trusts:
	case g.Access == nil:
		return verdict{gate: g, admitted: true}
	case slices.ContainsFunc(g.Access.Networks, func(p netip.Prefix) bool { return p.Contains(r.ClientAddr()) }):
		return g.sign(r)
	case !g.hasClaims(r):
	case vouches(g.Release, s.Workspace):
		return g.sign(r)
	default:
		why = claimsNotTrusted
	}
	signatures := [...]string{signatureIn(o.header, g.Name), signatureIn(o.baggage, g.Name), ""}
	if o.cookie.Release == g.Name {
		signatures[2] = o.cookie.Signature
	}
	for _, signature := range signatures {
		if signature == "" {
			continue
		}
		switch g.signer.Verify(signature, r.Start) {
		case releasetag.ValidDecision: // it goes on unchanged, so that no chain of calls can extend it
			return verdict{g, true, signature}
		case releasetag.ValidTester: // it lasts for hours, so no upstream gets it
			if g.admitsTesters() {
				return g.sign(r)
			}
			why = max(why, signedNotAllowed)
		case releasetag.Expired:
			why = max(why, signatureExpired)
		case releasetag.NoKey:
			why = max(why, noKey)
		case releasetag.Invalid:
			why = max(why, signatureInvalid)
		}
	}
	if o.trusts || why != notAllowed { // otherwise the reason is tag-not-trusted, as for any release
		if s.refusedBy == nil {
			s.refusedBy, s.refusal = g, why
		}
		if !r.DryRun {
			g.refused[why].Add(1)
		}
	}
	return verdict{gate: g}
}

func (g *gate) admitsTesters() bool { return g.Access == nil || g.Access.Signed }

func (g *gate) sign(r *filter.Request) verdict { return verdict{g, true, g.signer.Decision(r.Start)} }

func (g *gate) hasClaims(r *filter.Request) bool {
	for _, c := range g.claims {
		if !slices.ContainsFunc(c.values, func(value string) bool { return r.Identity.Has(c.path, value) }) {
			return false
		}
	}
	return len(g.claims) > 0
}

// vouches reports whether claims from a workspace's routes count for a release's rule. Every workspace
// can write an authenticator that gives any claim to anybody.
func vouches(r *federation.Release, workspace string) bool {
	return r.Access == nil || workspace == r.Owner || slices.Contains(r.Access.ClaimsFrom, workspace)
}

// admittedNames returns the releases with a rule that have admitted the request, as a tag.
func (s *Request) admittedNames(r *filter.Request) string {
	start := len(r.Text)
	for _, v := range s.verdicts {
		if v.admitted && v.Access != nil {
			r.Text = append(append(r.Text, v.Name...), ',')
		}
	}
	return exchange.View(r.Text[start:])
}

// signedTag returns the request's tag with each signature after its name, for x-release-tag or for baggage.
func (s *Request) signedTag(r *filter.Request, forBaggage bool) string {
	if len(s.verdicts) == 0 {
		return r.Tag.Value
	}
	start, room := len(r.Text), route.MaxTagLength-len(r.Tag.Value) // the next edge answers a longer tag with 400
	for rest := r.Tag.Value; rest != ""; {
		var name string
		name, rest = cutName(rest)
		r.Text = append(append(r.Text, name...), ',')
		for _, v := range s.verdicts {
			if v.Name == name && v.signature != "" && len(v.signature) < room && (forBaggage || v.Access != nil && !v.Access.PlainTag) {
				r.Text, room = append(append(r.Text, v.signature...), ','), room-len(v.signature)-1
			}
		}
	}
	return exchange.View(r.Text[start : len(r.Text)-1])
}

// Refused returns the first release whose name was removed from the tag, and why. Both are empty if there is none.
func (s *Request) Refused() (release, reason string) {
	if s.refusedBy == nil {
		return "", ""
	}
	return s.refusedBy.Name, refusalNames[s.refusal]
}

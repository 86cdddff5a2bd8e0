package gateway_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/identity"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

func tagKeys(t testing.TB, letter, federation string) *releasetag.Keys {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(strings.Repeat(letter, 44)), 0o600); err != nil {
		t.Fatal(err)
	}
	keys, err := releasetag.NewKeys(releasetag.Options{File: file, Federation: federation})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func signedFor(keys *releasetag.Keys, r *federation.Release, lifetime time.Duration) releasetag.Tag {
	tag, _ := keys.Sign(r, time.Now().Add(lifetime))
	return tag
}

// claimsInHeader stands for an authenticator.
type claimsInHeader struct{}

func (c claimsInHeader) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return c, nil }

func (claimsInHeader) Request(r *filter.Request) *filter.LocalReply {
	if text, ok := r.Request.Header.GetName("claims"); ok {
		r.Identity, _ = identity.Parse(text)
	}
	return nil
}

// guardedConfig gives v2-beta a rule. All routes but /blog and /web are in the release's workspace.
func guardedConfig() (gateway.Config, *federation.Release) {
	c := UsersConfig(federation.Strict)
	beta := c.Releases[0]
	beta.Owner, beta.Access = "shop", &federation.Access{
		Claims: map[string][]string{"groups": {"beta", "staff"}, "iss": {"sso"}}, ClaimsFrom: []string{"web"},
		Networks: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, Signed: true,
	}
	c.Routes[0].Workspace, c.Routes[0].Filters = "shop", []filter.Config{claimsInHeader{}}
	for _, id := range []string{"trusted", "blog", "web"} {
		r := c.Routes[0]
		if r.ID, r.Path = id, "/"+id; id == "trusted" {
			r.Tags = route.TagsTrusted
		} else {
			r.Workspace = id
		}
		c.Routes = append(c.Routes, r)
	}
	return c, beta
}

type accessRig struct {
	*Rig
	keys    *releasetag.Keys
	lanes   *lane.Assigner
	beta    *federation.Release
	origins map[string]*Origin
}

func newAccessRig(t *testing.T, change func(*federation.Release)) *accessRig {
	r := &accessRig{keys: tagKeys(t, "a", ""), lanes: lane.New()}
	r.Rig = NewRig(t, func(o *Options) {
		o.Gateway.TagKeys, o.Gateway.Lanes, o.Gateway.TrustedProxies = r.keys, r.lanes, []netip.Prefix{netip.MustParsePrefix("10.9.9.9/32")}
	})
	c, beta := guardedConfig()
	if r.beta = beta; change != nil {
		change(beta)
	}
	r.Configure(c)
	r.origins = r.Stage(Backend{ID: "v1", Zone: "az1", Version: "v1", Script: Answering("v1")}, Backend{ID: "v2", Zone: "az1", Version: "v2", Script: Answering("v2")})
	return r
}

// got returns a field of the request that an answer belongs to.
func (r *accessRig) got(a Response, name string) string { return Field(r.origins[a.Text].Last(), name) }

var decisionSignature = regexp.MustCompile(`edge\.[0-9]{10}\.[0-9a-f]{32}`)

func TestWhoMayUseATag(t *testing.T) {
	r := newAccessRig(t, nil)
	const outside, tag, member = "192.0.2.1", "x-release-tag: ", `claims: {"iss":"sso","groups":["a","beta"]}`
	valid, expired := signedFor(r.keys, r.beta, time.Hour), signedFor(r.keys, r.beta, -time.Second)
	foreign, decision := signedFor(tagKeys(t, "b", ""), r.beta, time.Hour), r.keys.For(r.beta).Decision(time.Now())
	refusals := make(map[string]uint64)
	for name, c := range map[string]struct {
		peer, path string
		header     []string
		sent       string // the upstream's x-release-tag
		refusal    string
	}{
		"a stranger":                      {outside, "/", []string{Tagged}, "", "not-allowed"},
		"a stranger with baggage":         {outside, "/", []string{"baggage: grayfed-release=v2-beta"}, "", "not-allowed"},
		"a stranger with a list":          {outside, "/", []string{tag + "baseline, v2-beta,elsewhere,v2-beta,new"}, "baseline,elsewhere,new", "not-allowed"},
		"a release without a rule":        {outside, "/", []string{tag + "elsewhere"}, "elsewhere", ""},
		"an allowed network":              {"10.1.2.3", "/", []string{Tagged}, "v2-beta,SIGNATURE", ""},
		"an allowed network without tag":  {"10.1.2.3", "/", nil, "", ""},
		"a forged address":                {outside, "/", []string{Tagged, "X-Forwarded-For: 10.1.2.3"}, "", "not-allowed"},
		"a stranger behind a proxy":       {"10.9.9.9", "/trusted", []string{Tagged, "X-Forwarded-For: 10.1.2.3, " + outside}, "", "not-allowed"},
		"a network behind a proxy":        {"10.9.9.9", "/trusted", []string{Tagged, "X-Forwarded-For: 10.1.2.3"}, "v2-beta,SIGNATURE", ""},
		"claims":                          {outside, "/", []string{Tagged, member}, "v2-beta,SIGNATURE", ""},
		"only one of the claims":          {outside, "/", []string{Tagged, `claims: {"groups":"beta"}`}, "", "not-allowed"},
		"claims of another workspace":     {outside, "/blog", []string{Tagged, member}, "", "claims-not-trusted"},
		"claims of a listed workspace":    {outside, "/web", []string{Tagged, member}, "v2-beta,SIGNATURE", ""},
		"claims on a trusted route":       {outside, "/trusted", []string{Tagged, member}, "", ""},
		"a signed tag":                    {outside, "/blog", []string{tag + "new," + valid.Header()}, "new,v2-beta,SIGNATURE", ""},
		"a signed tag on a trusted route": {outside, "/trusted", []string{tag + "new,elsewhere," + valid.Header()}, "v2-beta,SIGNATURE", ""},
		"an expired tag":                  {outside, "/", []string{tag + expired.Header()}, "", "signature-expired"},
		"a foreign tag":                   {outside, "/trusted", []string{tag + foreign.Header()}, "", "signature-invalid"},
		"a cookie":                        {outside, "/trusted", []string{"cookie: grayfed-tag=" + valid.Token()}, "v2-beta,SIGNATURE", ""},
		"a cookie and another tag":        {outside, "/", []string{tag + "elsewhere", "cookie: grayfed-tag=" + valid.Token()}, "elsewhere,v2-beta,SIGNATURE", ""},
		"a cookie of an ended release":    {outside, "/", []string{"cookie: grayfed-tag=gone." + valid.Signature}, "", ""},
		"a service with the header":       {outside, "/trusted", []string{tag + "v2-beta," + decision}, "v2-beta,SIGNATURE", ""},
		"a service with baggage":          {outside, "/trusted", []string{"baggage: grayfed-release=v2-beta%2C" + decision}, "v2-beta,SIGNATURE", ""},
	} {
		r.As(c.peer)
		a := r.Ask("GET", c.path, append(c.header, Explain, "User-Agent: "+name)...)
		want := map[bool]string{true: "v2", false: "v1"}[strings.Contains(c.sent, "v2-beta")]
		sent, baggage := r.got(a, "x-release-tag"), r.got(a, "baggage")
		if a.Text != want || decisionSignature.ReplaceAllString(sent, "SIGNATURE") != c.sent || r.got(a, "cookie") != "" {
			t.Errorf("%s: %s got %q", name, a.Text, r.origins[a.Text].Last())
		}
		if sent == "" && baggage != "" || sent != "" && !strings.HasPrefix(baggage, "grayfed-release="+strings.ReplaceAll(sent, ",", "%2C")+",") {
			t.Errorf("%s: baggage %q with tag %q", name, baggage, sent)
		}
		if decided := a.Header.Get("x-gray-decision"); strings.Contains(decided, "tag-rejected") != (c.refusal != "") {
			t.Errorf("%s: decision %q", name, decided)
		}
		if c.refusal != "" {
			refusals[c.refusal]++
			Eventually(t, name+" in the log", func() bool {
				return strings.Contains(r.Log.String(), fmt.Sprintf(`%q,"rejected_tag":"v2-beta","rejected_tag_reason":%q`, name, c.refusal))
			})
		}
	}
	e := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "x-release-tag", Value: expired.Header()}}})
	if e.Reason != "tag-rejected" || e.RejectedTag != "v2-beta" || e.RejectedTagReason != "signature-expired" {
		t.Errorf("explained as %+v", e)
	}
	r.lanes.Refusals(func(release, reason string, count uint64) {
		if release != "v2-beta" || count != refusals[reason] {
			t.Errorf("%d refusals of %s as %s, want %d", count, release, reason, refusals[reason])
		}
	})
}

func TestLaterEdgesDoNotExtendADecision(t *testing.T) {
	r := newAccessRig(t, nil)
	old := "v2-beta," + r.keys.For(r.beta).Decision(time.Now().Add(-2*time.Minute))
	if a := r.Ask("GET", "/", "x-release-tag: "+old); a.Text != "v2" || r.got(a, "x-release-tag") != old {
		t.Errorf("%s got %q, want %q", a.Text, r.got(a, "x-release-tag"), old)
	}
	r.Ask("GET", "/", "x-release-tag: v2-beta,"+r.keys.For(r.beta).Decision(time.Now().Add(-6*time.Minute))).Expect(t, 200, "v1")
}

func TestPlainTagAndNoTesters(t *testing.T) {
	r := newAccessRig(t, func(beta *federation.Release) { beta.Access.PlainTag, beta.Access.Signed = true, false })
	tester := signedFor(r.keys, r.beta, time.Hour)
	r.Ask("GET", "/", "x-release-tag: "+tester.Header()).Expect(t, 200, "v1")
	r.Ask("GET", "/?grayfed-tag="+tester.Token()).Expect(t, 403, "link-invalid")
	r.As("10.1.2.3")
	a := r.Ask("GET", "/", Tagged)
	if got := r.got(a, "x-release-tag"); got != "v2-beta" {
		t.Errorf("%s got the tag %q", a.Text, got)
	}
	r.As("192.0.2.1")
	r.Ask("GET", "/", Tagged, "baggage: "+r.got(a, "baggage")).Expect(t, 200, "v2")
	r.Ask("GET", "/", Tagged).Expect(t, 200, "v1")
}

func TestSignatureOpensTrustedRoutesWithoutARule(t *testing.T) {
	r := newAccessRig(t, func(beta *federation.Release) { beta.Access = nil })
	r.Ask("GET", "/trusted", Tagged).Expect(t, 200, "v1")
	for _, path := range []string{"/", "/trusted"} {
		if a := r.Ask("GET", path, "x-release-tag: "+signedFor(r.keys, r.beta, time.Hour).Header()); a.Text != "v2" || r.got(a, "x-release-tag") != "v2-beta" {
			t.Errorf("%s: %s got the tag %q", path, a.Text, r.got(a, "x-release-tag"))
		}
	}
}

func TestCohortsByClaimAreSigned(t *testing.T) {
	r := newAccessRig(t, nil)
	r.lanes.SetReleases([]lane.Release{{Percent: 50, Spec: &rollout.Spec{Release: r.beta, Users: rollout.Users{
		StickyBy: []rollout.UserKey{{Claim: "sub"}},
		Always:   rollout.Match{{Key: rollout.UserKey{Claim: "roles"}, Equal: "dev"}},
		Never:    rollout.Match{{Key: rollout.UserKey{Claim: "plan"}, Equal: "gold"}},
	}}}})
	for user := range 10 { // a refused tag changes nobody's side
		want := map[bool]string{true: "v2", false: "v1"}[rollout.NewCohort("v2-beta", 50).Contains(rollout.HashUser(fmt.Sprint(user)))]
		a := r.Ask("GET", "/", Tagged, fmt.Sprintf(`claims: {"sub":"%d"}`, user))
		a.Expect(t, 200, want)
		r.Ask("GET", "/", "x-release-tag: "+r.got(a, "x-release-tag")).Expect(t, 200, want)
	}
	r.Ask("GET", "/", `claims: {"roles":["dev"]}`).Expect(t, 200, "v2")
	r.Ask("GET", "/blog", `claims: {"roles":["dev"]}`).Expect(t, 200, "v1")
	r.Ask("GET", "/", `claims: {"roles":["dev"],"plan":"gold"}`).Expect(t, 200, "v1")
}

// Every workspace can run a release with the name of a preview, and put all users into its cohort.
func TestCohortGetsNoSignatureOfAnotherOwner(t *testing.T) {
	r := newAccessRig(t, nil)
	preview := &federation.Release{Name: "preview-a", Owner: "(preview)", Access: &federation.Access{Signed: true}}
	r.lanes.SetPreviews([]*federation.Release{preview}, r.keys)
	r.lanes.SetReleases([]lane.Release{{Percent: 100, Spec: &rollout.Spec{
		Release: &federation.Release{Name: preview.Name, Owner: "blog"},
		Users:   rollout.Users{StickyBy: []rollout.UserKey{{ClientIP: true}}},
	}}})
	if a := r.Ask("GET", "/"); r.got(a, "x-release-tag") != preview.Name || decisionSignature.MatchString(r.got(a, "baggage")) {
		t.Errorf("the upstream got %q", r.origins[a.Text].Last())
	}
}

// meanwhile runs a function after the tag has been checked and before the endpoint is chosen.
type meanwhile func()

func (m meanwhile) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return m, nil }
func (meanwhile) Request(*filter.Request) *filter.LocalReply                     { return nil }

func (m meanwhile) Decided(r *filter.Request) *filter.LocalReply {
	m()
	return r.Wait(0, func(context.Context) {})
}

func TestReleaseThatAppearsWhileARequestWaits(t *testing.T) {
	for _, hasRule := range []bool{true, false} {
		r := newAccessRig(t, nil)
		before, _ := guardedConfig()
		after, beta := guardedConfig()
		if !hasRule {
			beta.Access = nil
		}
		before.Releases, before.Routes[0].Filters = nil, []filter.Config{meanwhile(func() { _ = r.Gateway.SetConfig(after) })}
		r.Configure(before)
		r.Ask("GET", "/", Tagged).Expect(t, 200, map[bool]string{true: "v1", false: "v2"}[hasRule])
	}
}

func TestLinks(t *testing.T) {
	r := newAccessRig(t, nil)
	tag := signedFor(r.keys, r.beta, time.Hour)
	parameter := "grayfed-tag=" + tag.Token()
	for target, want := range map[string]string{
		"/cart?a=1&" + parameter + "&b=%20":               "/cart?a=1&b=%20",
		"//evil.test/?" + parameter:                       "/evil.test/",
		"/.//evil.test?" + parameter:                      "/evil.test",
		"/%2Fevil.test?grayfed-tag=x&" + parameter:        "/%2Fevil.test",
		"http://users.test//evil.test/..//a?" + parameter: "/a",
	} {
		a := r.Ask("GET", target)
		h, cookies := a.Header, a.Cookies()
		if a.StatusCode != http.StatusSeeOther || h.Get("Location") != want || h.Get("Cache-Control") != "no-store" || h.Get("Referrer-Policy") != "no-referrer" ||
			len(cookies) != 1 || cookies[0].Value != tag.Token() || !cookies[0].HttpOnly || cookies[0].Secure || cookies[0].MaxAge < 3000 || cookies[0].MaxAge > 3600 {
			t.Errorf("%s: %d %v, want %s", target, a.StatusCode, h, want)
		}
	}
	r.Ask("GET", `/\evil.test?`+parameter).Expect(t, 400, "")
	if a := r.Ask("GET", "/", "cookie: a=1;"+parameter+"; my-grayfed-tag=2", "cookie: grayfed-tag=x; b=3"); a.Text != "v2" || r.got(a, "cookie") != "a=1; my-grayfed-tag=2; b=3" {
		t.Errorf("%s got the cookies %q", a.Text, r.got(a, "cookie"))
	}
	r.Ask("GET", "/?my-"+parameter).Expect(t, 200, "v1")
	for token, status := range map[string]int{
		signedFor(r.keys, r.beta, -time.Second).Token(): 410, tag.Token()[:len(tag.Token())-1]: 403, "": 403, "gone." + tag.Signature: 403,
		"elsewhere." + tag.Signature: 403, "v2-beta." + r.keys.For(r.beta).Decision(time.Now()): 403,
	} {
		if a := r.Ask("GET", "/?grayfed-tag="+token); a.StatusCode != status || len(a.Cookies()) > 0 || !strings.Contains(a.Text, "ask for a new one") {
			t.Errorf("%q: %d %v, want %d", token, a.StatusCode, a.Header, status)
		}
	}
	r.As("10.9.9.9")
	if a := r.Ask("GET", "/a?grayfed-tag=off", "X-Forwarded-Proto: https"); a.Header.Get("Location") != "/a" || a.Cookies()[0].MaxAge >= 0 || !a.Cookies()[0].Secure {
		t.Errorf("leaving: %v", a.Header)
	}
	Eventually(t, "the last request in the log", func() bool { return strings.Contains(r.Log.String(), "link-left") })
	if strings.Contains(r.Log.String(), tag.Signature) {
		t.Errorf("the log has the token: %s", r.Log)
	}
}

// tagCases returns requests by what they bring, for a client outside the allowed networks.
func tagCases(t testing.TB) map[string]func() {
	keys, cases := tagKeys(t, "a", ""), make(map[string]func())
	config, beta := guardedConfig()
	for name, field := range map[string][2]string{
		"no rule":  {"x-release-tag", "v2-beta"},
		"refused":  {"x-release-tag", "v2-beta"},
		"decision": {"x-release-tag", "v2-beta," + keys.For(beta).Decision(time.Now())},
		"tester":   {"x-release-tag", signedFor(keys, beta, time.Hour).Header()},
		"cookie":   {"cookie", "a=1; grayfed-tag=" + signedFor(keys, beta, time.Hour).Token()},
		"forged":   {"x-release-tag", signedFor(tagKeys(t, "b", ""), beta, time.Hour).Header()},
	} {
		g, prepare, x := Pipeline(t, func(c *gateway.Config, o *Options) {
			if o.Gateway.TagKeys = keys; name != "no rule" {
				c.Releases = config.Releases
			}
		})
		cases[name] = func() {
			prepare(x)
			x.Request.Header.Del(exchange.FieldXReleaseTag)
			x.Request.Header.Add(field[0], field[1])
			g.Serve(x)
			g.Done(x, nil)
		}
	}
	return cases
}

func TestTagChecksAllocateNothing(t *testing.T) {
	for name, once := range tagCases(t) {
		least := testing.AllocsPerRun(1, once)
		for range 50 { // the race detector makes a sync.Pool forget at random
			least = min(least, testing.AllocsPerRun(1, once))
		}
		if least != 0 {
			t.Errorf("%s: %v allocations per request", name, least)
		}
	}
}

// BenchmarkTagChecks is the whole pipeline. "no rule" is the floor.
func BenchmarkTagChecks(b *testing.B) {
	cases := tagCases(b)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				cases[name]()
			}
		})
	}
}

// Whatever a stranger sends, the release's name reaches no upstream as a tag.
func FuzzTagRule(f *testing.F) {
	keys := tagKeys(f, "a", "")
	config, beta := guardedConfig()
	expired := signedFor(keys, beta, -time.Second)
	f.Add("a, "+expired.Header()+",b", "grayfed-release=v2-beta%2C"+expired.Signature, "a=1; grayfed-tag="+expired.Token(), "")
	f.Add("", "grayfed-release=a%2Cv2-beta;p", ";;grayfed-tag=", "a&grayfed-tag="+expired.Token())
	g, prepare, x := Pipeline(f, func(c *gateway.Config, o *Options) { *c, o.Gateway.TagKeys = config, keys })
	f.Fuzz(func(t *testing.T, tag, baggage, cookie, query string) {
		prepare(x)
		header := &x.Request.Header
		header.Set(exchange.FieldXReleaseTag, tag)
		header.Add("baggage", baggage)
		header.Add("cookie", cookie)
		x.Request.Query = query
		g.Serve(x)
		defer g.Done(x, nil)
		sent, _ := header.Get(exchange.FieldXReleaseTag)
		carried, _ := header.Get(exchange.FieldBaggage)
		member, _, _ := strings.Cut(carried, ",")
		names, _ := strings.CutPrefix(member, "grayfed-release=")
		if x.Response.Status == 200 && (slices.Contains(strings.Split(strings.ReplaceAll(sent, " ", ""), ","), "v2-beta") ||
			names != member && slices.Contains(strings.Split(names, "%2C"), "v2-beta") || sent != "" && !route.ValidTag(sent)) {
			t.Errorf("the upstream got the tag %q and the baggage %q", sent, carried)
		}
	})
}

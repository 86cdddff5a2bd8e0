package dns

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

func TestAddressesBecomeInstances(t *testing.T) {
	for _, protocol := range []federation.Protocol{federation.HTTP1, federation.H2C} {
		r := newRig(t)
		u := Upstream{Host: "api.example", Port: 8443, Protocol: protocol}
		wait := r.resolve(u, zone{records: map[string][]record{"api.example.": {
			{"A", "10.0.0.9", 30}, {"A", "10.0.0.7", 40}, {"A", "10.0.0.7", 40}, {"AAAA", "2001:db8::7", 20},
		}}})
		within(t, wait, 20*time.Second, 20*time.Second)
		r.want("api.example:8443", "10.0.0.7:8443", "10.0.0.9:8443", "[2001:db8::7]:8443")
		e := r.catalog.Snapshot().Endpoint(federation.Key{Service: "api.example:8443", ID: "10.0.0.7:8443"})
		if e == nil || e.Protocol != protocol || e.Weight != 100 || e.Zone != "az1" || e.Region != "east" || e.Owner != "edge-1" || !e.Usable() {
			t.Errorf("%s: endpoint %+v", protocol, e)
		}
		if got, want := r.server.take(), []string{"udp A api.example.", "udp AAAA api.example."}; !slices.Equal(got, want) {
			t.Errorf("asked %q, want %q", got, want)
		}
	}
}

func TestNameIsAskedAgainAtItsTTL(t *testing.T) {
	r := newRig(t)
	within(t, r.resolve(api, one("10.0.0.7", 7)), 7*time.Second, 7*time.Second)
	r.want("api.example:8080", "10.0.0.7:8080")

	writes := r.count()
	r.lookAgain()
	if r.count() != writes {
		t.Error("the same answer was written again")
	}
	r.server.set(one("10.0.0.8", 9))
	within(t, r.lookAgain(), 9*time.Second, 9*time.Second)
	r.want("api.example:8080", "10.0.0.8:8080")
}

func TestTTLIsBounded(t *testing.T) {
	r := newRig(t)
	within(t, r.resolve(api, one("10.0.0.7", 0)), time.Second, time.Second)
	for ttl, want := range map[uint32]time.Duration{
		1: time.Second, 3: 3 * time.Second, 300: 5 * time.Minute, 86400: 5 * time.Minute,
		1 << 31: time.Second, // RFC 2181: counts as 0
	} {
		r.server.set(one("10.0.0.7", ttl))
		if got := r.lookAgain(); got != want {
			t.Errorf("TTL %d: waits %s, want %s", ttl, got, want)
		}
	}
}

func TestFailuresKeepTheLastAnswer(t *testing.T) {
	r := newRig(t)
	r.resolve(api, one("10.0.0.7", 60))
	for failure, z := range []zone{{broken: []string{"api.example."}}, {refer: true, records: map[string][]record{"api.example.": nil}},
		{broken: []string{"A", "AAAA"}}, {broken: []string{"A"}}} {
		r.server.set(z)
		wait := time.Second << failure
		within(t, r.lookAgain(), wait/2, wait)
		r.want("api.example:8080", "10.0.0.7:8080")
	}
	r.server.set(one("10.0.0.8", 60))
	within(t, r.lookAgain(), time.Minute, time.Minute)
	r.want("api.example:8080", "10.0.0.8:8080")
	r.server.set(zone{broken: []string{"api.example."}})
	within(t, r.lookAgain(), time.Second/2, time.Second)
	r.wantMetrics(2, 0, 5)
	for _, failures := range []int{6, 1000} {
		within(t, backoff(failures), 15*time.Second, 30*time.Second)
	}
}

func TestOneFamilyFailingKeepsItsAddresses(t *testing.T) {
	r := newRig(t)
	both := zone{records: map[string][]record{"api.example.": {{"A", "10.0.0.7", 30}, {"AAAA", "2001:db8::7", 20}}}}
	r.resolve(api, both)
	both.broken = []string{"AAAA"}
	r.server.set(both)
	within(t, r.lookAgain(), 30*time.Second, 30*time.Second)
	r.want("api.example:8080", "10.0.0.7:8080", "[2001:db8::7]:8080")
	// Its twin: an answer that there is none drops them at once.
	r.server.set(one("10.0.0.7", 30))
	r.lookAgain()
	r.want("api.example:8080", "10.0.0.7:8080")
}

func TestAbsenceMustBeConfirmed(t *testing.T) {
	missing := map[string]zone{
		"no such name":   {soaTTL: 42},
		"no such record": {soaTTL: 42, records: map[string][]record{"api.example.": {}}},
	}
	for name, z := range missing {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.resolve(api, one("10.0.0.7", 60))
			r.server.set(z)
			for range 2 {
				within(t, r.lookAgain(), 42*time.Second, 42*time.Second)
				r.want("api.example:8080", "10.0.0.7:8080")
			}
			r.server.set(one("10.0.0.7", 60)) // it is back: counting begins anew
			r.lookAgain()
			r.server.set(z)
			for range 2 {
				r.lookAgain()
				r.want("api.example:8080", "10.0.0.7:8080")
			}
			r.server.set(zone{broken: []string{"A", "AAAA"}}) // no answer says nothing
			r.lookAgain()
			r.want("api.example:8080", "10.0.0.7:8080")
			r.server.set(z)
			r.lookAgain()
			r.want("api.example:8080")
			r.server.set(one("10.0.0.8", 60))
			r.lookAgain()
			r.want("api.example:8080", "10.0.0.8:8080")
			r.wantMetrics(3, 5, 1)
		})
	}
}

func TestAbsenceWithoutATTLBacksOff(t *testing.T) {
	r := newRig(t)
	within(t, r.resolve(api, zone{}), time.Second/2, time.Second)
	within(t, r.lookAgain(), time.Second, 2*time.Second)
	within(t, r.lookAgain(), 2*time.Second, 4*time.Second)
	r.want("api.example:8080")
}

func TestAliases(t *testing.T) {
	chain := map[string][]record{
		"api.example.":       {{"CNAME", "Front.Example.", 50}},
		"Front.Example.":     {{"CNAME", "pool.cdn.example.", 5}},
		"pool.cdn.example.":  {{"A", "10.0.0.7", 60}},
		"other.cdn.example.": {{"A", "10.6.6.6", 60}},
	}
	for _, partial := range []bool{false, true} {
		r := newRig(t)
		if partial { // names are asked as they are found, in lower case
			chain["front.example."] = chain["Front.Example."]
		}
		within(t, r.resolve(api, zone{records: chain, partial: partial}), 5*time.Second, 5*time.Second)
		r.want("api.example:8080", "10.0.0.7:8080")
		if asked := r.server.take(); slices.Contains(asked, "udp A pool.cdn.example.") != partial {
			t.Errorf("partial %t: asked %q", partial, asked)
		}

		r.server.set(zone{partial: partial, records: map[string][]record{
			"api.example.": {{"CNAME", "b.example.", 5}}, "b.example.": {{"CNAME", "api.example.", 5}},
		}})
		within(t, r.lookAgain(), time.Second/2, time.Second)
		r.wantMetrics(1, 0, 1) // a circle is a failure, no absence
		r.want("api.example:8080", "10.0.0.7:8080")
	}
}

// An address of a name that was not asked for is nobody's.
func TestStrayRecordsDoNotCount(t *testing.T) {
	r := newRig(t)
	r.resolve(api, zone{strangers: true, records: map[string][]record{"api.example.": {{"A", "10.0.0.7", 60}}}})
	r.want("api.example:8080", "10.0.0.7:8080")
}

func TestTruncatedAnswerIsFetchedByTCP(t *testing.T) {
	r := newRig(t)
	z := one("10.0.0.7", 60)
	for n := range 200 {
		z.records["api.example."] = append(z.records["api.example."], record{"A", fmt.Sprintf("10.1.0.%d", n), 60})
	}
	z.truncate = true
	r.server.set(z)
	r.resolve(api, z)
	if got := len(r.catalog.Snapshot().Service("api.example:8080").Endpoints); got != 201 {
		t.Errorf("%d instances, want 201", got)
	}
	want := []string{"tcp A api.example.", "tcp AAAA api.example.", "udp A api.example.", "udp AAAA api.example."}
	if got := r.server.take(); !slices.Equal(got, want) {
		t.Errorf("asked %q, want %q", got, want)
	}
}

func TestNextServerIsAsked(t *testing.T) {
	broken := startServer(t)
	broken.set(zone{broken: []string{"api.example."}})
	closed := netip.MustParseAddrPort("127.0.0.1:1") // refuses at once
	r := newRig(t, func(o *Options) { o.Servers = slices.Insert(o.Servers, 0, closed, broken.addr) })
	r.resolve(api, one("10.0.0.7", 60))
	r.want("api.example:8080", "10.0.0.7:8080")
	if len(broken.take()) != 2 {
		t.Error("the server before was not asked")
	}
}

func TestHostsFileComesFirst(t *testing.T) {
	r := newRig(t)
	r.file("hosts", "127.0.0.1 localhost\n10.5.0.1 other API.example. # comment\n10.5.0.2\tapi.example\n2001:db8::5 api.example\n10.5.0.3 api\n# 10.5.0.4 api.example\n")
	within(t, r.resolve(api, one("10.0.0.7", 60)), 5*time.Second, 5*time.Second)
	r.want("api.example:8080", "10.5.0.1:8080", "10.5.0.2:8080", "[2001:db8::5]:8080")
	if asked := r.server.take(); len(asked) > 0 {
		t.Errorf("asked %q", asked)
	}
	r.file("hosts", "127.0.0.1 localhost\n")
	r.lookAgain()
	r.want("api.example:8080", "10.0.0.7:8080")
}

func TestSearchList(t *testing.T) {
	r := newRig(t)
	r.file("resolv.conf", "search prod.example example\noptions ndots:2\n")
	records := map[string][]record{"api.example.": {{"A", "10.0.0.7", 60}}}
	r.resolve(Upstream{Host: "api", Port: 80}, zone{records: records})
	r.want("api:80", "10.0.0.7:80")
	want := []string{"udp A api.example.", "udp A api.prod.example.", "udp AAAA api.example.", "udp AAAA api.prod.example."}
	if got := r.server.take(); !slices.Equal(got, want) {
		t.Errorf("asked %q, want %q", got, want)
	}
	// An earlier candidate comes first. While it fails, its addresses stay: the next
	// candidate may be another host.
	records["api.prod.example."] = []record{{"A", "10.0.0.8", 60}}
	r.server.set(zone{records: records})
	r.lookAgain()
	r.want("api:80", "10.0.0.8:80")
	r.server.set(zone{records: records, broken: []string{"api.prod.example."}})
	r.lookAgain()
	r.want("api:80", "10.0.0.8:80")
	delete(records, "api.prod.example.")
	r.server.set(zone{records: records})
	r.lookAgain()
	r.want("api:80", "10.0.0.7:80")
	// When it has none, they go, though another candidate fails.
	r.server.set(zone{broken: []string{"api.prod.example."}})
	for range 3 {
		r.want("api:80", "10.0.0.7:80")
		r.lookAgain()
	}
	r.want("api:80")
}

// partner has fewer dots than the ndots of Kubernetes.
var partner = Upstream{Host: "api.partner.example", Port: 80}

const (
	partnerName     = "api.partner.example."
	partnerInSearch = "api.partner.example.corp.example."
	kubernetesConf  = "search default.svc.cluster.local corp.example\noptions ndots:5\n"
)

// TestBrokenSearchDomain: a search domain whose servers are broken does not hide
// the name itself, as with glibc and the standard library.
func TestBrokenSearchDomain(t *testing.T) {
	for name, z := range map[string]zone{
		"SERVFAIL": {broken: []string{partnerInSearch}},
		"REFUSED":  {refused: []string{partnerInSearch}},
		"silence":  {silent: []string{partnerInSearch}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.file("resolv.conf", kubernetesConf+"options timeout:1\n")
			z.records = map[string][]record{partnerName: {{"A", "10.0.0.7", 60}, {"AAAA", "2001:db8::7", 60}}}
			within(t, r.resolve(partner, z), skippedTTL, skippedTTL)
			r.want("api.partner.example:80", "10.0.0.7:80", "[2001:db8::7]:80")
			// The search domain comes first once it answers. Nothing of the other name
			// stays, not even where one family fails.
			z.records[partnerInSearch] = []record{{"A", "10.0.0.8", 60}}
			r.server.set(zone{records: z.records, broken: []string{"AAAA"}})
			r.lookAgain()
			r.want("api.partner.example:80", "10.0.0.8:80")
		})
	}
}

// TestNameInUseDecides: addresses stay while the name that they belong to fails,
// and go when it has none, whatever the search domains answer.
func TestNameInUseDecides(t *testing.T) {
	r := newRig(t)
	r.file("resolv.conf", kubernetesConf)
	r.resolve(partner, zone{records: map[string][]record{partnerName: {{"A", "10.0.0.7", 60}}}})
	r.server.set(zone{soaTTL: 42, broken: []string{partnerName}})
	for range 4 { // more often than an absence must be said
		r.lookAgain()
		r.want("api.partner.example:80", "10.0.0.7:80")
	}
	r.server.set(zone{soaTTL: 42, broken: []string{partnerInSearch}})
	for range 2 {
		within(t, r.lookAgain(), 42*time.Second, 42*time.Second)
		r.want("api.partner.example:80", "10.0.0.7:80")
	}
	r.lookAgain()
	r.want("api.partner.example:80")
	r.lookAgain() // nothing is known any more: the search domain may have the name
	r.wantMetrics(1, 3, 5)
}

// TestAddressPolicyHoldsForAnswers: the catalog decides, which shows denied addresses as well.
func TestAddressPolicyHoldsForAnswers(t *testing.T) {
	r := newRig(t)
	z := one("10.0.0.7", 60)
	z.records["api.example."] = append(z.records["api.example."], record{"A", "169.254.169.254", 60}, record{"AAAA", "fe80::1", 60}, record{"AAAA", "::ffff:169.254.169.254", 60})
	r.resolve(api, z)
	for _, e := range r.catalog.Snapshot().Service("api.example:8080").Endpoints {
		if allowed := e.Address == "10.0.0.7:8080"; e.Denied() == allowed {
			t.Errorf("%s: denied %t", e.Address, e.Denied())
		}
	}
	// A filter says nothing about the addresses before.
	r.server.set(one("0.0.0.0", 60))
	r.lookAgain()
	if e := r.catalog.Snapshot().Endpoint(federation.Key{Service: "api.example:8080", ID: "10.0.0.7:8080"}); e == nil || e.Denied() {
		t.Errorf("after an answer of 0.0.0.0: %+v", e)
	}
}

func TestIPv6WithoutARouteIsLeftOut(t *testing.T) {
	r := newRig(t)
	r.routable = func(addr netip.Addr) bool { return addr.Is4() }
	z := zone{records: map[string][]record{"api.example.": {{"A", "10.0.0.7", 30}, {"AAAA", "2001:db8::7", 20}}}}
	r.resolve(api, z)
	r.want("api.example:8080", "10.0.0.7:8080")
	// Where there is nothing else, it is used: better than no instance.
	r.server.set(zone{records: map[string][]record{"api.example.": {{"AAAA", "2001:db8::7", 20}}}})
	r.lookAgain()
	r.want("api.example:8080", "[2001:db8::7]:8080")
}

func TestAddressesNeedNoDNS(t *testing.T) {
	r := newRig(t) // and no Run
	r.SetUpstreams([]Upstream{
		{Host: "10.0.0.7", Port: 80}, {Host: "2001:db8::7", Port: 443, Protocol: federation.HTTPS},
		{Host: "169.254.169.254", Port: 80},
	})
	r.want("10.0.0.7:80", "10.0.0.7:80")
	r.want("[2001:db8::7]:443", "[2001:db8::7]:443")
	if e := r.catalog.Snapshot().Endpoint(federation.Key{Service: "169.254.169.254:80", ID: "169.254.169.254:80"}); !e.Denied() {
		t.Errorf("endpoint %+v", e)
	}
	r.wantMetrics(0, 0, 0)

	writes := r.count()
	r.SetUpstreams([]Upstream{{Host: "10.0.0.7", Port: 80, Protocol: federation.HTTPS}, {Host: "2001:db8::7", Port: 443, Protocol: federation.HTTPS}})
	r.want("[2001:db8::7]:443", "[2001:db8::7]:443")
	if e := r.catalog.Snapshot().Service("10.0.0.7:80").Endpoints[0]; e.Protocol != federation.HTTPS {
		t.Errorf("protocol %s, want https", e.Protocol)
	}
	if got := r.count() - writes; got != 2 { // one changed, one removed
		t.Errorf("%d writes, want 2", got)
	}
	r.SetUpstreams(nil)
	r.want("10.0.0.7:80")
	if asked := r.server.take(); len(asked) > 0 {
		t.Errorf("asked %q", asked)
	}
}

func TestUpstreamsComeAndGo(t *testing.T) {
	r := newRig(t)
	z := zone{records: map[string][]record{"api.example.": {{"A", "10.0.0.7", 60}}, "shop.example.": {{"A", "10.0.0.8", 60}}}}
	r.resolve(api, z)
	r.want("api.example:8080", "10.0.0.7:8080")

	shop := Upstream{Host: "shop.example", Port: 80}
	r.SetUpstreams([]Upstream{api, shop})
	r.looked() // shop's alone: api goes on waiting
	r.want("api.example:8080", "10.0.0.7:8080")
	r.want("shop.example:80", "10.0.0.8:80")
	if got, want := r.server.take(), 4; len(got) != want {
		t.Errorf("asked %q, want %d questions", got, want)
	}

	secure := api
	secure.Protocol = federation.HTTPS
	r.SetUpstreams([]Upstream{secure})
	r.looked()
	if e := r.catalog.Snapshot().Service("api.example:8080").Endpoints[0]; e.Protocol != federation.HTTPS {
		t.Errorf("protocol %s, want https", e.Protocol)
	}
	r.want("shop.example:80")
}

func TestRunEndsDuringALookup(t *testing.T) {
	silent := startSilentServer(t)
	r := newRig(t, func(o *Options) { o.Servers = []netip.AddrPort{silent.addr} })
	r.SetUpstreams([]Upstream{api})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- r.Run(ctx) }()
	<-silent.asked
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	r.want("api.example:8080")
	r.wantMetrics(0, 0, 0) // an end is no failure
}

// TestPanicOfALookup: a panic over one family neither ends the other nor the process.
func TestPanicOfALookup(t *testing.T) {
	recovered := make(chan any, 2)
	conf := resolvConf{attempts: 1, servers: make([]netip.AddrPort, 1)}
	broken := struct{ context.Context }{} // panics
	got := conf.lookup(broken, "api.example", "", func(p *guard.Panic) { recovered <- p.Value })
	if len(recovered) != 2 || !errors.Is(got[ipv4].err, errPanicked) || !errors.Is(got[ipv6].err, errPanicked) {
		t.Errorf("%d panics, %+v", len(recovered), got)
	}
}

func TestOptionsAreChecked(t *testing.T) {
	good := Options{Sink: federation.NewCatalog(federation.CatalogOptions{})}
	if _, err := New(good); err != nil {
		t.Fatal(err)
	}
	if _, err := New(Options{}); err == nil || !strings.Contains(err.Error(), "sink") {
		t.Errorf("error %v, want one about the sink", err)
	}
}

// An answer that is cut anywhere gives neither some of its addresses nor a missing name.
func TestIncompleteAnswerIsAnError(t *testing.T) {
	m := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: 7, Response: true, RecursionAvailable: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("api.example."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}},
	}
	z := zone{records: map[string][]record{"api.example.": {{"A", "10.0.0.7", 60}, {"A", "10.0.0.8", 60}}}}
	z.fill(&m, "api.example.", "A")
	packed, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	for n := range len(packed) + 1 {
		if r, err := (question{"api.example.", ipv4}).parse(packed[:n], 7); (err == nil) != (n == len(packed)) {
			t.Errorf("%d of %d bytes: %+v, %v", n, len(packed), r, err)
		}
	}
}

// A record without data must not count as a missing name, which would remove the addresses.
func TestEmptyRecordIsAnError(t *testing.T) {
	name := dnsmessage.MustNewName("api.example.")
	for _, kind := range []dnsmessage.Type{dnsmessage.TypeA, dnsmessage.TypeCNAME} {
		m := dnsmessage.Message{
			Header:    dnsmessage.Header{ID: 7, Response: true, RecursionAvailable: true},
			Questions: []dnsmessage.Question{{Name: name, Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}},
			Answers: []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: name, Class: dnsmessage.ClassINET}, Body: &dnsmessage.UnknownResource{Type: kind},
			}},
		}
		packed, err := m.Pack()
		if err != nil {
			t.Fatal(err)
		}
		if r, err := (question{"api.example.", ipv4}).parse(packed, 7); err == nil {
			t.Errorf("%s: %+v", kind, r)
		}
	}
}

package gateway_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
)

var (
	forgedTags = flag.Int("forged-tags", 6000, "requests of TestForgedTagsReachNoCanary")
	forgedSeed = flag.Uint64("forged-seed", 0, "seed of TestForgedTagsReachNoCanary; 0 is a random one")
)

// forgery is a request. Its fields are pairs of name and value.
type forgery struct {
	target          string
	header, trailer [][2]string
}

// forger makes requests that try to get into v2-beta. It has seen real signatures, but uses none unchanged.
type forger struct {
	*rand.Rand
	real, foreign []string // signatures
}

func (f *forger) pick(from ...string) string { return from[f.IntN(len(from))] }

// respell changes the case of letters, and now and then a dash.
func (f *forger) respell(name string) string {
	if f.IntN(2) == 0 {
		return name
	}
	b := []byte(name)
	for i, c := range b {
		if c == '-' && f.IntN(4) == 0 {
			b[i] = f.pick("_", ".", "~", "*", "!")[0]
		} else if 'a' <= c && c <= 'z' && f.IntN(2) == 0 {
			b[i] = c - 'a' + 'A'
		}
	}
	return string(b)
}

func (f *forger) signature() string {
	real := f.pick(f.real...)
	kind, rest, _ := strings.Cut(real, ".")
	at := f.IntN(len(real))
	switch f.IntN(8) {
	case 0: // one other character, also in the expiry
		return real[:at] + f.pick(strings.Split(strings.ReplaceAll("0123456789abcdefABCDEF.-_", real[at:at+1], ""), "")...) + real[at+1:]
	case 1:
		return real[:at]
	case 2: // not in front: a name, a dot and a real signature are a real token
		return real[:max(at, 1)] + f.pick("0", "a", ".") + real[max(at, 1):]
	case 3:
		return map[string]string{"edge": "signed.", "signed": "edge."}[kind] + rest
	case 4:
		return fmt.Sprintf("%s%016x%016x", real[:len(real)-32], f.Uint64(), f.Uint64())
	case 5:
		return real[:len(real)-32] + strings.Repeat("0", 32)
	}
	return f.pick(f.foreign...)
}

func (f *forger) name() string {
	if f.IntN(5) > 0 {
		return "v2-beta"
	}
	return f.pick("V2-BETA", "v2%2Dbeta", `"v2-beta"`, "v2-beta.", "v2_beta", "v2-beta;q=1", "\tv2-beta", "v2-beta\t", "v2-beta v2-beta", "v2‐beta")
}

// tag returns a list that has the release's name in some spelling.
func (f *forger) tag() string {
	var list []string
	count := 1 + f.IntN(4)
	for n, ours := 0, f.IntN(count); n < count; n++ {
		if n == ours || f.IntN(3) == 0 {
			list = append(list, f.name())
		} else {
			list = append(list, f.pick("baseline", "elsewhere", "new"))
		}
		for f.IntN(2) == 0 {
			list = append(list, f.signature())
		}
	}
	return strings.Join(list, f.pick(",", ",", ",", ", ", " , "))
}

func (f *forger) token() string { return f.name() + f.pick(".", ".", ".", ",", "") + f.signature() }

func (f *forger) field() [2]string {
	switch f.IntN(4) {
	case 0:
		key := f.pick("grayfed-release", "grayfed-release", "grayfed-release ", "GRAYFED-RELEASE", "grayfed%2Drelease", "%20grayfed-release", "%67rayfed-release")
		tag := strings.ReplaceAll(strings.ReplaceAll(f.tag(), " ", ""), ",", f.pick("%2C", "%2c", ","))
		return [2]string{f.respell("baggage"), f.pick("", "a=b,", "grayfed-service=users, ", "grayfed-release=baseline,") + key + "=" + tag + f.pick("", ";p=1", ",c=d")}
	case 1:
		return [2]string{f.respell("cookie"), f.pick("", "a=b; ", "grayfed-tag=v2-beta;") + f.pick("grayfed-tag=", "grayfed-tag=", "Grayfed-Tag=", "x-release-tag=") + f.token()}
	}
	return [2]string{f.respell("x-release-tag"), f.tag()}
}

func (f *forger) next() (q forgery) {
	q.target = f.pick("/", "/", "/", "/trusted", "/blog")
	for len(q.header)+len(q.trailer) == 0 || f.IntN(3) == 0 {
		if f.IntN(5) == 0 {
			q.trailer = append(q.trailer, f.field())
		} else {
			q.header = append(q.header, f.field())
		}
	}
	switch f.IntN(16) {
	case 0:
		q.target += "?grayfed-tag=" + url.QueryEscape(f.token())
	case 1, 2:
		q.header = append(q.header, [2]string{f.respell(f.pick("x-forwarded-for", "x-real-ip")), "10.1.2.3"}, [2]string{"forwarded", "for=10.1.2.3"})
	case 3:
		q.header = append(q.header, [2]string{"x-release-tag", ""}, [2]string{"x-gray-hop", `release="v2-beta"`})
	case 4:
		q.header = append(q.header, [2]string{"claims", map[bool]string{true: `{"iss":"sso","groups":"beta"}`, false: `{"iss":"sso","groups":"betas"}`}[q.target == "/blog"]})
	}
	return q
}

// gullible is an instance. The baseline calls the service again from an allowed network, and passes on
// all that the most careless library could take for a tag.
type gullible struct {
	FixedUpstream
	isCanary bool
	gateway  func() exchange.Handler
	reached  *atomic.Int64 // requests at the canary
}

func (g *gullible) RoundTrip(x *exchange.Exchange) error {
	x.Response.Status, x.Response.ContentLength = http.StatusOK, 0
	fields := x.Request.Header.All()
	if body := x.Request.Body; body != nil {
		for _, err := body.Next(); err == nil; {
			_, err = body.Next()
		}
		if trailer := body.Trailer(); trailer != nil {
			fields = append(fields[:len(fields):len(fields)], trailer.All()...)
		}
	}
	if g.isCanary {
		g.reached.Add(1)
		x.Response.Status = http.StatusAccepted
	}
	for _, field := range fields {
		var name, value string
		switch {
		case g.isCanary || x.Request.Path == "/inner":
			return nil
		case exchange.Lookalike("x-release-tag", field.Name):
			name, value = "x-release-tag", field.Value
		case strings.EqualFold("baggage", field.Name):
			decoded, _ := url.PathUnescape(strings.NewReplacer("%2C", "%252C", "%2c", "%252C").Replace(field.Value))
			name, value = "baggage", strings.ReplaceAll(decoded, "GRAYFED-RELEASE", "grayfed-release")
		default:
			continue
		}
		call := &exchange.Exchange{Conn: &exchange.Conn{Remote: netip.MustParseAddrPort("10.0.0.1:1")}, Start: time.Now()}
		call.Request = exchange.Request{Method: "GET", Scheme: "http", Authority: "users.test", Path: "/inner", Proto: exchange.HTTP11}
		call.Request.Header.Add(name, value)
		g.gateway().Serve(call)
		x.Response.Status = max(x.Response.Status, call.Response.Status%300) // its 400 says nothing
		g.gateway().Done(call, nil)
	}
	return nil
}

// overHTTP1 returns a function that sends a request byte for byte, and returns the status.
func overHTTP1(r *Rig) func(forgery) int {
	c := r.Dial()
	return func(q forgery) int {
		lines := func(fields [][2]string) (text string) {
			for _, field := range fields {
				text += field[0] + ": " + field[1] + "\r\n"
			}
			return text + "\r\n"
		}
		text := "GET " + q.target + " HTTP/1.1\r\nHost: users.test\r\n" + lines(q.header)
		if q.trailer != nil {
			text = "POST " + q.target + " HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n" + lines(q.header) + "1\r\nx\r\n0\r\n" + lines(q.trailer)
		}
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		c.Send(text)
		a := c.Receive("GET")
		if a.Close {
			_ = c.Close()
			c = r.Dial()
		}
		return a.StatusCode
	}
}

// overHTTP2 is like overHTTP1. The protocol allows only lower case in names.
func overHTTP2(r *Rig) func(forgery) int {
	server, err := http2.NewServer(codec.ServerOptions{Handler: r.Gateway, Engine: r.Engine})
	if err != nil {
		r.T.Fatal(err)
	}
	var serving sync.WaitGroup
	listener := r.Network.Listen(r.T)
	serving.Go(func() {
		for nc, err := listener.Accept(); err == nil; nc, err = listener.Accept() {
			serving.Go(func() { server.ServeConn(nc, exchange.Conn{Remote: netip.MustParseAddrPort("192.0.2.1:1")}) })
		}
	})
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	r.T.Cleanup(func() {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		_, _ = listener.Close(), server.Drain(ended)
		transport.CloseIdleConnections()
		serving.Wait()
	})
	return func(q forgery) int {
		request, _ := http.NewRequestWithContext(r.T.Context(), http.MethodGet, "http://"+listener.Addr().String()+q.target, nil)
		if q.trailer != nil {
			request.Method, request.Body, request.Trailer = http.MethodPost, io.NopCloser(strings.NewReader("x")), make(http.Header)
		}
		for _, field := range q.header {
			request.Header.Add(field[0], strings.Trim(field[1], " \t"))
		}
		for _, field := range q.trailer {
			request.Trailer.Add(field[0], strings.Trim(field[1], " \t"))
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			r.T.Fatalf("%q: %v", q, err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
		return response.StatusCode
	}
}

// The full figure: go test ./edge/gateway -run ForgedTags -v -forged-tags 1000000
func TestForgedTagsReachNoCanary(t *testing.T) {
	var r *Rig
	var reached atomic.Int64
	keys := tagKeys(t, "a", "")
	r = NewRig(t, func(o *Options) {
		o.Gateway.TagKeys, o.Gateway.AccessLog = keys, nil
		o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
			return &gullible{isCanary: i.Version == "v2", gateway: func() exchange.Handler { return r.Gateway }, reached: &reached}, nil
		}
	})
	config, beta := guardedConfig()
	r.Register(Instance("v1", "az1", "v1", "10.0.0.1:80"), Instance("v2", "az1", "v2", "10.0.0.2:80"))
	seed := cmp.Or(*forgedSeed, rand.Uint64())
	valid := signedFor(keys, beta, 24*time.Hour)
	f := &forger{Rand: rand.New(rand.NewPCG(seed, 0)), real: []string{valid.Signature, keys.For(beta).Decision(time.Now().Add(24 * time.Hour))}}
	f.foreign = []string{signedFor(keys, beta, -time.Second).Signature, keys.For(beta).Decision(time.Now().Add(-time.Hour))}
	for keys, release := range map[*releasetag.Keys]*federation.Release{
		tagKeys(t, "b", ""): beta, tagKeys(t, "a", "staging"): beta, keys: config.Releases[1], tagKeys(t, "a", ""): {Name: beta.Name, Owner: "blog"},
	} {
		f.foreign = append(f.foreign, signedFor(keys, release, time.Hour).Signature, keys.For(release).Decision(time.Now()))
	}
	senders := []func(forgery) int{overHTTP1(r), overHTTP2(r)}
	var first forgery // that reached the canary
	attack := func(count int) map[int]int {
		statuses := make(map[int]int)
		for n := range count {
			q := f.next()
			status := senders[n%2](q)
			if statuses[status]++; status == http.StatusAccepted && statuses[status] == 1 {
				first = q
			}
		}
		return statuses
	}

	// The twins: without the rule these forgeries work, and with it real signatures do.
	open, openBeta := guardedConfig()
	openBeta.Access = nil
	r.Configure(open)
	if statuses := attack(400); statuses[http.StatusAccepted] < 50 {
		t.Fatalf("seed %d: without a rule the statuses are %v", seed, statuses)
	}
	r.Configure(config)
	for _, send := range senders {
		for _, field := range [][2]string{{"X-Release-Tag", valid.Header()}, {"Cookie", "grayfed-tag=" + valid.Token()}, {"Baggage", "grayfed-release=v2-beta%2C" + f.real[1]}} {
			if status := send(forgery{target: "/trusted", header: [][2]string{field}}); status != http.StatusAccepted {
				t.Fatalf("%q: status %d", field, status)
			}
		}
	}

	reached.Store(0)
	statuses := attack(*forgedTags)
	t.Logf("%d forged release tags over HTTP/1 and HTTP/2: %d reached a canary (goal: 0); statuses %v, seed %d", *forgedTags, reached.Load(), statuses, seed)
	if reached.Load() > 0 || statuses[http.StatusSeeOther] > 0 || statuses[http.StatusOK] < *forgedTags/2 {
		t.Errorf("want no canary, no opened link, and the baseline for most requests; %q reached the canary", first)
	}
}

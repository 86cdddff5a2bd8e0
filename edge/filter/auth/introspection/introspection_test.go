package introspection

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func options(server string) Options {
	return Options{
		URL: server + authtest.IntrospectionPath, ClientID: authtest.ClientID, ClientSecret: Secret(authtest.ClientSecret + "\n"), ClientAuth: "basic",
		Audiences: []string{authtest.ClientID}, CacheTTL: 30 * time.Second, CacheMiB: 1, Timeout: 15 * time.Second, MaxCalls: 8,
	}
}

const bearer = "Authorization: Bearer "

func TestRealProvider(t *testing.T) {
	p := authtest.NewProvider(t, authtest.Options{TLS: true, OpaqueTokens: true})
	token, o := bearer+p.AccessToken("ada", "orders.read"), options(p.Issuer)
	ask := func(change func(*Options), status int, logged string) {
		t.Helper()
		o := o
		change(&o)
		rig := NewRig(t, Any(o))
		rig.Ask("GET", "/", token).Expect(t, status, "")
		Logged(rig, logged)
	}
	ask(func(*Options) {}, 503, "certificate")
	o.CA = Secret(p.CA)
	ask(func(o *Options) { o.ClientSecret = Secret("wrong") }, 503, "check client_id")
	ask(func(o *Options) { o.Audiences = []string{"other"} }, 401, "the audience is")

	rig, before := NewRig(t, Any(o)), p.Calls(authtest.IntrospectionPath)
	for range 3 {
		Expect(t, rig.Ask("GET", "/", token).Text, "X-User-ID: ada", "X-Scopes: openid orders.read", token)
	}
	if calls := p.Calls(authtest.IntrospectionPath) - before; calls != 1 {
		t.Errorf("%d calls for one token", calls)
	}
	rig.Ask("GET", "/", bearer+"x&token="+token[len(bearer):]).Expect(t, 401, "")

	o.CacheTTL, o.StripToken = 0, true
	rig = NewRig(t, Any(o))
	Expect(t, rig.Ask("GET", "/", token).Text, "X-User-ID: ada", "Authorization: ")
	for _, broken := range []authtest.Interceptor{
		authtest.Down,
		func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) },
		func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			http.Redirect(w, r, "/other", http.StatusTemporaryRedirect)
		},
		func(w http.ResponseWriter, r *http.Request, provider http.Handler) {
			_, _ = io.WriteString(w, strings.Repeat(" ", maxAnswer))
			provider.ServeHTTP(w, r)
		},
	} {
		p.Intercept(broken)
		rig.Ask("GET", "/", token).Expect(t, 503, "auth-unavailable")
	}
	if p.Intercept(nil); p.Calls("/other") > 0 {
		t.Error("the secret has followed a redirect")
	}
	rig.Ask("GET", "/", token).Expect(t, 200, "")
	p.Revoke("ada")
	rig.Ask("GET", "/", token).Expect(t, 401, "")
}

func TestAnswers(t *testing.T) {
	const good = `{"active":true,"iss":"us","aud":["x","api"],"token_type":"Bearer","exp":2000,"nbf":1030}`
	o, now := Options{Issuer: "us", Audiences: []string{"api"}}, time.Unix(1000, 0)
	for want, changes := range map[auth.Outcome][][2]string{
		auth.Accepted: {{"", ""}, {`["x","api"]`, `"api"`}, {`"exp":2000,`, ""}, {"2000", "1e300"}, {"token_type", "typ"}},
		auth.Invalid: {
			{"true", "false"}, {"2000", "1000"}, {"2000", `"2000"`}, {"2000", "0"}, {"1030", "1061"}, {`"us"`, `"them"`}, {`"us"`, `["us"]`}, {"iss", "x"},
			{`"api"`, `"apis"`}, {"aud", "x"}, {"Bearer", "refresh_token"}, {"Bearer", "DPoP"}, {"token_type", "x"},
			{"}", `,"token_use":"refresh_token"}`}, {"}", `,"typ":"Refresh"}`}, {"}", `,"typ":"ID"}`}, {"}", `,"cnf":{"x5t#S256":"a"}}`},
		},
		auth.Unavailable: {{"true", `"true"`}, {"active", "Active"}, {"}", ""}, {"}", "}{}"}, {good, "<html>"}, {good, "null"}, {"2000", "1e999"}},
	} {
		for _, change := range changes {
			answer := strings.Replace(good, change[0], change[1], 1)
			if got, _ := o.judge([]byte(answer), now, now); got.Outcome != want {
				t.Errorf("%s: got %+v, want %v", answer, got, want)
			}
		}
	}
}

// slowServer answers after 100 ms. Tokens that begin with "good" are active until expiry.
type slowServer struct {
	expiry                  time.Time
	calls, running, highest atomic.Int32
	last                    atomic.Pointer[http.Request]
}

func (s *slowServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.calls.Add(1)
	s.last.Store(r)
	n := s.running.Add(1)
	defer s.running.Add(-1)
	for old := s.highest.Load(); n > old && !s.highest.CompareAndSwap(old, n); old = s.highest.Load() {
	}
	if r.FormValue("token") == "hang" {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	time.Sleep(100 * time.Millisecond)
	answer := fmt.Sprintf(`{"active":%t,"aud":"grayfed","token_type":"Bearer","exp":%d}`, strings.HasPrefix(r.FormValue("token"), "good"), s.expiry.Unix())
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(answer))}, nil
}

func newSlowServer(t *testing.T, lifetime time.Duration) (*method, *slowServer, func(token string, want auth.Outcome, calls int32)) {
	m, s := Build(t, options("https://id.test")).(*method), &slowServer{expiry: time.Now().Add(lifetime)}
	m.client.Transport = s
	return m, s, func(token string, want auth.Outcome, calls int32) {
		t.Helper()
		before := s.calls.Load()
		if got := m.Authenticate(Request("192.0.2.1", bearer+token)); got.Outcome != want || s.calls.Load()-before != calls {
			t.Errorf("%.20s: got %+v after %d calls, want %v after %d", token, got, s.calls.Load()-before, want, calls)
		}
	}
}

func TestCacheEndsWithTTLAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, expect := newSlowServer(t, 40*time.Second)
		expect("good", auth.Accepted, 1)
		r := Request("", bearer+"good")
		if n := testing.AllocsPerRun(10, func() { m.Authenticate(r) }); n > 0 {
			t.Errorf("%v allocations for a cached token", n)
		}
		expect("bad", auth.Invalid, 1)
		expect("bad", auth.Invalid, 0)
		time.Sleep(29 * time.Second)
		expect("bad", auth.Invalid, 1)
		expect("good", auth.Accepted, 0)
		time.Sleep(time.Second)
		expect("good", auth.Accepted, 1)
		time.Sleep(10 * time.Second)
		expect("good", auth.Invalid, 1)
		expect("hang", auth.Unavailable, 1)
		expect(strings.Repeat("good", maxToken), auth.Invalid, 0)
	})
}

func TestFloodIsBoundedAndKeepsValidTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, s, expect := newSlowServer(t, time.Hour)
		m.valid, m.invalid = auth.NewCache[auth.Result](4<<10), auth.NewCache[auth.Result](4<<10)
		flood := func(n int, token func(int) string) {
			var all sync.WaitGroup
			for i := range n {
				all.Go(func() { m.Authenticate(Request(fmt.Sprint("10.0.0.", i%200), bearer+token(i))) })
			}
			all.Wait()
		}
		if flood(100, func(int) string { return "good" }); s.calls.Load() != 1 {
			t.Errorf("%d calls for concurrent requests with one token", s.calls.Load())
		}
		if flood(1000, func(i int) string { return fmt.Sprint(i) }); s.highest.Load() != 8 {
			t.Errorf("%d calls at once", s.highest.Load())
		}
		expect("good", auth.Accepted, 0)
	})
}

func TestClientAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, s, expect := newSlowServer(t, time.Hour)
		for kind, want := range map[string]string{"post": "||grayfed|" + authtest.ClientSecret, "bearer": "|Bearer " + authtest.ClientSecret + "||"} {
			m.ClientAuth = kind
			expect("good"+kind, auth.Accepted, 1)
			r := s.last.Load()
			if got := strings.Join([]string{r.URL.RawQuery, r.Header.Get("Authorization"), r.FormValue("client_id"), r.FormValue("client_secret")}, "|"); got != want {
				t.Errorf("%s: sent %q", kind, got)
			}
		}
	})
}

func TestInvalidSettings(t *testing.T) {
	Rejected(t, options("http://id.example.com"), "https")
	for _, want := range []string{"audiences", "client_id", "client_secret", "ca"} {
		Rejected(t, Options{ClientSecret: Secret("\n"), CA: Secret("x")}, want+": found")
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add(`{"active":true,"aud":"api","token_type":"Bearer","exp":2000}`)
	f.Fuzz(func(t *testing.T, answer string) {
		o, now := Options{Audiences: []string{"api"}}, time.Unix(1000, 0)
		got, until := o.judge([]byte(answer), now, now.Add(time.Hour))
		if got.Outcome == auth.Accepted && (!strings.Contains(answer, "true") || until.Before(now) || until.After(now.Add(time.Hour))) {
			t.Errorf("accepted until %v", until)
		}
	})
}

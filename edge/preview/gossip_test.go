package preview

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// listener is an edge that hears of the previews of the edge "owner".
type listener struct {
	*Manager
	ownerIsDead atomic.Bool
	signed      atomic.Int32 // the releases that need a signature
}

func newListener(t testing.TB, enabled bool) *listener {
	l, b := new(listener), config.DefaultBootstrap()
	b.ID, b.Preview.Enabled = "listener", enabled
	l.Manager = New(Options{
		Bootstrap: b, Engine: codec.NewEngine(), Address: func() string { return "10.0.0.1:8081" }, Log: slog.New(slog.DiscardHandler),
		Peers: func() []federation.Edge {
			if l.ownerIsDead.Load() {
				return nil
			}
			return []federation.Edge{{ID: "owner"}}
		},
		SetReleases: func(releases []*federation.Release) { l.signed.Store(int32(len(releases))) },
		Send:        func(string, []byte) {}, Publish: func(api.Event) {},
	})
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan error)
	go func() { stopped <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
	return l
}

func list(version int64, names ...string) []byte {
	m := message{Version: version}
	for _, name := range names {
		m.Previews = append(m.Previews, announced{Key: make([]byte, 32), Preview: api.Preview{
			Name: name, Service: "users", Protocol: federation.HTTP1, Edge: "owner", Expires: time.Now().Add(time.Hour),
		}})
	}
	data, _ := json.Marshal(m)
	return data
}

func (l *listener) expect(t *testing.T, when, want string) {
	t.Helper()
	synctest.Wait()
	if got, _, _ := l.Find("v2,preview-a,preview-b", "users"); got != want || int(l.signed.Load()) != len(l.List()) {
		t.Errorf("%s: got %q, want %q; %d of %d previews need a signature", when, got, want, l.signed.Load(), len(l.List()))
	}
}

func TestNewestListCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListener(t, true)
		l.Receive("third", list(1, "preview-a"))
		l.expect(t, "an edge speaks for another", "")
		l.Receive("owner", list(1, "v2"))
		l.expect(t, "the name of a release", "")
		l.Receive("owner", list(2, "preview-a", "preview-b"))
		l.expect(t, "announced", "preview-a")
		if name, to, until := l.Find("preview-a", "billing"); name != "" || to != nil || until.IsZero() {
			t.Errorf("another service in the lane: got %q, %v, %v", name, to, until)
		}
		l.Receive("owner", list(3, "preview-b"))
		l.expect(t, "one has ended", "preview-b")
		l.Receive("owner", list(2, "preview-a", "preview-b"))
		l.expect(t, "an old list is late", "preview-b")
	})
}

func TestPreviewsOfSilentEdgesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListener(t, true)
		for range 5 {
			l.Receive("owner", list(2, "preview-a"))
			time.Sleep(forgetAfter - time.Second)
			l.expect(t, "some lists were lost", "preview-a")
		}
		time.Sleep(3 * time.Second)
		l.expect(t, "silent", "")
		l.Receive("owner", list(1, "preview-a"))
		l.expect(t, "restarted, with a clock that is behind", "preview-a")
		l.ownerIsDead.Store(true)
		time.Sleep(forgetDeadAfter + time.Second)
		l.expect(t, "dead", "")
	})
}

func TestPreviewsAreOffByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListener(t, config.DefaultBootstrap().Preview.Enabled)
		l.Receive("owner", list(1, "preview-a"))
		l.expect(t, "announced", "")
		err := l.Open(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil), api.PreviewRequest{Service: "users"}, "", "")
		if err == nil || !strings.Contains(err.Error(), "preview.enabled") {
			t.Errorf("got %v", err)
		}
	})
}

func TestPageOfALink(t *testing.T) {
	l := newListener(t, true)
	for _, c := range []struct{ setting, host, path, want string }{
		{"", "", "", "http://10.0.0.1:8081"},
		{"", "app.example.com", "/users/{id}/cart", "http://app.example.com:8081/users/"},
		{"https://staging.example.com", "*.example.com", "/api/**", "https://staging.example.com/api/"},
		{"https://staging.example.com/", "app.example.com", "/login", "https://app.example.com/login"},
	} {
		l.opts.Bootstrap.Preview.URL = c.setting
		if got := l.pageOf(&config.Route{Route: route.Route{Host: c.host, Path: c.path}}); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func FuzzReceive(f *testing.F) {
	f.Add(list(1, "preview-a", "preview-a", "preview-b"))
	f.Add([]byte(`{"confirms":0}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		l := newListener(t, true)
		l.Receive("owner", data)
		for _, p := range *l.routed.Load() {
			if _, err := p.tlsConfig(); err != nil || p.Edge != "owner" || !strings.HasPrefix(p.Name, namePrefix) {
				t.Errorf("accepted %+v: %v", p.announced, err)
			}
		}
	})
}

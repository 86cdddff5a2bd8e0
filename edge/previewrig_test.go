package edge

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/preview/client"
	"github.com/grayfed/grayfed/federation"
)

// In these documents, users and front have a baseline, and fresh has no instance at all.
const previewDocuments = `
apiVersion: grayfed/v1
kind: Service
metadata: { name: users }
spec: { baseline: { version: v1 } }
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: front }
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: fresh }
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: billing }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-beta }
spec: { services: { users: { version: v2-beta } }, fallback: permissive }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: a-users }
spec: { path: "/users/**", upstream: users, preview: true, explain: true }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: b-hasty }
spec: { path: "/hasty/**", upstream: users, preview: true, timeouts: { request: 50ms, idle: 1s } }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: closed }
spec: { path: "/closed/**", upstream: users }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: front }
spec: { path: "/front/**", upstream: front, preview: true, tags: trusted, timeouts: { per_try: 50ms } }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: fresh }
spec: { path: "/grpc.health.v1.Health/**", upstream: fresh, preview: true }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: billing }
spec: { path: "/billing/**", upstream: billing }
`

const (
	adaToken      = "ada-0123456789abcdef"
	bobToken      = "bob-0123456789abcdef"
	operatorToken = "operator-0123456789abcdef"
	previewTokens = "preview users,fresh,billing " + adaToken + "\nwrite " + operatorToken +
		"\nread reader-0123456789abcdef\nregister users registrar-0123456789abcdef\nwrite default team-0123456789abcdef\n"
	bobLine = "preview users " + bobToken + "\n"
)

// previewRig is two zones that reach each other only through their edges. The edge of one has the
// tunnels, and its API has TLS and tokens. The other has the baseline.
type previewRig struct {
	*peeredEdges
	owner, other *running
	tokensFile   string
}

func newPreviewRig(t *testing.T) *previewRig {
	f := &previewRig{peeredEdges: newPeered(t), tokensFile: filepath.Join(t.TempDir(), "tokens")}
	writeFile(t, f.tokensFile, previewTokens+bobLine)
	key := keyFile(t, 7)
	enable := func(p *config.Bootstrap) {
		p.Gossip.KeyFile, p.Preview.Enabled, p.Preview.MaxTotal, p.Preview.MaxPerToken = key, true, 3, 2
		p.Gossip.SuspicionMultiplier = 10 // an edge on a busy machine is not dead
	}
	f.other = f.start("other", "az2", previewDocuments, enable)
	p := f.settings("owner", "az1", previewDocuments)
	enable(p)
	p.Admin.TLS.CertFile, p.Admin.TLS.KeyFile, p.Admin.TokensFile = f.ca.certFile, f.ca.keyFile, f.tokensFile
	f.owner = start(t, p)
	f.owner.api = f.as(t, operatorToken)
	f.owner.ready()
	f.edges["owner"] = f.owner
	f.meet()
	f.serve("baseline", "az2", "v1")
	// front calls users through the other edge, and passes the tag on.
	f.registerAs("front", "front", "az2", "v1", f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, r *http.Request) {
		_, body := fetch(r.Context(), f.other.url(strings.TrimPrefix(r.URL.Path, "/front")), r.Header.Get("x-release-tag"))
		_, _ = io.WriteString(w, "front, "+body)
	}), federation.HTTP1)
	for _, r := range f.edges {
		r.leads("", "baseline")
		r.leadsAt("/front/", "", "front")
	}
	return f
}

func (f *previewRig) as(t *testing.T, token string) *api.Client {
	edge, err := api.NewClient(api.ClientOptions{URL: "https://" + f.owner.edge.admin.Address().String(), Token: token, CAFile: f.ca.certFile, Timeout: patience})
	must(t, err)
	t.Cleanup(edge.Close)
	return edge
}

// laptop is a running preview.
type laptop struct {
	api.PreviewLink
	stop  context.CancelFunc
	ended chan struct{}
	err   error // set before ended is closed
}

// open returns when both edges know the preview. At the end of the test, it waits until they have forgotten it.
func (f *previewRig) open(t *testing.T, edge *api.Client, request api.PreviewRequest, address string) *laptop {
	t.Helper()
	tunnel, err := client.Open(t.Context(), edge, request)
	must(t, err)
	l := f.run(t, tunnel, address)
	f.awaitListed(t, l, true)
	return l
}

// run serves a tunnel until the end of the test.
func (f *previewRig) run(t *testing.T, tunnel *client.Tunnel, address string) *laptop {
	ctx, stop := context.WithCancel(context.Background())
	l := &laptop{PreviewLink: tunnel.PreviewLink, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(l.ended)
		l.err = tunnel.Run(ctx, address, slog.New(slog.DiscardHandler))
	}()
	t.Cleanup(func() {
		stop()
		<-l.ended
		f.awaitListed(t, l, false)
	})
	return l
}

func (f *previewRig) awaitListed(t *testing.T, l *laptop, want bool) {
	t.Helper()
	for id, r := range f.edges {
		eventually(t, id+" lists the previews", func() error {
			if list := toJSON(r.edge.previews.List()); strings.Contains(list, l.Name) != want {
				return fmt.Errorf("got %s, want %s listed: %v", list, l.Name, want)
			}
			return nil
		})
	}
}

// expect checks what both edges answer: a body, or the reason of a local reply.
func (f *previewRig) expect(t *testing.T, path, tag, want string) {
	t.Helper()
	for id, r := range f.edges {
		if status, got := fetch(t.Context(), r.url(path), tag); got != want {
			t.Errorf("%s at %s with tag %q: got %d %q, want %q", path, id, tag, status, got, want)
		}
	}
}

func fetch(ctx context.Context, url, tag string) (status int, text string) {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	request.Header.Set("x-release-tag", tag)
	return fetchWith(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}, request)
}

func fetchWith(client *http.Client, request *http.Request) (status int, text string) {
	response, err := client.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, "cut"
	}
	var problem struct{ Reason string }
	if json.Unmarshal(body, &problem) == nil {
		return response.StatusCode, problem.Reason
	}
	return response.StatusCode, string(body)
}

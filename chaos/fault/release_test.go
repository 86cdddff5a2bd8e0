package fault

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

// releaseEdges is a target whose edges record the commands for releases.
type releaseEdges struct {
	whole
	urls map[string]string // by zone

	mu       sync.Mutex
	commands []string
	down     string // the zone that refuses commands
}

func newReleaseEdges(t *testing.T, documents string) *releaseEdges {
	e := &releaseEdges{whole: whole{machine: &machine{names: []string{"az1/edge", "az2/edge"}}, zoneMeans: &zoneMeans{documents: documents}}}
	e.urls = map[string]string{"az1": e.serve(t, "az1"), "az2": e.serve(t, "az2")}
	return e
}

func (e *releaseEdges) serve(t *testing.T, zone string) (url string) {
	answer := "{}" // at first the edge has only the state of an earlier run
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if zone == e.down {
			w.WriteHeader(http.StatusForbidden)
		} else if r.Method == http.MethodPost {
			e.commands = append(e.commands, zone+r.URL.Path)
		} else if answer != "{}" {
			e.commands = append(e.commands, zone+" has the document")
		}
		_, _ = io.WriteString(w, answer)
		answer = `{"steps": [{"percent": 5}]}`
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func (e *releaseEdges) Client(zone string) (*api.Client, error) {
	return api.NewClient(api.ClientOptions{URL: e.urls[zone]})
}

// TestRelease checks that edges accept the document, and that a revert aborts the release at any
// edge that answers.
func TestRelease(t *testing.T) {
	path := file(t, goodDocuments)
	edges := newReleaseEdges(t, path)
	f := create(t, Spec{Kind: KindRelease, Service: "users", Version: "2", Steps: []int{5, 25}, Delay: time.Minute}, edges)
	if f.String() != "release users 2 to 5%, then 25% of the users" {
		t.Errorf("it is called %q", f)
	}
	injected(t, f)
	if _, err := config.ReadDocuments(path); err != nil {
		t.Error(err)
	}
	if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), "[{ percent: 5, for: 1m0s }, { percent: 25 }]") {
		t.Errorf("the documents are %s, %v", text, err)
	}
	edges.mu.Lock()
	edges.down = "az1"
	edges.mu.Unlock()
	reverted(t, f)
	holds(t, path, goodDocuments)
	same(t, "commands", edges.commands, []string{"az1 has the document", "az2 has the document", "az1/v1/releases/drill/start", "az2/v1/releases/drill/abort"})
}

func TestReleaseAbort(t *testing.T) {
	edges := newReleaseEdges(t, "")
	f := create(t, Spec{Kind: KindReleaseAbort, Zones: []string{"az2"}}, edges)
	injected(t, f)
	if err := f.(Effective).Effect(limited(t)); err != nil {
		t.Error(err)
	}
	reverted(t, f)
	same(t, "commands", edges.commands, []string{"az2/v1/releases/drill/abort"})
}

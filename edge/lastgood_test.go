package edge

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

func (r *running) documents() api.Documents {
	r.t.Helper()
	fed, err := r.api.Federation(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	return fed.Documents
}

// TestEdgeStartsFromItsLastGoodDocuments spoils the documents of an edge that is
// stopped. It starts nevertheless, says so once, and takes the repaired ones
// without a reload.
func TestEdgeStartsFromItsLastGoodDocuments(t *testing.T) {
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	e := start(t, p)
	e.ready()
	e.instance("stable", "v1")
	eventually(t, "served", e.wants("/users/1", "", "stable"))
	before := e.documents()
	e.stop()

	for _, c := range []struct {
		name, problem string
		spoil         func() error
	}{
		{"invalid", "spec.typo", func() error {
			return os.WriteFile(p.Documents, []byte(strings.Replace(testDocuments, "explain: true", "typo: 1", 1)), 0o600)
		}},
		{"missing", "no such file", func() error { return os.Remove(p.Documents) }},
		{"at another path", "no such file", func() error {
			p.Documents = filepath.Join(t.TempDir(), "moved.yaml")
			return nil
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := c.spoil(); err != nil {
				t.Fatal(err)
			}
			e := start(t, p)
			e.ready()
			eventually(t, "served", e.wants("/users/1", "", "stable"))
			if now := e.documents(); now.Hash != before.Hash || !now.AppliedAt.Equal(before.AppliedAt) || !strings.Contains(now.Error, c.problem) {
				t.Errorf("shown as %s, was %s", toJSON(now), toJSON(before))
			}
			writeFile(t, p.Documents, testDocuments)
			eventually(t, "the repaired documents are read", func() error {
				if problem := e.documents().Error; problem != "" {
					return errors.New(problem)
				}
				return nil
			})
			e.stop()
			for message, want := range map[string]int{
				"configuration rejected, starting with the last good one": 1,
				"configuration rejected, keeping the previous one":        0,
				"configuration active":                                    1,
			} {
				if n := strings.Count(e.log.String(), message); n != want {
					t.Errorf("%q is in the log %d times, want %d", message, n, want)
				}
			}
		})
	}
}

// TestUnusableLastGoodDocuments stop no edge whose own documents are valid. With
// invalid ones, they are as good as none.
func TestUnusableLastGoodDocuments(t *testing.T) {
	p := settings(t, "az1", "http://127.0.0.1:1")
	kept := filepath.Join(p.DataDir, "documents.json")
	refused := func(wants ...string) {
		t.Helper()
		writeFile(t, p.Documents, "- typo: 1\n")
		defer writeFile(t, p.Documents, testDocuments)
		_, err := New(context.Background(), Options{Bootstrap: p, Output: io.Discard})
		if _, ok := errors.AsType[config.Problems](err); !ok {
			t.Fatalf("started, or failed without the problems: %v", err)
		}
		for _, want := range wants {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q is missing in\n%v", want, err)
			}
		}
	}
	refused("documents.yaml:1:3")
	for content, reason := range map[string]string{
		"":              "unexpected end of JSON input",
		`{"schema":99}`: "another version",
		`{"schema":1,"files":[{"name":"old.yaml","data":"LSB7IGdvbmU6IDEgfQo="}]}`: `old.yaml:1:5: [0].gone`,
	} {
		writeFile(t, kept, content)
		refused("documents.yaml:1:3", kept, reason)
		start(t, p).stop()
		if last, err := config.ReadLastGood(kept); err != nil || last.Source != p.Documents || len(last.Documents.Routes) != 1 {
			t.Errorf("%q was not replaced by the documents of the edge: %+v, %v", content, last, err)
		}
	}
	if info, err := os.Stat(kept); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read the documents: %v, %v", info.Mode(), err)
	}
	// What cannot be written, as on a full disk, keeps no edge from starting.
	if err := errors.Join(os.Remove(kept), os.MkdirAll(filepath.Join(kept, "taken"), 0o700)); err != nil {
		t.Fatal(err)
	}
	e := start(t, p)
	if !strings.Contains(e.log.String(), "could not be saved for the next start") {
		t.Error("not logged")
	}
	if err := os.RemoveAll(kept); err != nil {
		t.Fatal(err)
	}
	_ = e.edge.config.SaveLastGood()
	if _, err := config.ReadLastGood(kept); err != nil {
		t.Errorf("not saved later on: %v", err)
	}
	e.stop()
}

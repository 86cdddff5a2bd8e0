package config_test

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// After an upgrade, an edge starts from the documents that the earlier version saved.
func TestLastGoodDocumentsMayUseOldNames(t *testing.T) {
	old, err := os.ReadFile("testdata/problems/renamed.yaml")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "documents.json")
	saved := config.LastGood{Documents: &config.Documents{Files: []config.File{{Name: "a.yaml", Data: old}}}}
	if err := saved.Save(path); err != nil {
		t.Fatal(err)
	}
	got, err := config.ReadLastGood(path)
	if err != nil {
		t.Fatal(err)
	}
	current := strings.NewReplacer(
		"total: 3s", "request: 3s", "head:", "response_header:", "{ on:", "{ retry_on:", "trials", "half_open_requests",
		"load_bound: 1.15", "hash_balance_factor: 115",
		"max_requests", "max_requests_per_endpoint", "max_service_requests", "max_requests_per_service",
	).Replace(string(old))
	want, err := config.ParseDocuments([]config.File{{Name: "a.yaml", Data: []byte(current)}})
	if err != nil {
		t.Fatal(err)
	}
	if got.Documents.Hash != want.Hash || !reflect.DeepEqual(got.Documents.Settings(), want.Settings()) {
		t.Errorf("got %+v\nwant %+v", got.Documents.Settings(), want.Settings())
	}
}

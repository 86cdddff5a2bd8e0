package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func exampleHistory() *federation.InstanceHistory {
	key := federation.Key{Service: "users", ID: "u1"}
	by := func(action, author string, minute int) federation.Attribution {
		return federation.Attribution{Action: action, Author: author, Time: time.Date(2026, 3, 2, 9, minute, 0, 0, time.UTC)}
	}
	return &federation.InstanceHistory{Changes: []federation.InstanceChange{
		{Key: key, Revision: 97, Attribution: by("deregister", "10.0.1.7 token 5e884898", 14), Edge: "az1-b", Removed: true},
		{Key: key, Revision: 95, Attribution: by("drain", "10.0.9.2 token 9f86d081", 12), Edge: "az2-a", Version: "v1", Address: "10.0.1.7:80"},
		{Key: key, Revision: 41, Attribution: by("adopt after probe", "edge az1-b", 1), Edge: "az1-b", Version: "v1", Address: "10.0.1.7:80", EarlierCompacted: true},
	}}
}

func TestHistory(t *testing.T) {
	history := exampleHistory()
	history.More = true
	history.Changes = append(history.Changes, federation.InstanceChange{Key: federation.Key{Service: "users", ID: "u2"}, Revision: 7, Edge: "old", Removed: true})
	asked := make(chan string, 10)
	edge := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.RequestURI
		w.Header().Set("Content-Type", api.ContentTypeJSON)
		_ = json.NewEncoder(w).Encode(history)
	}))
	defer edge.Close()
	for _, c := range []struct{ args, as, path string }{
		{"", "table", "?limit=50"},
		{"users", "json", "/users?limit=50"},
		{"users/", "table", "/users?limit=50"},
		{"users/u1 --limit 4", "yaml", "/users/u1?limit=4"},
	} {
		got := grayfed(t, append(strings.Fields("history instances "+c.args), "--edge", edge.URL, "-o", c.as)...)
		if got.code != 0 {
			t.Fatalf("%s: %+v", c.args, got)
		}
		if path := <-asked; path != "/v1/history/instances"+c.path {
			t.Errorf("%s: asked for %s", c.args, path)
		}
		golden(t, "history."+c.as, got.stdout)
	}
	for _, args := range []string{"users", "instances /u1", "instances users/u1/x", "instances users u1"} {
		if got := grayfed(t, strings.Fields("history "+args)...); got.code != 2 {
			t.Errorf("%s: %+v", args, got)
		}
	}
}

func TestHistoryInTheReadme(t *testing.T) {
	readme, err := os.ReadFile("../../registry/README.md")
	if table := historyTable(exampleHistory()); err != nil || !strings.Contains(string(readme), table) {
		t.Errorf("error %v, want this table in the README:\n%s", err, table)
	}
}

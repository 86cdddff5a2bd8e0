package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
)

// TestChangeExplainsFailures covers the responses that grayfed dev does not give. A problem without
// a status stands for a connection that breaks.
func TestChangeExplainsFailures(t *testing.T) {
	for _, c := range []struct {
		problem api.Problem
		code    int
		says    string
	}{
		{api.Problem{Status: 401, Type: api.ProblemToken}, exitFailure, "--token-file"},
		{api.Problem{Status: 403, Type: api.ProblemRole, Detail: "only shop"}, exitFailure, "grayfed: forbidden (403), and nothing was changed: only shop"},
		{api.Problem{Status: 404, Type: api.ProblemBlank}, exitFailure, "older than this command"},
		{api.Problem{Status: 409, Type: api.ProblemFolder, Detail: "it reads files"}, exitFailure, "grayfed: it reads files"},
		{api.Problem{Status: 409, Type: api.ProblemConflict, Detail: "try again"}, exitConflict, "grayfed: try again"},
		{api.Problem{Status: 504, Type: api.ProblemInDoubt, Detail: "not confirmed"}, exitUnavailable, "grayfed: not confirmed"},
		{api.Problem{}, exitUnavailable, "grayfed history shows whether the change was written"},
	} {
		edge := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if c.problem.Status == 0 {
				panic(http.ErrAbortHandler)
			}
			c.problem.Title = http.StatusText(c.problem.Status)
			w.Header().Set("Content-Type", api.ContentTypeProblem)
			w.WriteHeader(c.problem.Status)
			_ = json.NewEncoder(w).Encode(c.problem)
		}))
		refused(t, grayfed(t, "rollback", "--edge", edge.URL), c.code, c.says)
		edge.Close()
	}
}

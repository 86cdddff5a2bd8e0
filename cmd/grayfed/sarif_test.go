package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// TestSARIF compares a log that has every kind of result and location with a golden file.
// After a change of that file, check it against the schema that it names.
func TestSARIF(t *testing.T) {
	var out strings.Builder
	t.Run("in a subfolder of a checkout", func(t *testing.T) {
		root := writeFiles(t, ".git", "")
		team := filepath.Join(root, "team-a")
		if err := os.Mkdir(team, 0o700); err != nil {
			t.Fatal(err)
		}
		t.Chdir(team)
		problems := append(config.Problems{
			{File: "routes.yaml", Line: 2, Column: 9, Field: "[0].path", Found: `"users"`, Allowed: "a path"},
			{File: filepath.Join(root, "a:b #1.yaml"), Line: 3, Found: "a syntax error", Allowed: "YAML or JSON"},
			{File: "/dev/stdin", Found: "no document", Allowed: "at least one"},
		}, asProblems(errors.New("the edge does not answer"))...)
		warnings := []config.Problem{{File: "../edge.yaml", Field: "documents", Found: "nothing", Allowed: "a folder"}}
		notes := []sarifNote{{File: "./routes.yaml", Line: 7, Text: "Route/users is changed"}, {Text: "Route/old is removed"}}
		if err := writeSARIF(&out, problems, warnings, notes); err != nil {
			t.Fatal(err)
		}
	})
	golden(t, "results.sarif", out.String())
}

func TestValidatePrintsSARIF(t *testing.T) {
	dir := writeFiles(t, "good.yaml", goodDocuments, "bad.yaml", badDocuments)
	for file, want := range map[string]struct{ code, line int }{"good.yaml": {0, 0}, "bad.yaml": {1, 3}} {
		got := grayfed(t, "validate", "-o", "sarif", filepath.Join(dir, file))
		var log sarifLog
		if err := json.Unmarshal([]byte(got.stdout), &log); err != nil || got.code != want.code || got.stderr != "" {
			t.Fatalf("%s: %+v, %v", file, got, err)
		}
		results, line := log.Runs[0].Results, 0
		if len(results) > 0 {
			line = results[len(results)-1].Locations[0].Physical.Region.StartLine
		}
		if results == nil || line != want.line {
			t.Errorf("%s: got\n%s", file, got.stdout)
		}
	}
}

// TestValidatePrintsEveryFailureForPrograms covers failures that have no line in a file.
func TestValidatePrintsEveryFailureForPrograms(t *testing.T) {
	dir := writeFiles(t, "empty.yaml", "", "binary.yaml", "\xff\x00")
	for _, path := range []string{
		filepath.Join(dir, "missing.yaml"), filepath.Join(dir, "empty.yaml"), filepath.Join(dir, "binary.yaml"),
		filepath.Join(dir, "empty.yaml", "below"), t.TempDir(), "",
	} {
		for as, want := range map[string]string{"json": `"valid": false`, "sarif": `"ruleId": "invalid-configuration"`} {
			got := grayfed(t, "validate", "-o", as, path)
			if got.code != 1 || got.stderr != "" || !json.Valid([]byte(got.stdout)) || !strings.Contains(got.stdout, want) {
				t.Errorf("%q as %s: %+v", path, as, got)
			}
		}
	}
}

func TestSARIFIsAllowedOnlyWhereItIsPrinted(t *testing.T) {
	refused(t, grayfed(t, "get", "services", "-o", "sarif"), 2, "sarif", "table, json or yaml")
	refused(t, grayfed(t, "validate", ".", "-o", "xml"), 2, "xml", "table, json, yaml or sarif")
}

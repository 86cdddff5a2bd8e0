package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const goodDocuments = `- id: users
  path: /users/**
  upstream: user-service
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: user-service } }
`

const badDocuments = `- id: users
  path: users
  upstrem: user-service
`

const badSettings = `id: az1-edge
zone: "az 1"
documents: .
listen:
  address: 8081
  colour: red
`

// writeFiles writes a folder of files, named and filled in turn.
func writeFiles(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for n := 0; n < len(files); n += 2 {
		if err := os.WriteFile(filepath.Join(dir, files[n]), []byte(files[n+1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestValidate(t *testing.T) {
	dir := writeFiles(t, "routes.yaml", goodDocuments, "edge.yml", "id: e\nzone: az1\ndocuments: .\n")
	got := grayfed(t, "validate", dir)
	want := "2 files valid: 1 edge, 1 route, 1 service, 0 releases; 0 warnings\n"
	if got.code != 0 || got.stderr != "" || got.stdout != want {
		t.Errorf("%+v, want\n%s", got, want)
	}
}

// TestValidateRejectsSilentOutages: a route to a service that nobody declares, and
// a folder without documents.
func TestValidateRejectsSilentOutages(t *testing.T) {
	undeclared, empty := writeFiles(t, "routes.yaml", strings.Replace(goodDocuments, "user-service\n", "user-servise\n", 1)), t.TempDir()
	for path, want := range map[string]string{
		undeclared: filepath.Join(undeclared, "routes.yaml") + `:3:13: [0].upstream: found service "user-servise", which no document declares, allowed user-service (most likely), `,
		empty:      empty + ": found no *.yaml, *.yml or *.json file, allowed at least one; to have no documents at all, a file with []\n",
	} {
		if got := grayfed(t, "validate", path); got.code != 1 || !strings.HasPrefix(got.stdout, want) {
			t.Errorf("%+v, want\n%s", got, want)
		}
	}
	if got := grayfed(t, "validate", writeFiles(t, "none.yaml", "[]\n")); got.code != 0 {
		t.Errorf("no documents on purpose: %+v", got)
	}
}

// TestValidateFollowsSettings: edge.yaml alone stands for its documents too.
func TestValidateFollowsSettings(t *testing.T) {
	const settings = "id: e\nzone: az1\ndocuments: %s\n"
	dir := writeFiles(t, "routes.yaml", goodDocuments, "bad.yaml", badDocuments,
		"good-edge.yaml", fmt.Sprintf(settings, "routes.yaml"), "bad-edge.yaml", fmt.Sprintf(settings, "bad.yaml"), "other-edge.yaml", fmt.Sprintf(settings, "elsewhere"))
	for _, c := range []struct {
		edge string
		code int
		want string
	}{
		{"good", 0, "2 files valid: 1 edge, 1 route, 1 service, 0 releases; 0 warnings\n"},
		{"bad", 1, `bad.yaml:2:9: [0].path: found "users"`},
		{"other", 0, "warning: " + dir + "/other-edge.yaml: documents: found " + dir + "/elsewhere, which is not on this machine"},
	} {
		if got := grayfed(t, "validate", filepath.Join(dir, c.edge+"-edge.yaml")); got.code != c.code || !strings.Contains(got.stdout, c.want) {
			t.Errorf("%s: %+v, want %d and\n%s", c.edge, got, c.code, c.want)
		}
	}
}

// TestValidateWarnsOfSubfolders: of those of a folder with documents, named by itself
// or by edge.yaml. A folder with edge.yaml alone may have the documents below it.
func TestValidateWarnsOfSubfolders(t *testing.T) {
	dir := writeFiles(t, "edge.yaml", "id: e\nzone: az1\ndocuments: documents\n")
	documents := filepath.Join(dir, "documents")
	team := filepath.Join(documents, "team-a")
	if err := os.MkdirAll(team, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, folder := range []string{documents, team} {
		if err := os.WriteFile(filepath.Join(folder, "routes.yaml"), []byte(goodDocuments), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := "warning: " + team + ": found documents in a subfolder, which are not read, allowed documents in " + documents + " itself\n"
	for _, path := range []string{documents, filepath.Join(dir, "edge.yaml"), dir} {
		if got := grayfed(t, "validate", path); got.code != 0 || !strings.HasPrefix(got.stdout, want) || !strings.HasSuffix(got.stdout, "; 1 warning\n") {
			t.Errorf("%s: %+v, want\n%s", path, got, want)
		}
	}
}

func TestValidateReadsStandardInput(t *testing.T) {
	command := exec.Command(binary(t), "validate", "-")
	command.Stdin = strings.NewReader(goodDocuments)
	if out, err := command.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "1 file valid: 0 edges, 1 route") {
		t.Errorf("%s, %v", out, err)
	}
}

// TestValidateShowsUpstreamPaths: of each route that rewrites them, and warns
// where the service itself serves under what is taken off.
func TestValidateShowsUpstreamPaths(t *testing.T) {
	dir := writeFiles(t, "routes.yaml", `- { id: plain, path: /plain, upstream: users }
- { id: users, path: "/api/users/{id:[0-9]+}", upstream: users, rewrite: { strip_prefix: /api } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { health_path: /api/health } }
`)
	got := grayfed(t, "validate", dir)
	want := "warning: " + filepath.Join(dir, "routes.yaml") + `:2:74: [1].rewrite: found a rewrite that removes "/api", ` +
		`although the health_path of service "users" begins with it ("/api/health"): /api/users/1 becomes /users/1, allowed a rewrite to paths that the service serves
route users: /api/users/1 is rewritten to /users/1
1 file valid: 0 edges, 2 routes, 1 service, 0 releases; 1 warning
`
	if got.code != 0 || got.stderr != "" || got.stdout != want {
		t.Errorf("%+v, want\n%s", got, want)
	}
	var said struct{ Rewrites []rewritten }
	got = grayfed(t, "validate", dir, "-o", "json")
	if err := json.Unmarshal([]byte(got.stdout), &said); err != nil {
		t.Fatal(err)
	}
	if len(said.Rewrites) != 1 || said.Rewrites[0] != (rewritten{"users", "/api/users/1", "/users/1"}) {
		t.Errorf("%+v", said.Rewrites)
	}
}

func TestValidateReportsEveryProblem(t *testing.T) {
	dir := writeFiles(t, "routes.yaml", badDocuments, "edge.yaml", badSettings)
	got := grayfed(t, "validate", filepath.Join(dir, "routes.yaml"), filepath.Join(dir, "edge.yaml"), filepath.Join(dir, "none.yaml"))
	if got.code != 1 || got.stderr != "" {
		t.Errorf("exit code %d: %s", got.code, got.stderr)
	}
	golden(t, "validate.table", strings.ReplaceAll(got.stdout, dir+"/", ""))

	for _, as := range []string{"json", "yaml"} {
		got = grayfed(t, "validate", dir, "-o", as)
		if got.code != 1 || got.stderr != "" {
			t.Errorf("exit code %d: %s", got.code, got.stderr)
		}
		golden(t, "validate."+as, strings.ReplaceAll(got.stdout, dir+"/", ""))
	}
}

// TestValidateCountsForPrograms: lists are lists also when they are empty.
func TestValidateCountsForPrograms(t *testing.T) {
	got := grayfed(t, "validate", writeFiles(t, "routes.yaml", goodDocuments), "-o", "json")
	var said struct {
		Valid    bool
		Routes   int
		Hash     string
		Edges    []string
		Problems []any
		Warnings []any
	}
	if err := json.Unmarshal([]byte(got.stdout), &said); err != nil {
		t.Fatal(err)
	}
	if got.code != 0 || !said.Valid || said.Routes != 1 || len(said.Hash) != 32 || said.Edges == nil || said.Problems == nil || said.Warnings == nil {
		t.Errorf("%d, %+v", got.code, said)
	}
}

// TestEdgeSaysWhatIsWrongWithItsSettings: all of it, each with its place first.
func TestEdgeSaysWhatIsWrongWithItsSettings(t *testing.T) {
	dir := writeFiles(t, "edge.yaml", badSettings)
	got := grayfed(t, "edge", "-c", filepath.Join(dir, "edge.yaml"))
	if got.code != 1 || got.stdout != "" {
		t.Errorf("exit code %d: %s", got.code, got.stdout)
	}
	golden(t, "edge-settings.txt", strings.ReplaceAll(got.stderr, dir+"/", ""))

	missing := filepath.Join(dir, "none.yaml")
	refused(t, grayfed(t, "edge", "-c", missing), 1, missing, "allowed")
}

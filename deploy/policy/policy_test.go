// Package policy holds the tests of the files in this folder.
package policy

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// findConftest adds the folder of make conftest to the end of PATH.
func findConftest(t *testing.T) {
	t.Helper()
	cache, err := filepath.Abs("../../.cache")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", os.Getenv("PATH")+string(os.PathListSeparator)+cache)
	if _, err := exec.LookPath("conftest"); err != nil {
		t.Fatalf("run make conftest: %v", err)
	}
}

// writeFile writes a file into a new folder and returns its path.
func writeFile(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// check runs check.sh. It returns the messages, each after "FAIL" or "WARN", and the exit code.
func check(t *testing.T, paths ...string) (messages []string, code int) {
	t.Helper()
	command := exec.Command("./check.sh", paths...)
	command.Env = append(os.Environ(), "CONFTEST_OUTPUT=json")
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, runErr := command.Output()
	var results []struct{ Failures, Warnings []struct{ Msg string } }
	if err := json.Unmarshal(out, &results); err != nil {
		t.Fatalf("check.sh: %v, %v\n%s%s", runErr, err, out, &stderr)
	}
	for _, result := range results {
		for _, failure := range result.Failures {
			messages = append(messages, "FAIL "+failure.Msg)
		}
		for _, warning := range result.Warnings {
			messages = append(messages, "WARN "+warning.Msg)
		}
	}
	return messages, command.ProcessState.ExitCode()
}

func TestRegoTests(t *testing.T) {
	findConftest(t)
	out, err := exec.Command("conftest", "verify", "--strict", "--no-color", "--policy", "rules").CombinedOutput()
	if err != nil || bytes.Contains(out, []byte("\n0 tests")) {
		t.Errorf("conftest verify: %v\n%s", err, out)
	}
}

func TestExamplesAreValidAndPass(t *testing.T) {
	findConftest(t)
	for _, path := range []string{"example", "../gitops/base/documents"} {
		if report, err := config.Validate([]string{path}); err != nil || report.Documents == nil {
			t.Errorf("%s is invalid or has no documents: %v", path, err)
		}
		if messages, code := check(t, path); code != 0 || len(messages) > 0 {
			t.Errorf("%s: exit code %d, %q", path, code, messages)
		}
	}
}

const (
	service = "{ apiVersion: grayfed/v1, kind: Service, metadata: { name: s }"
	route   = "{ id: r, host: a.example.com, rate_limit: { rpm: 60 }"
	edge    = "id: e\nzone: az1\ndocuments: documents\n"
	secure  = "listen: { tls: { certificates: [{ cert_file: a, key_file: b }]"
)

// TestPolicies checks each policy with a file that breaks it and a twin that does not. Both are
// valid for an edge, so only the policy can tell them apart. The files have different forms.
func TestPolicies(t *testing.T) {
	findConftest(t)
	for _, c := range []struct {
		name, file, text string // VALUE in text stands for bad or good
		bad, good        string
		settings         string
		want             string // FILE stands for the file's path
	}{
		{
			name: "wildcard host in JSON", file: "a.json", bad: "*.example.com", good: "a.example.com",
			text: `{"apiVersion": "grayfed/v1", "kind": "Route", "metadata": {"name": "r"},
				"spec": {"host": "VALUE", "upstream": "https://b.example.com", "rate_limit": {"rpm": 60}}}`,
			want: `FAIL FILE: Route/r: has the wildcard host "*.example.com"; write one route for each host [wildcard-host]`,
		},
		{
			name: "absent host in a list after another document", file: "a.yml", good: "host: a.example.com,",
			text: "---\n" + service + " }\n---\n# empty\n---\n- { id: r, VALUE upstream: s, rate_limit: { rpm: 60 } }\n",
			want: "FAIL FILE: Route/r: has no host, so it matches every host; set host to one name [wildcard-host]",
		},
		{
			name: "rate limit", file: "a.yaml", bad: "a.example.com", good: "a.corp.example",
			text:     "- { id: r, host: VALUE, upstream: s }\n- " + service + " }\n",
			settings: `grayfed: { internal_hosts: ["*.corp.example"] }`,
			want:     "FAIL FILE: Route/r: is public and has no rate limit; set rate_limit.rpm",
		},
		{
			name: "baseline with CRLF", file: "a.yaml", bad: "{}", good: "{ version: v1 }",
			text: service + ", spec: { baseline: VALUE } }\r\n---\r\n" +
				"{ apiVersion: grayfed/v1, kind: Release, metadata: { name: beta }, spec: { services: { s: { version: v2 } } } }\r\n",
			want: "FAIL FILE: Service/s: has no baseline, but Release/beta covers it; set baseline.version or baseline.tags [baseline]",
		},
		{
			name: "inherited time limit", file: "a.yaml", bad: "0", good: "0m30s",
			text: "- " + route + ", upstream: s }\n- " + service + ", spec: { timeouts: { request: VALUE } } }\n",
			want: "FAIL FILE: Route/r: timeouts.request 0 (from Service/s in FILE) means no limit; set it to between 100ms and 1m [time-limit]",
		},
		{
			name: "per_try", file: "a.yaml", bad: "15s", good: "5s",
			text: "- " + route + ", upstream: 'https://b.example.com', timeouts: { per_try: VALUE } }\n",
			want: "WARN FILE: Route/r: timeouts.per_try 15s leaves no time for a retry within timeouts.request 15s (the default)",
		},
		{
			name: "TLS version", file: "edge.yaml", bad: "1.2", good: "1.3",
			text:     edge + secure + ", min_version: VALUE } }\n",
			settings: "grayfed: { min_tls_version: 1.3 }",
			want:     `FAIL FILE: Listener/listen: accepts TLS 1.2; set tls.min_version to "1.3" [tls-version]`,
		},
		{
			name: "cleartext listener", file: "edge.yaml", bad: "off", good: "on",
			text: edge + "listen: { redirect_https: VALUE }\n",
			want: `FAIL FILE: Listener/listen: serves requests without TLS on ":8081"; set tls or redirect_https`,
		},
		{
			name: "cleartext etcd", file: "edge.yaml", bad: "http", good: "https",
			text: edge + secure + " } }\netcd: { endpoints: ['VALUE://10.0.0.1:2379'] }\n",
			want: "FAIL FILE: etcd: http://10.0.0.1:2379 is reached without TLS; use https and etcd.tls [cleartext]",
		},
		{
			name: "cleartext upstream and an exception", file: "a.yaml", bad: "r", good: "legacy",
			text:     "- { id: VALUE, host: a.example.com, rate_limit: { rpm: 60 }, upstream: 'http://b.example.com' }\n",
			settings: "grayfed: { exceptions: { cleartext: { Route/legacy: It has no certificate. } } }",
			want:     "WARN FILE: Route/r: forwards to http://b.example.com without TLS; use https or h2 [cleartext]",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.settings != "" {
				t.Setenv("POLICY_SETTINGS", writeFile(t, "settings.yaml", c.settings))
			}
			bad := writeFile(t, c.file, strings.ReplaceAll(c.text, "VALUE", c.bad))
			good := writeFile(t, c.file, strings.ReplaceAll(c.text, "VALUE", c.good))
			for _, file := range []string{bad, good} {
				if _, err := config.Validate([]string{file}); err != nil {
					t.Error(err)
				}
			}
			want := strings.ReplaceAll(c.want, "FILE", bad)
			messages, code := check(t, bad)
			if len(messages) != 1 || !strings.HasPrefix(messages[0], want) || (code != 0) != strings.HasPrefix(want, "FAIL") {
				t.Errorf("exit code %d, %q, want %q", code, messages, want)
			}
			if messages, code := check(t, good); code != 0 || len(messages) > 0 {
				t.Errorf("the twin: exit code %d, %q", code, messages)
			}
		})
	}
}

func TestFilesAreComparedWithEachOther(t *testing.T) {
	findConftest(t)
	release := writeFile(t, "release.yaml",
		"{ apiVersion: grayfed/v1, kind: Release, metadata: { name: v3 }, spec: { services: { user-service: { version: v3 } } } }")
	if messages, code := check(t, release, "example"); code != 0 {
		t.Errorf("with its service: %q", messages)
	}
	messages, _ := check(t, release)
	if !slices.ContainsFunc(messages, func(m string) bool { return strings.Contains(m, "none of the files declares") }) {
		t.Errorf("without its service: %q", messages)
	}
}

// TestNoDocumentIsSkipped covers separators that an edge understands and conftest does not.
func TestNoDocumentIsSkipped(t *testing.T) {
	findConftest(t)
	const hidden = "[{ id: r, upstream: s }]"
	for _, rest := range []string{
		"\n--- # routes\n" + hidden, "\n--- \n" + hidden, "\n--- " + hidden,
		"\n---\n" + hidden + "\r\n", "\r\n---\n" + hidden, "\n---\r\n" + hidden,
	} {
		file := writeFile(t, "a.yaml", service+" }"+rest)
		if report, err := config.Validate([]string{file}); err != nil || len(report.Documents.Routes) != 1 {
			t.Fatalf("%q: an edge does not read the route: %v", rest, err)
		}
		out, err := exec.Command("./check.sh", filepath.Dir(file)).CombinedOutput()
		if err == nil || !strings.HasPrefix(string(out), file+":2: conftest would skip") {
			t.Errorf("%q: %v\n%s", rest, err, out)
		}
	}
}

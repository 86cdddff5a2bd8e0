package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/api"
)

func TestGet(t *testing.T) {
	edge := newStandIn(t, false)
	for _, what := range []string{"federation", "services", "instances", "releases", "routes", "failover", "events", "config"} {
		for _, as := range []string{"table", "json", "yaml"} {
			t.Run(what+" "+as, func(t *testing.T) {
				got := grayfed(t, "get", what, "--edge", edge.URL, "-o", as)
				if got.code != 0 || got.stderr != "" {
					t.Fatalf("exit code %d: %s", got.code, got.stderr)
				}
				golden(t, "get-"+what+"."+as, got.stdout)
			})
		}
	}
}

// TestYAMLSaysWhatJSONSays: the same keys and the same values, texts that look
// like numbers or truth included.
func TestYAMLSaysWhatJSONSays(t *testing.T) {
	edge := newStandIn(t, false)
	var fromJSON, fromYAML any
	if err := json.Unmarshal([]byte(grayfed(t, "get", "instances", "--edge", edge.URL, "-o", "json").stdout), &fromJSON); err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal([]byte(grayfed(t, "get", "instances", "--edge", edge.URL, "-o", "yaml").stdout), &fromYAML); err != nil {
		t.Fatal(err)
	}
	asJSON := func(value any) string {
		text, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if asJSON(fromJSON) != asJSON(fromYAML) {
		t.Errorf("JSON is %s\nYAML is %s", asJSON(fromJSON), asJSON(fromYAML))
	}
}

func TestGetConfigThatIsNoDefault(t *testing.T) {
	edge := newStandIn(t, false)
	got := grayfed(t, "get", "config", "--edge", edge.URL, "--changed")
	for _, key := range []string{"listen.max_connections", "gossip.advertise", "failover.port", "priority"} {
		if strings.Contains(got.stdout, key) {
			t.Errorf("%s is shown in\n%s", key, got.stdout)
		}
	}
	for _, key := range []string{"id ", "region", "listen.address", "gossip.peers", "timeouts.idle"} {
		if !strings.Contains(got.stdout, key) {
			t.Errorf("%s is missing in\n%s", key, got.stdout)
		}
	}
}

func TestGetInstancesOfOneService(t *testing.T) {
	edge := newStandIn(t, false)
	if got := grayfed(t, "get", "instances", "user-service", "--edge", edge.URL); got.code != 0 || strings.Count(got.stdout, "\n") != 5 {
		t.Errorf("user-service: %+v", got)
	}
	if got := grayfed(t, "get", "instances", "idle-service", "--edge", edge.URL); got.code != 0 || got.stdout != "no instance of idle-service is registered\n" {
		t.Errorf("idle-service: %+v", got)
	}
	refused(t, grayfed(t, "get", "instances", "usr-service", "--edge", edge.URL), 1, `no service "usr-service"`, "idle-service, user-service")
}

// TestListsSayThatTheyAreOld: the edge has lost etcd.
func TestListsSayThatTheyAreOld(t *testing.T) {
	since := time.Now().Add(-time.Hour)
	services := servicesTable(&api.Services{StaleSince: since})
	instances := instancesTable(&api.Instances{StaleSince: since})
	for _, got := range []string{services, instances} {
		if !strings.Contains(got, "etcd does not answer this edge") || !strings.Contains(got, "1h0m") {
			t.Errorf("printed %s", got)
		}
	}
}

// TestWhichEdge: the flag wins over the environment.
func TestWhichEdge(t *testing.T) {
	edge := newStandIn(t, false)
	t.Setenv(edgeEnv, edge.URL+",http://127.0.0.1:1") // register uses the second one, too
	var out strings.Builder
	if code := run(t.Context(), []string{"get", "services"}, &out, &out); code != 0 || !strings.Contains(out.String(), "user-service") {
		t.Errorf("by environment: %d, %s", code, &out)
	}
	out.Reset()
	if code := run(t.Context(), []string{"get", "services", "--edge", "http://127.0.0.1:1"}, &out, &out); code != 1 || !strings.Contains(out.String(), "127.0.0.1:1") {
		t.Errorf("by flag: %d, %s", code, &out)
	}
}

func TestTokens(t *testing.T) {
	edge := newStandIn(t, true)
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	ca := write("ca.pem", certificatePEM(edge.Certificate().Raw))
	token := write("token", standInToken+"\n")
	to := []string{"drain", "user-service/az1-v1", "--edge", edge.URL}

	if got := grayfed(t, append(to, "--ca-file", ca, "--token-file", token)...); got.code != 0 || got.stdout != "user-service/az1-v1 is draining\n" {
		t.Errorf("with all there is to give: %+v", got)
	}
	refused(t, grayfed(t, append(to, "--token-file", token)...), 1, "certificate is not trusted: name the CA", "--ca-file")
	named := slices.Concat(to[:3], []string{strings.Replace(edge.URL, "127.0.0.1", "localhost", 1), "--ca-file", ca, "--token-file", token})
	if got := grayfed(t, named...); got.code != 1 || !strings.Contains(got.stderr, "not localhost") || strings.Contains(got.stderr, "name the CA") {
		t.Errorf("a certificate for another name: %+v", got)
	}
	refused(t, grayfed(t, append(to, "--ca-file", ca)...), 1, "401", "--token-file")
	wrong := write("wrong", "not-the-right-one")
	refused(t, grayfed(t, append(to, "--ca-file", ca, "--token-file", wrong)...), 1, "401", wrong)
	refused(t, grayfed(t, append(to, "--ca-file", ca, "--token-file", write("read", "may-only-read"))...), 1, "403", "may only read")
	refused(t, grayfed(t, append(to, "--ca-file", ca, "--token-file", filepath.Join(dir, "none"))...), 1, "--token-file", "no such file")
	refused(t, grayfed(t, append(to, "--ca-file", ca, "--token-file", write("two", "write one\nread two"))...), 1, "--token-file", "allowed one token")
	refused(t, grayfed(t, append(to, "--ca-file", token, "--token-file", token)...), 1, "--ca-file", "no certificate")

	t.Setenv(tokenFileEnv, token)
	t.Setenv(caFileEnv, ca)
	var out strings.Builder
	if code := run(t.Context(), to, &out, &out); code != 0 {
		t.Errorf("by environment: %d, %s", code, &out)
	}
	out.Reset()
	if code := run(t.Context(), append(to, "--token-file", wrong), &out, &out); code != 1 || !strings.Contains(out.String(), wrong) {
		t.Errorf("the flag does not win: %d, %s", code, &out)
	}
}

func TestRoutesTableHasAllRateLimits(t *testing.T) {
	got := routesTable(&api.Routes{Routes: []api.Route{{RateLimits: []api.RateLimit{
		{RPM: 60, Burst: 1}, {RPM: 600, Burst: 60, Key: []string{"claim sub", "path"}, Global: true},
	}}}})
	if want := "60/min, burst 1; 600/min per claim sub and path, burst 60, global\n"; !strings.HasSuffix(got, want) {
		t.Errorf("%q is missing in\n%s", want, got)
	}
}

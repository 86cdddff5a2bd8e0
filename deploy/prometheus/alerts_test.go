// Package prometheus holds the tests of the files in this folder.
package prometheus

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
	"github.com/grayfed/grayfed/edge"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover/consul/consultest"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// patience bounds every wait of these tests. It says nothing about speed.
const patience = 60 * time.Second

// TestFiles has Prometheus' own tool check the files, and which alerts fire when.
func TestFiles(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		promtool = "../../.cache/promtool"
	}
	if _, err := os.Stat(promtool); err != nil {
		t.Fatalf("run make promtool: %v", err)
	}
	for _, arguments := range [][]string{
		{"check", "config", "--syntax-only", "prometheus.yaml"}, // the token and the certificate are not here
		{"check", "rules", "alerts.yaml"},
		{"test", "rules", "alerts_test.yaml"},
	} {
		if out, err := exec.Command(promtool, arguments...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(arguments, " "), err, out)
		}
	}
}

// TestAlertsUseMetricsThatExist compares the names in the alerts with what a standby publishes
// that has all the parts that alerts are about.
func TestAlertsUseMetricsThatExist(t *testing.T) {
	rules, err := os.ReadFile("alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	wanted := regexp.MustCompile(`grayfed_\w+`).FindAllString(string(rules), -1)
	if len(wanted) == 0 {
		t.Fatal("found no metric in the alerts")
	}
	data, admin := startStandby(t)
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		_, _ = get(data + "/fails") // for the metrics of requests
		published, err := get(admin + "/metrics")
		missing := slices.DeleteFunc(slices.Clone(wanted), func(name string) bool {
			return strings.Contains(published, "\n"+name+" ") || strings.Contains(published, "\n"+name+"{")
		})
		if err == nil && len(missing) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the edge does not publish %q: %v", missing, err)
		}
	}
}

// startStandby runs an edge until the test ends, and returns the URLs of its listeners.
func startStandby(t *testing.T) (data, admin string) {
	t.Helper()
	ports, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	etcd, _ := etcdtest.Start(t)
	certs := consultest.Issue(t)
	dir := t.TempDir()
	documents := filepath.Join(dir, "documents.yaml")
	if err := os.WriteFile(documents, []byte(`
- { id: fails, path: /fails, upstream: "http://127.0.0.1:1" }
- { id: protected, path: /protected, upstream: users, auth: sso }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: sso }, spec: { jwt: { issuer: "http://127.0.0.1:1", any_audience: true } } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: v1 } } }
- { apiVersion: grayfed/v1, kind: Release, metadata: { name: v2 }, spec: { services: { users: { version: v2 } } } }
`), 0o600); err != nil {
		t.Fatal(err)
	}
	process, err := config.ParseBootstrap("edge.yaml", fmt.Appendf(nil, `
id: az3-edge
zone: az3
data_dir: %q
documents: %q
listen: { address: "127.0.0.1:%d" }
listeners: [{ name: tls, address: "127.0.0.1:0", tls: { certificates: [{ cert_file: %q, key_file: %q }] } }]
admin: { address: "127.0.0.1:%d" }
etcd: { endpoints: [%q] }
gossip: { bind: "127.0.0.1:%d" }
failover: { role: standby }
consul: { address: "http://127.0.0.1:1" }
redis: { addresses: ["127.0.0.1:2"] }
shutdown: { delay: 0s }
`, dir, documents, ports[0], certs.ServerCert, certs.ServerKey, ports[1], etcd, ports[2]))
	if err != nil {
		t.Fatal(err)
	}
	e, err := edge.New(context.Background(), edge.Options{Bootstrap: process, Output: t.Output()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- e.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the edge ended: %v", err)
		}
	})
	return fmt.Sprintf("http://127.0.0.1:%d", ports[0]), fmt.Sprintf("http://127.0.0.1:%d", ports[1])
}

func get(url string) (string, error) {
	client := http.Client{Timeout: patience}
	response, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

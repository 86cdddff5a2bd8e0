package config_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
)

// TestVariablesAreExpanded: in values only, which then have the type that they look
// like unless they are quoted.
func TestVariablesAreExpanded(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "id"), "e-7\n")
	for name, value := range map[string]string{
		"ZONE": "az9", "MOST": "77", "IDLE": "2m", "OFF": "false", "EMPTY": "", "PEER": "a:1, b: {c}\n- d",
	} {
		t.Setenv(name, value)
	}
	p, err := config.ParseBootstrap(filepath.Join(dir, "edge.yaml"), []byte(`
id: ${file:id}
zone: ${ZONE}
region: "${NO_SUCH_VARIABLE:-east}-${ZONE}"
cluster: ${EMPTY:-c1}
data_dir: /$ZONE/$${ZONE}/$$5
documents: ${file:`+filepath.Join(dir, "id")+`}
listen:
  max_connections: ${MOST}
  timeouts: { idle: "${IDLE}" }
  limits: { max_headers: "${MOST}" }
  address: ${EMPTY}
zone_order: [az1, "${ZONE}"]
log:
  access: ${OFF}
`))
	if err != nil {
		t.Fatal(err)
	}
	if p.ID != "e-7" || p.Zone != "az9" || p.Region != "east-az9" || p.Cluster != "c1" || p.DataDir != "/$ZONE/${ZONE}/$5" ||
		p.Documents != filepath.Join(dir, "e-7") || p.Listen.MaxConnections != 77 || p.Listen.Limits.MaxHeaders != 77 || p.Listen.Timeouts.Idle != 2*time.Minute ||
		p.Listen.Address != ":8081" || !slices.Equal(p.ZoneOrder, []string{"az1", "az9"}) || p.Log.Access {
		t.Errorf("%+v", p)
	}

	// What is in a variable stays one text.
	if _, err = config.ParseBootstrap("edge.yaml", []byte(minimal+"gossip:\n  peers:\n  - ${PEER}\n")); err == nil ||
		!strings.Contains(err.Error(), `gossip.peers[0]: found "a:1, b: {c}\n- d", allowed host:port`) {
		t.Errorf("a variable that looks like YAML: %v", err)
	}
}

// TestMissingVariables: each is one problem with its name and place, and nothing
// else is said of its key. Where an edge does not run they are warnings.
func TestMissingVariables(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "edge.yaml"), `id: "${NO_ID}"
zone: az1
documents: documents
listen:
  max_connections: ${NO_MOST}
  address: ${NO_IP}:80
failover: {}
gossip: { peers: ["${NO_PEER}"] }
trusted_proxies: ["${file:none}", "${file:/dev/zero}"]
region: ${NO REGION}
cluster: ${REGION
data_dir: ${A:-${B}}
`)
	file := filepath.Join(dir, "edge.yaml")
	_, err := config.LoadBootstrap(file)
	if err == nil {
		t.Fatal("accepted")
	}
	golden(t, "testdata/missing.golden", strings.ReplaceAll(err.Error(), dir+"/", "")+"\n")

	write(t, file, "id: e1\nzone: az1\ndocuments: d\nlisten:\n  address: ${NO_IP}:80\nfailover: {}\nlog: { level: loud }\n")
	report, err := config.Validate([]string{file})
	if err == nil || strings.Count(err.Error(), "\n") != 0 || !strings.Contains(err.Error(), `log.level: found "loud"`) {
		t.Errorf("problems: %v", err)
	}
	if w := report.Warnings; len(w) != 2 || !strings.Contains(w[0].String(), "edge.yaml:5:12: listen.address: found ${NO_IP}") || w[1].Field != "failover.addresses" {
		t.Errorf("warnings: %v", w)
	}

	// What no environment can make valid is no warning.
	for _, id := range []string{"${ID", "${ID:e1}", "${MY ID}"} {
		write(t, file, "id: '"+id+"'\nzone: az1\ndocuments: d\n")
		if _, err := config.Validate([]string{file}); err == nil || !strings.Contains(err.Error(), "edge.yaml:1:5: id: found ") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", id, err)
		}
	}
}

// TestMissingFiles: validation warns of each file that the edge would not find, with
// its place. It judges the settings as if the file were there, as loading them does.
func TestMissingFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"here.crt", "routes.yaml"} {
		write(t, filepath.Join(dir, name), "[]")
	}
	write(t, filepath.Join(dir, "name"), "a-secret-name")
	file := filepath.Join(dir, "edge.yaml")
	settings := `id: e1
zone: az1
documents: routes.yaml
data_dir: made-by-the-edge
listen:
  tls:
    certificates: [{ cert_file: here.crt, key_file: listen.key }]
    client_ca_file: clients.pem
    client_auth: require
admin: { tls: { cert_file: secrets/admn.crt, key_file: "${file:name}" }, tokens_file: tokens }
etcd: { endpoints: ["https://etcd:2379"], tls: { ca_file: etcd.pem }, username: u, password_file: password }
gossip: { key_file: gossip.key }
failover: { addresses: [203.0.113.5] }
consul: { token_file: consul.token }
`
	write(t, file, settings)
	report, err := config.Validate([]string{file})
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "testdata/missing-files.golden", strings.ReplaceAll(config.Problems(report.Warnings).Error(), dir+"/", "")+"\n")
	if _, err := config.LoadBootstrap(file); err != nil {
		t.Errorf("loading: %v", err)
	}

	write(t, file, settings+"log: { level: info }\npeer: { address: ':1' }\n")
	if _, err := config.Validate([]string{file}); err == nil || !strings.Contains(err.Error(), "peer.tls.ca_file: found nothing") {
		t.Errorf("a missing file hides a problem: %v", err)
	}
}

// TestFilesAreSecret: no message shows their content.
func TestFilesAreSecret(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "key"), "a secret!")
	_, err := config.ParseBootstrap(filepath.Join(dir, "edge.yaml"), []byte("id: ${file:key}\nzone: az1\ndocuments: d\nlog: { level: '${file:key}' }\n"))
	if err == nil || strings.Contains(err.Error(), "a secret!") || strings.Count(err.Error(), "found the content of "+dir+"/key, allowed") != 2 {
		t.Errorf("%v", err)
	}
}

// TestDocumentsAreNotExpanded: they have variables of their own.
func TestDocumentsAreNotExpanded(t *testing.T) {
	t.Setenv("route", "x")
	documents := parse(t, "- { id: a, upstream: 'http://h', request_headers: { set: { x-route: '${route}' } } }")
	if got := documents.Routes[0].Rewrite.Request.Set[0].Value; got != "${route}" {
		t.Errorf("%q", got)
	}
}

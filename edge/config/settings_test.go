package config_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

func listed(settings []config.Setting) string {
	var out strings.Builder
	for _, s := range settings {
		fmt.Fprintf(&out, "%s = %v (%s", s.Key, s.Value, s.Source)
		if s.Line > 0 {
			fmt.Fprintf(&out, ", line %d", s.Line)
		}
		if s.From != "" {
			fmt.Fprintf(&out, ", %s", s.From)
		}
		out.WriteString(")\n")
	}
	return out.String()
}

// TestSettings: every key with the value that counts, and where it comes from.
func TestSettings(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "bind"), "127.0.0.9:7946\n")
	t.Setenv("ZONE", "az9")
	p, err := config.ParseBootstrap(filepath.Join(dir, "edge.yaml"), []byte(`id: ${ZONE}-edge
zone: ${ZONE}
documents: documents
listen:
  timeouts: { idle: 1m }
  max_connections: ${MOST:-10}
listeners:
  - { name: tls, address: ":443", tls: { certificates: [{ cert_file: a, key_file: b }] } }
gossip:
  bind: ${file:bind}
  peers: ["${ZONE}:1", "b:2"]
zones: { az2: { reach: direct } }
trusted_proxies: []
log:
shutdown: {}
`))
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "testdata/settings-edge.golden", strings.ReplaceAll(listed(p.Settings), dir, "/etc"))
	if p.File != filepath.Join(dir, "edge.yaml") {
		t.Errorf("file %q", p.File)
	}
}

func TestDocumentSettings(t *testing.T) {
	documents := parse(t, `
- id: listed
  upstream: users
  headers: { x-a: b }
  timeouts: { idle: 5s }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: v2 }
  spec: { services: { users: { version: v2 } } }
`, `
apiVersion: grayfed/v1
kind: Service
metadata: { name: users }
spec:
  baseline: { version: v1 }
  timeouts: { response_header: 2s }
  breaker: steady
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: by-url }
spec:
  upstream: http://h
`)
	var out strings.Builder
	for _, d := range documents.Settings() {
		fmt.Fprintf(&out, "%s (%s:%d)\n%s\n", d.Ref, d.File, d.Line, listed(d.Settings))
	}
	golden(t, "testdata/settings-documents.golden", out.String())
}

func TestSettingsThatDiffer(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	read := func(text, content string) *config.Bootstrap {
		write(t, secret, content)
		return settings(t, minimal+"region: ${file:"+secret+"}\n"+text)
	}
	older := read("listen: { address: ':8081' }\ngossip: { bind: '127.0.0.1:1' }\nfailover: { addresses: [127.0.0.1] }\nlog: { level: info }", "a")
	newer := read("listen: { address: ':8082' }\ngossip: { bind: '127.0.0.1:2' }\nzone_order: [az2]", "b")
	var got []string
	for _, change := range older.Settings.Diff(newer.Settings) {
		if !strings.HasPrefix(change.Key, "failover.") {
			got = append(got, fmt.Sprint(change))
		}
	}
	want := `region: another secret
listen.address: ":8081" -> ":8082"
gossip.bind: "127.0.0.1:1" -> "127.0.0.1:2"
gossip.advertise: "127.0.0.1:1" -> "127.0.0.1:2"
zone_order: none -> ["az2"]`
	if text := strings.Join(got, "\n"); text != want {
		t.Errorf("got  %s\nwant %s", text, want)
	}
	if changes := older.Settings.Diff(read("listen: { address: ':8081' }\ngossip: { bind: '127.0.0.1:1' }\nfailover: { addresses: [127.0.0.1] }", "a").Settings); len(changes) > 0 {
		t.Errorf("what is written and what is the default differ: %v", changes)
	}
}

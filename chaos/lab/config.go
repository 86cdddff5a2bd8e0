package lab

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"text/template"
	"time"
)

const (
	// sampleService is the service that the sample instances serve.
	sampleService = "user-service"
	// SampleTag is the name and the version of the sample service's permissive release.
	SampleTag = "v2-beta"
	// StrictTag is a release of the same version that does not fall back.
	StrictTag = "v2-strict"
	// Domain is the domain that the edges' DNS servers serve.
	Domain = "grayfed.test"
)

// Ports of every zone in namespaces.
const (
	dataPort     = 8081
	dataTLSPort  = 8443
	peerPort     = 8444
	adminPort    = 9081
	healthPort   = 9181
	gossipPort   = 7946
	etcdPort     = 2379
	etcdPeerPort = 2380
	dnsPort      = 53
)

// edgeTemplate shortens the failover's hold and steps, so that a returning edge gets clients
// soon. The settings that take a dead edge out of DNS keep their defaults.
var edgeTemplate = template.Must(template.New("edge.yaml").Parse(`# Written by the grayfed lab.
id: {{.Zone.Name}}-edge
cluster: {{.Zone.Name}}
zone: {{.Zone.Name}}
region: {{.Zone.Region}}
data_dir: {{printf "%q" .DataDir}}
{{- if .InEtcd}}
documents: etcd
{{- else}}
documents: {{printf "%q" .Documents}}
{{- end}}
listen:
  address: {{.Data}}
{{- with .Secured}}
listeners:
  - name: tls
    address: {{.DataTLS}}
    tls:
      certificates:
        - { cert_file: {{printf "%q" .DataCert}}, key_file: {{printf "%q" .Key}} }
{{- end}}
admin:
  address: {{.Admin}}
{{- with .Secured}}
  health_address: {{.Health}}
  tls: { cert_file: {{printf "%q" .EdgeCert}}, key_file: {{printf "%q" .Key}} }
  tokens_file: {{printf "%q" .Tokens}}
{{- end}}
etcd:
  endpoints: [{{range $n, $e := .Etcd}}{{if $n}}, {{end}}"http://{{$e}}"{{end}}]
gossip:
  bind: {{.Gossip}}
  peers: [{{range $n, $p := .Peers}}{{if $n}}, {{end}}"{{$p}}"{{end}}]
{{- with .Secured}}
  key_file: {{printf "%q" .GossipKey}}
reach: {{.Reach}}
peer:
  address: {{.Peer}}
  tls:
    ca_file: {{printf "%q" .CA}}
    cert_file: {{printf "%q" .EdgeCert}}
    key_file: {{printf "%q" .Key}}
consul:
  address: http://{{.Consul}}
{{- end}}
{{- if .Zone.DNS}}
failover:
  role: {{if .Standby}}standby{{else}}primary{{end}}
  hold: 2s
  step_interval: 500ms
dns:
  address: {{.DNS}}
  domain: {{.Domain}}
{{- end}}
secrets:
  key_file: {{printf "%q" .SecretsKey}}
preview:
  enabled: true
log:
  format: text
  access: {{.AccessLog}}
shutdown:
  delay: 0s # there is no load balancer
`))

var documents = template.Must(template.New("documents.yaml").Parse(`# Written by the grayfed lab: one service, its canaries, one route.
apiVersion: grayfed/v1
kind: Service
metadata: { name: user-service }
spec:
  baseline: { version: v1 }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-beta }
spec:
  services:
    user-service: { version: v2-beta }
  fallback: permissive
{{- if .Gradual}}
  users:
    sticky_by: [{ header: x-user }, { client_ip: true }]
  steps: [{ percent: 10, for: 6s }, { percent: 25, for: 6s }, { percent: 50, for: 6s }, { percent: 100 }]
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v3-bad }
spec:
  services:
    user-service: { version: v3-bad }
  users:
    sticky_by: [{ header: x-user }, { client_ip: true }]
  steps: [{ percent: 5, for: 30s }, { percent: 50, for: 30s }, { percent: 100 }]
{{- end}}
{{- if .Strict}}
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-strict }
spec:
  services:
    user-service: { version: v2-beta }
  fallback: strict
{{- end}}
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: api-v1-users }
spec:
  path: "/api/v1/users/**"
  methods: ["GET", "POST"]
  upstream: user-service
  tags: any
  explain: true
  preview: true
`))

// standby reports whether a zone is a standby: it is not in the first zone's region.
func (l *Lab) standby(z Zone) bool { return z.Region != l.opts.Zones[0].Region }

// Documents returns the path of a zone's documents. On loopback all zones share one
// file. With [Options.DocumentsInEtcd], edges do not read it.
func (l *Lab) Documents(zone string) string {
	if !l.opts.Namespaces {
		return filepath.Join(l.dir, "documents.yaml")
	}
	return filepath.Join(l.dir, zone, "documents.yaml")
}

func (l *Lab) edgeFile(z Zone) string { return filepath.Join(l.dir, z.Name, "edge.yaml") }

// writeConfig writes each zone's edge.yaml and documents.
func (l *Lab) writeConfig() error {
	if l.opts.Namespaces {
		if err := l.writeSecrets(); err != nil {
			return err
		}
	}
	secretsKey, err := l.secretsKey()
	if err != nil {
		return fmt.Errorf("key of the secrets in etcd: %w", err)
	}
	for n, z := range l.opts.Zones {
		dataDir := filepath.Join(l.dir, z.Name, "data")
		if err := os.MkdirAll(dataDir, 0o755); err != nil {
			return fmt.Errorf("data folder of %s: %w", z.Name, err)
		}
		var peers []string
		for _, other := range slices.Concat(l.opts.Zones[:n], l.opts.Zones[n+1:]) {
			peers = append(peers, l.at(other.Name, other.Gossip))
		}
		values := map[string]any{
			"Zone": z, "DataDir": dataDir, "Documents": l.Documents(z.Name), "AccessLog": l.opts.AccessLog,
			"Data": l.at(z.Name, z.Data), "Admin": l.at(z.Name, z.Admin), "Gossip": l.at(z.Name, z.Gossip),
			"Etcd": l.etcdClients(n), "Peers": peers, "Strict": !l.opts.OneRelease,
			"DNS": l.at(z.Name, z.DNS), "Domain": Domain, "Standby": l.standby(z), "SecretsKey": secretsKey,
			"Gradual": l.opts.Gradual, "InEtcd": l.opts.DocumentsInEtcd,
		}
		if l.opts.Namespaces {
			values["Secured"] = map[string]string{
				"DataTLS": l.at(z.Name, dataTLSPort), "Health": loopback(healthPort), "Peer": l.at(z.Name, peerPort),
				"Consul": loopback(consulPort), "Reach": l.opts.Reach,
				"DataCert": l.secretFile(z.Name + "-data.crt"), "EdgeCert": l.secretFile(z.Name + "-edge.crt"), "Key": l.secretFile("leaf.key"),
				"Tokens": l.secretFile("tokens"), "GossipKey": l.secretFile("gossip.key"), "CA": l.secretFile("ca.crt"),
			}
		}
		for file, t := range map[string]*template.Template{l.Documents(z.Name): documents, l.edgeFile(z): edgeTemplate} {
			var text bytes.Buffer
			if err := errors.Join(t.Execute(&text, values), os.WriteFile(file, text.Bytes(), 0o644)); err != nil {
				return fmt.Errorf("write the configuration of %s: %w", z.Name, err)
			}
		}
	}
	return nil
}

// etcdClients returns the addresses of all etcd members, starting with zone number
// first.
func (l *Lab) etcdClients(first int) []string {
	if !l.opts.Namespaces {
		return []string{loopback(l.opts.Etcd)}
	}
	var addresses []string
	for n := range l.opts.Zones {
		z := l.opts.Zones[(first+n)%len(l.opts.Zones)]
		addresses = append(addresses, l.at(z.Name, etcdPort))
	}
	return addresses
}

func (l *Lab) secretFile(name string) string { return filepath.Join(l.dir, "secrets", name) }

// newKey returns 32 random bytes in base64.
func newKey() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return base64.StdEncoding.EncodeToString(key)
}

// writeSecrets creates the lab's certificates, token and gossip key.
func (l *Lab) writeSecrets() (err error) {
	if err := os.MkdirAll(l.secretFile(""), 0o700); err != nil {
		return fmt.Errorf("folder of secrets: %w", err)
	}
	if l.authority, err = newAuthority(l.secretFile("")); err != nil {
		return fmt.Errorf("create the lab's CA: %w", err)
	}
	l.token = rand.Text()
	for name, text := range map[string]string{
		"gossip.key": newKey(),
		"tokens":     "write " + l.token,
		"token":      l.token,
	} {
		err = errors.Join(err, writeAtomically(l.secretFile(name), []byte(text+"\n")))
	}
	from, until := time.Now().Add(-time.Hour), time.Now().Add(23*time.Hour)
	for _, z := range l.opts.Zones {
		err = errors.Join(err, l.authority.issue(z.Name+"-edge", from, until, l.host(z.Name)), l.IssueCertificate(z.Name, from, until))
	}
	return err
}

// IssueCertificate replaces the certificate of a zone's TLS data listener. The edge
// loads it within about a second. It needs namespaces.
func (l *Lab) IssueCertificate(zone string, notBefore, notAfter time.Time) error {
	if !l.opts.Namespaces {
		return fmt.Errorf("issue a certificate for %s: %w", zone, ErrNoNetwork)
	}
	if _, known := l.zone(zone); !known {
		return fmt.Errorf("issue a certificate: no zone %q", zone)
	}
	return l.authority.issue(zone+"-data", notBefore, notAfter, l.host(zone), "gateway."+Domain)
}

package edge

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

func TestSecretReachesTheUpstreamAndNothingElse(t *testing.T) {
	const hidden = "hidden-plaintext" // each value begins with it
	f := startFleet(t, 2, func(_ *fleet, p *config.Bootstrap) { p.Log.Level, p.Log.Access = "debug", true })
	at, other := f.edges[0], f.edges[1]
	cursor := other.eventCursor()
	at.setSecret("shop", "token", hidden+"-1")
	at.apply("shop", f.route("a", "Bearer ${secret:token}"))
	f.expect("a", "Bearer "+hidden+"-1")
	other.setSecret("shop", "token", hidden+"-2")
	f.expect("a", "Bearer "+hidden+"-2")
	other.awaitEvent(cursor, "the secret", func(e api.Event) bool { return e.Type == api.EventSecretChanged && e.Detail == "token" })

	at.refuses("blog", api.ActionApply, proposal(f.route("b", "${secret:token}")), api.ProblemDocuments, "which is not set")
	expectProblem(t, at.api.DeleteSecret(t.Context(), "shop", "token"), api.ProblemSecret, "Route/a")
	unusable := at.trySecret("shop", "token", hidden+"\r\nX-Injected: 1")
	expectProblem(t, unusable, api.ProblemDocuments, "printable ASCII")
	f.expect("a", "Bearer "+hidden+"-2")

	shown := func(value any, err error) string { must(t, err); return toJSON(value) }
	stored, err := f.client.Get(t.Context(), "", clientv3.WithPrefix())
	must(t, err)
	places := map[string]string{
		"the refusal":   toJSON(unusable),
		"the diff":      shown(propose(t, at.api, "shop", api.ActionDiff, proposal(f.route("a", "Basic ${secret:token}")))),
		"the history":   shown(at.api.History(t.Context(), "shop", 10)),
		"the documents": shown(at.api.DocumentTexts(t.Context(), "shop", 1)),
		"the secrets":   shown(at.api.Secrets(t.Context(), "shop")),
		"the routes":    shown(at.api.Routes(t.Context())),
		"the settings":  shown(at.api.Config(t.Context(), "")),
		"explain":       shown(at.api.Explain(t.Context(), api.ExplainRequest{Path: "/a"})),
		"the events":    shown(at.api.LatestEvents(t.Context())),
	}
	for _, kv := range stored.Kvs {
		places[string(kv.Key)] = string(kv.Value)
	}
	for n, r := range f.edges {
		r.stop()
		places["the log of "+r.edge.self.ID] = r.log.String()
		must(t, filepath.WalkDir(f.settings[n].DataDir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				var data []byte
				data, err = os.ReadFile(path)
				places[path] = string(data)
			}
			return err
		}))
	}
	if !strings.Contains(places[filepath.Join(f.settings[0].DataDir, "workspaces.json")], `"token"`) {
		t.Error("the last good file does not have the secret, so the search proves nothing")
	}
	for place, text := range places {
		if strings.Contains(text, hidden) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(hidden[:15]))) {
			t.Errorf("the value is in %s: %s", place, text)
		}
	}
}

// useKeys replaces the edge's key file, and waits until it has read that.
func (r *running) useKeys(fills ...byte) {
	r.t.Helper()
	const reloaded = "keys for secrets reloaded"
	before := strings.Count(r.log.String(), reloaded)
	writeFile(r.t, r.edge.bootstrap.Secrets.KeyFile, keyLines(fills...))
	eventually(r.t, reloaded, func() error {
		if strings.Count(r.log.String(), reloaded) == before {
			return errors.New("not logged")
		}
		return nil
	})
}

func TestKeyRotation(t *testing.T) {
	f := startFleet(t, 2)
	at, late := f.edges[0], f.edges[1]
	at.setSecret("shop", "token", "one")
	at.apply("shop", f.route("a", "${secret:token}"))

	at.useKeys(2, 1)
	expectProblem(t, at.trySecret("shop", "token", "two"), api.ProblemSecret, "reverted: on edge az2-edge, secret token is encrypted with key")
	expectProblem(t, at.trySecret("shop", "new", "two"), api.ProblemSecret, "reverted")
	_, err := at.api.ReencryptSecrets(t.Context(), "shop")
	expectProblem(t, err, api.ProblemSecret, "reverted")
	f.expect("a", "one")

	late.useKeys(1, 2)
	for _, want := range []int{1, 0} {
		if done, err := at.api.ReencryptSecrets(t.Context(), "shop"); err != nil || len(done.Secrets) != want {
			t.Fatalf("reencrypt: %v, %s, want %d secrets", err, toJSON(done), want)
		}
	}
	late.stop()
	writeFile(t, f.settings[1].Secrets.KeyFile, keyLines(2))
	f.restart(1).ready()
	f.await("a", "one")
	f.awaitStatus("shop", api.EdgeCurrent, "")
}

func TestSecretAlteredInEtcdIsNotUsed(t *testing.T) {
	f := startFleet(t, 1)
	at := f.edges[0]
	at.setSecret("shop", "token", "one")
	at.setSecret("shop", "other", "stolen")
	at.apply("shop", f.route("a", "${secret:token}"))
	other, err := f.client.Get(t.Context(), strings.TrimRight(f.settings[0].Etcd.Prefix, "/")+"/v1/secrets/shop/other")
	must(t, err)
	f.put("secrets/shop/token", string(other.Kvs[0].Value))
	at.says(`"level":"WARN"`, "secret token was altered in etcd")
	f.expect("a", "one")
	at.setSecret("shop", "token", "two")
	f.expect("a", "two")
}

func TestInvalidSecretFileIsLogged(t *testing.T) {
	folder := t.TempDir()
	f := startFleet(t, 1, func(_ *fleet, p *config.Bootstrap) { p.Secrets.Folder = folder })
	at := f.edges[0]
	at.writeSecretFile("token", "one")
	at.apply("default", f.route("a", "${secret:token}"))
	must(t, os.Remove(filepath.Join(folder, "token")))
	at.says(`"level":"WARN"`, "secret rejected", "which is not set")
	f.expect("a", "one")
}

func TestRestartWithABrokenFileStopsOnlyItsRoutes(t *testing.T) {
	for _, inEtcd := range []bool{true, false} {
		t.Run(fmt.Sprint("in etcd: ", inEtcd), func(t *testing.T) {
			const keys = `{"name":"a","hash":"sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"}` // of "a"
			var documents string
			f := startFleet(t, 1, func(f *fleet, p *config.Bootstrap) {
				documents = f.route("free", "free") + fmt.Sprintf(`
- {id: listed, path: /listed, upstream: %q, addresses: {deny_file: denied}}
- {id: keyed, path: /keyed, upstream: %[1]q, auth: {any: [keys], optional: true}}
- {apiVersion: grayfed/v1, kind: Authenticator, metadata: {name: keys}, spec: {api_keys: {file: keys}}}
`, f.upstream)
				p.Secrets.Folder = t.TempDir()
				writeFile(t, filepath.Join(p.Secrets.Folder, "denied"), "192.0.2.1")
				writeFile(t, filepath.Join(p.Secrets.Folder, "keys"), keys)
				if p.DocumentsInEtcd = inEtcd; !inEtcd {
					p.Documents = filepath.Join(t.TempDir(), "routes.yaml")
					writeFile(t, p.Documents, documents)
				}
			})
			if inEtcd {
				f.edges[0].apply("default", documents)
			}
			f.edges[0].stop()
			f.edges[0].writeSecretFile("denied", "192.0.2.300")
			f.edges[0].writeSecretFile("keys", "garbage")
			at := f.restart(0)
			f.expect("free", "free")
			at.says(`"level":"WARN"`, "denied")
			for _, path := range []string{"/listed", "/keyed"} {
				if status, body, _ := at.get(path, ""); status != 503 || !strings.Contains(body, "secret-unusable") {
					t.Errorf("%s: %d %s", path, status, body)
				}
			}
			at.writeSecretFile("denied", "192.0.2.3")
			f.await("listed", "")
			at.writeSecretFile("keys", keys)
			f.await("keyed", "")
		})
	}
}

func TestSecretFilesOfDocumentsFromFiles(t *testing.T) {
	f := startFleet(t, 1, fromFolder("${secret:token}"))
	at := f.edges[0]
	f.expect("b", "one")
	at.writeSecretFile("token", "two")
	f.await("b", "two")
	must(t, os.Remove(filepath.Join(f.settings[0].Secrets.Folder, "token")))
	at.says(`"level":"WARN"`, "which is not set")
	f.expect("b", "two")

	writeFile(t, f.settings[0].Documents, f.route("b", "${secret:missing}"))
	at.says(`"level":"WARN"`, "missing")
	at.writeSecretFile("token", "three") // the active documents get it, although newer ones are rejected
	f.await("b", "three")
	at.writeSecretFile("missing", "four")
	f.await("b", "four")
}

// certificateFor returns a certificate and its key in PEM.
func certificateFor(t *testing.T, host string, serial int64, validFor time.Duration) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: []string{host}, NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(validFor)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	must(t, err)
	keyDER, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})) + string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}))
}

func TestCertificateDocuments(t *testing.T) {
	const fromFile = 1 // the serial number
	ca := newAuthority(t, "file.example.test")
	f := startFleet(t, 2, func(_ *fleet, p *config.Bootstrap) {
		files := []config.CertificateFiles{{CertFile: ca.certFile, KeyFile: ca.keyFile}}
		p.Listeners = []config.Listener{
			{Name: "documents", Address: "127.0.0.1:0", MaxConnections: 10, TLS: &config.ListenTLS{Certificates: files, FromDocuments: true}},
			{Name: "files", Address: "127.0.0.1:0", MaxConnections: 10, TLS: &config.ListenTLS{Certificates: files}},
		}
	})
	at := f.edges[0]
	expectServed := func(listener int, host string, serial int64) {
		t.Helper()
		for _, r := range f.edges {
			dialer := tls.Dialer{Config: &tls.Config{ServerName: host, InsecureSkipVerify: true}} // the serial number identifies it
			conn, err := dialer.DialContext(t.Context(), "tcp", r.edge.data.listeners[listener].Address().String())
			must(t, err)
			if got := conn.(*tls.Conn).ConnectionState().PeerCertificates[0].SerialNumber.Int64(); got != serial {
				t.Errorf("%s serves certificate %d for %s, want %d", r.edge.self.ID, got, host, serial)
			}
			_ = conn.Close()
		}
	}
	document := func(name, host string) api.Proposal {
		return proposal(fmt.Sprintf("apiVersion: grayfed/v1\nkind: Certificate\nmetadata: { name: %s }\nspec: { hosts: [%q], secret: tls }\n", name, host))
	}
	wildcard := document("wildcard", "*.example.test")
	expired, mismatched := certificateFor(t, "*.example.test", 8, -time.Hour), certificateFor(t, "other.test", 9, time.Hour)

	at.setSecret("shop", "tls", expired)
	at.refuses("shop", api.ActionApply, wildcard, api.ProblemSecret, "would be valid only")
	at.setSecret("shop", "tls", mismatched)
	at.refuses("shop", api.ActionApply, wildcard, api.ProblemDocuments, "valid for *.example.test")
	at.setSecret("shop", "tls", certificateFor(t, "*.example.test", 2, time.Hour))
	at.change("shop", api.ActionApply, wildcard)
	expectServed(1, "api.example.test", 2)
	expectServed(1, "file.example.test", fromFile)
	expectServed(1, "unknown.test", fromFile)
	expectServed(2, "api.example.test", fromFile)

	expectProblem(t, at.trySecret("shop", "tls", expired), api.ProblemSecret, "would be valid only")
	expectProblem(t, at.trySecret("shop", "tls", mismatched), api.ProblemDocuments, "valid for *.example.test")
	expectServed(1, "api.example.test", 2)
	at.setSecret("shop", "tls", certificateFor(t, "*.example.test", 3, time.Hour))
	expectServed(1, "api.example.test", 3)

	at.setSecret("blog", "tls", certificateFor(t, "api.example.test", 4, time.Hour))
	at.refuses("blog", api.ActionApply, document("taken", "api.example.test"), api.ProblemDocuments, "overlaps certificate")
	at.change("shop", api.ActionApply, api.Proposal{Files: proposal(f.route("a", "one")).Files, Prune: true})
	expectServed(1, "api.example.test", fromFile)
}

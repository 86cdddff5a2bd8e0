package edge

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// TestMinimumTLSVersion shakes hands in each version of TLS with listeners of each min_version.
// A listener that asks for client certificates has a second TLS configuration, so it is tested too.
func TestMinimumTLSVersion(t *testing.T) {
	ca := newAuthority(t)
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	writeFile(t, p.Documents, "[]")
	listeners := []struct {
		name   string
		tls    config.ListenTLS
		oldest uint16
	}{
		{"default", config.ListenTLS{}, tls.VersionTLS12},
		{"tls12", config.ListenTLS{MinVersion: "1.2"}, tls.VersionTLS12},
		{"tls13", config.ListenTLS{MinVersion: "1.3"}, tls.VersionTLS13},
		{"mutual", config.ListenTLS{MinVersion: "1.3", ClientAuth: "request", ClientCAFile: ca.certFile}, tls.VersionTLS13},
	}
	for _, l := range listeners {
		l.tls.Certificates = []config.CertificateFiles{{CertFile: ca.certFile, KeyFile: ca.keyFile}}
		p.Listeners = append(p.Listeners, config.Listener{Name: l.name, Address: "127.0.0.1:0", MaxConnections: 10, TLS: &l.tls})
	}
	e := start(t, p)
	e.ready()
	for i, l := range listeners {
		for _, version := range []uint16{tls.VersionTLS11, tls.VersionTLS12, tls.VersionTLS13} {
			dialer := tls.Dialer{Config: &tls.Config{RootCAs: ca.pool, MinVersion: version, MaxVersion: version}}
			conn, err := dialer.DialContext(t.Context(), "tcp", e.edge.data.listeners[i+1].Address().String())
			if err == nil {
				_ = conn.Close()
			}
			switch {
			case version >= l.oldest && err != nil:
				t.Errorf("listener %s rejected %s: %v", l.name, tls.VersionName(version), err)
			case version < l.oldest && (err == nil || !strings.Contains(err.Error(), "protocol version not supported")):
				t.Errorf("listener %s, %s: got %v, want the alert protocol_version", l.name, tls.VersionName(version), err)
			}
		}
	}
}

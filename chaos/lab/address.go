package lab

import (
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/grayfed/grayfed/edge/api"
)

// EdgeAddress holds the addresses of a zone's edge.
type EdgeAddress struct {
	Zone    string
	Data    string // base URL of its data listener: "http://10.77.1.2:8081"
	DataTLS string // "https://..."; "" on loopback, which has no such listener
	Admin   string // base URL of its HTTP API
	Peer    string // "ip:port" for the other edges' requests; "" on loopback
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// host returns a node's IP address. Before Run, it assumes that no other lab is running.
func (l *Lab) host(node string) string {
	switch {
	case !l.opts.Namespaces:
		return "127.0.0.1"
	case l.network == nil:
		return hostOf(0, 1+slices.Index(l.Nodes(), node))
	}
	return l.network.address(node)
}

func (l *Lab) at(node string, port int) string {
	return net.JoinHostPort(l.host(node), strconv.Itoa(port))
}

func (l *Lab) zone(name string) (Zone, bool) {
	for _, z := range l.opts.Zones {
		if z.Name == name {
			return z, true
		}
	}
	return Zone{}, false
}

// Edge returns the addresses of a zone's edge, or the zero value for an unknown zone.
func (l *Lab) Edge(zone string) EdgeAddress {
	z, known := l.zone(zone)
	if !known {
		return EdgeAddress{}
	}
	if !l.opts.Namespaces {
		return EdgeAddress{Zone: zone, Data: "http://" + loopback(z.Data), Admin: "http://" + loopback(z.Admin)}
	}
	return EdgeAddress{
		Zone: zone, Data: "http://" + l.at(zone, z.Data), DataTLS: "https://" + l.at(zone, dataTLSPort),
		Admin: "https://" + l.at(zone, z.Admin), Peer: l.at(zone, peerPort),
	}
}

// DNSServers returns the "ip:port" of each edge that serves DNS.
func (l *Lab) DNSServers() []string {
	var servers []string
	for _, z := range l.opts.Zones {
		if z.DNS != 0 {
			servers = append(servers, l.at(z.Name, z.DNS))
		}
	}
	return servers
}

// ClockFile returns the path of the optional file that shifts the clock of a zone's
// edge. It holds a signed duration, such as "+1h".
func (l *Lab) ClockFile(zone string) string { return filepath.Join(l.dir, zone, "clock") }

// Client returns an API client with the write role for a zone's edge. The caller closes
// it.
func (l *Lab) Client(zone string) (*api.Client, error) {
	if _, known := l.zone(zone); !known {
		return nil, fmt.Errorf("no zone %q", zone)
	}
	options := api.ClientOptions{URL: l.Edge(zone).Admin, Token: l.token, Timeout: callTimeout}
	options.CAFile, _ = l.Credentials()
	return api.NewClient(options)
}

// CA returns the lab's certificate authority. It is nil before Run and on loopback.
func (l *Lab) CA() *x509.CertPool {
	if l.authority == nil {
		return nil
	}
	return l.authority.pool
}

// Credentials returns the files that API clients need: the CA certificate and a token
// with the write role. Both are "" before Run and on loopback.
func (l *Lab) Credentials() (caFile, tokenFile string) {
	if l.authority == nil {
		return "", ""
	}
	return l.secretFile("ca.crt"), l.secretFile("token")
}

// Namespace returns the ip-netns(8) name of a node. It is "" before Run, on loopback and
// for an unknown node.
func (l *Lab) Namespace(node string) string {
	if l.network == nil || l.network.number(node) < 1 {
		return ""
	}
	return l.network.namespace(node)
}

package config

import (
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// How endpoints of other zones are reached.
const (
	// ReachDirect: this edge connects to them itself.
	ReachDirect = "direct"
	// ReachGateway: through an edge of their zone, since the network is not
	// flat.
	ReachGateway = "gateway"
)

// Zone is what differs for one other zone.
type Zone struct {
	Name string
	// Reach is direct or gateway.
	Reach string
}

// Peer is the listener that other edges send requests to, and how this edge
// sends to theirs: HTTP/2 over TLS, each side with a certificate.
type Peer struct {
	Address   string // port 0 takes a free one; empty: there is no listener
	Advertise string // empty: Address, which must not be unspecified then
	// TLS: all three files are required. The authorities sign the certificates
	// of edges and of nobody else: whoever has that of an edge may say whom its
	// requests come from. A certificate is used both ways, as a server's and as a client's.
	TLS TLSFiles
}

// ReachOf is how endpoints of a zone are reached.
func (p *Bootstrap) ReachOf(zone string) string {
	if zone == p.Zone {
		return ReachDirect
	}
	if i := slices.IndexFunc(p.Zones, func(z Zone) bool { return z.Name == zone }); i >= 0 {
		return p.Zones[i].Reach
	}
	return p.Reach
}

// decodeReach reads how other zones are reached.
func (p *Bootstrap) decodeReach(o *object) {
	reaches := []string{ReachDirect, ReachGateway}
	o.choice("reach", &p.Reach, reaches, "How endpoints of other zones are reached: directly, or through an edge of their zone.")
	o.optional("zones", "Other zones that are reached in another way than reach says.", func(o *object) {
		for _, name := range o.names("ZONE") {
			zone := Zone{Name: name}
			if !federation.ValidName(name) {
				o.d.problem(o.keys[name], o.path(name), "zone "+federation.Quote(name), nameRule)
			}
			o.require(name, "what differs there: reach")
			o.optional(name, "What differs for this zone.", func(o *object) {
				o.require("reach", ReachDirect+" or "+ReachGateway)
				o.choice("reach", &zone.Reach, reaches, "How endpoints of this zone are reached.")
				o.end()
			})
			p.Zones = append(p.Zones, zone)
		}
		o.end()
	})
	o.below("peer", "The listener for requests from other edges; required where a zone is reached by gateway.", func(o *object) {
		o.text("address", &p.Peer.Address, "Where other edges send requests to: ip:port or :port.")
		o.absent("advertise", "peer.address")
		o.text("advertise", &p.Peer.Advertise, "The host:port at which other edges reach it; the certificate must be for this host.")
		o.below("tls", "Certificates of edges, which both sides show; all three files are required.", func(o *object) {
			t := &p.Peer.TLS
			o.file("ca_file", &t.CAFile, "PEM file with the authority that signs the certificates of edges, and nothing else.")
			o.file("cert_file", &t.CertFile, "PEM file with the certificate of this edge, for servers and for clients.")
			o.file("key_file", &t.KeyFile, keyMeaning)
			o.end()
		})
		o.end()
	})
}

func (p *Bootstrap) validateReach(e *fieldErrors) {
	gateway := ""
	if p.Reach == ReachGateway {
		gateway = "reach: " + ReachGateway
	}
	for _, z := range p.Zones {
		field := "zones." + z.Name
		if z.Name == p.Zone {
			e.add(field, "this edge's own zone", "other zones")
		}
		if z.Reach == ReachGateway {
			gateway = field + ".reach: " + ReachGateway
		}
	}
	t := &p.Peer.TLS
	files := []struct{ name, value string }{{"ca_file", t.CAFile}, {"cert_file", t.CertFile}, {"key_file", t.KeyFile}}
	switch {
	case p.Peer == (Peer{}) && gateway != "":
		e.add("peer", "nothing, with "+gateway, "address and tls of the listener for other edges")
		return
	case p.Peer == (Peer{}):
		return
	}
	if p.Peer.Address == "" {
		e.add("peer.address", "nothing", listenRule)
	}
	for _, file := range files {
		if file.value == "" {
			e.add("peer.tls."+file.name, "nothing", "a PEM file: both sides show certificates")
		}
	}
	if p.Peer.Advertise != "" && !hostPort(p.Peer.Advertise) {
		e.add("peer.advertise", federation.Quote(p.Peer.Advertise), "host:port")
	}
	if parsed, ok := parseListenAddress(p.Peer.Address); ok && parsed.Addr().IsUnspecified() && p.Peer.Advertise == "" {
		e.add("peer.advertise", "nothing", "a host:port that other edges reach (peer.address is "+p.Peer.Address+")")
	}
}

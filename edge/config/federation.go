package config

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Etcd configures the registry's store.
type Etcd struct {
	Endpoints           []string
	Prefix              string
	TLS                 TLSFiles
	Username            string
	PasswordFile        string
	DialTimeout         time.Duration
	CompactionRetention time.Duration // 0 turns compaction by edges off
}

func (c *Etcd) decode(o *object) {
	o.texts("endpoints", &c.Endpoints, maxList).or([]string{"http://127.0.0.1:2379"}).notEmpty("no endpoint", "at least one").
		check(validHTTPOrigin, "http://host:port or https://host:port").doc("URLs of etcd's members: http://host:port or https://host:port.")
	validPrefix := func(p string) bool { return strings.HasPrefix(p, "/") && len(p) <= 256 && !strings.Contains(p, "//") }
	o.text("prefix", &c.Prefix).or("/grayfed/").check(validPrefix, "a key prefix beginning with /, at most 256 bytes").
		doc("Prefix of all keys; federations that share an etcd need different ones.")
	o.section("tls", "How the edge and etcd verify each other; only with https.", c.TLS.decode)
	o.text("username", &c.Username).doc("User to log in as; requires password_file.")
	o.file("password_file", &c.PasswordFile).doc("File whose first line is the user's password.")
	o.duration("dial_timeout", &c.DialTimeout, 100*ms, time.Minute).or(2 * time.Second).doc("Timeout of one connection attempt.")
	retention := form{is: aDuration, least: float64(time.Minute), most: float64(day), off: true}
	read(o, "compaction_retention", &c.CompactionRetention, retention, parseDuration).or(5 * time.Minute).
		doc("How much of etcd's history is kept when edges compact it; with off, edges neither compact etcd nor repair it when its database is full.")
}

func (c *Etcd) validate(e *federation.FieldErrors) {
	for i, endpoint := range c.Endpoints {
		if c.TLS != (TLSFiles{}) && !isHTTPS(endpoint) {
			e.Add(itemField("etcd.endpoints", i), federation.Quote(endpoint), "https, since etcd.tls is set")
		}
	}
	c.TLS.validate(e, "etcd.tls")
	if (c.Username == "") != (c.PasswordFile == "") {
		e.Add("etcd", "one of username and password_file", "both or neither")
	}
}

// Gossip configures how edges exchange health. An address other than loopback requires
// KeyFile. With the defaults, all edges notice a killed edge in about a second.
type Gossip struct {
	Bind                   string
	Advertise              string
	KeyFile                string
	Peers                  []string
	ProbeInterval          time.Duration
	ProbeTimeout           time.Duration
	SuspicionMultiplier    int
	SuspicionMaxMultiplier int
	GossipInterval         time.Duration
}

func (g *Gossip) decode(o *object) {
	o.text("bind", &g.Bind).or("127.0.0.1:7946").doc("Address to listen on for gossip, over UDP and TCP: ip:port.")
	o.text("advertise", &g.Advertise).otherwise("gossip.bind").doc("The ip:port at which other edges reach this one; required if bind covers all interfaces.")
	o.file("key_file", &g.KeyFile).doc("File with an encryption key of 16, 24 or 32 bytes in base64; with several lines, the first encrypts and all decrypt.")
	o.texts("peers", &g.Peers, maxList).check(validHostPort, "host:port").doc("Edges to join first, as host:port; others are discovered through etcd and gossip.")
	o.duration("probe_interval", &g.ProbeInterval, 50*ms, 10*time.Second).or(200 * ms).doc("Time between two probes of other edges.")
	o.duration("probe_timeout", &g.ProbeTimeout, 10*ms, 10*time.Second).or(100 * ms).
		doc("Timeout of a probe, less than probe_interval; both grow automatically when edges are far apart.")
	o.integer("suspicion_multiplier", &g.SuspicionMultiplier, 1, 10).or(3).
		doc("How long a silent edge is suspected before it counts as dead, in probe intervals; larger federations wait longer (SuspicionMult of memberlist).")
	o.integer("suspicion_max_multiplier", &g.SuspicionMaxMultiplier, 1, 10).or(2).
		doc("How many times longer the wait is while no other edge confirms the suspicion (SuspicionMaxTimeoutMult of memberlist).")
	o.duration("interval", &g.GossipInterval, 10*ms, time.Second).or(50 * ms).doc("Time between two rounds of gossip.")
}

func (g *Gossip) validate(e *federation.FieldErrors) {
	bind, ok := parseListenAddress(g.Bind)
	if !ok {
		e.Add("gossip.bind", federation.Quote(g.Bind), listenRule)
	} else if !bind.Addr().IsLoopback() && g.KeyFile == "" {
		e.Add("gossip.bind", federation.Quote(g.Bind)+" without gossip.key_file", "a loopback address, or gossip.key_file")
	}
	if advertise, ok := parseListenAddress(cmp.Or(g.Advertise, g.Bind)); !ok && g.Advertise != "" || ok && advertise.Addr().IsUnspecified() {
		e.Add("gossip.advertise", federation.Quote(g.Advertise), "an ip:port that other edges reach (gossip.bind is "+g.Bind+")")
	}
	if g.ProbeTimeout >= g.ProbeInterval {
		e.Add("gossip.probe_timeout", formatDuration(g.ProbeTimeout), "less than gossip.probe_interval, "+formatDuration(g.ProbeInterval))
	}
}

// The ways to reach the endpoints of another zone.
const (
	ReachDirect  = "direct"  // this edge connects to them
	ReachGateway = "gateway" // through an edge of their zone, for networks that are not flat
)

// ReachOf returns how the endpoints of a zone are reached.
func (b *Bootstrap) ReachOf(zone string) string {
	if zone == b.Zone {
		return ReachDirect
	}
	return cmp.Or(b.ZoneReach[zone], b.Reach)
}

func (b *Bootstrap) decodeReach(o *object) {
	o.choice("reach", &b.Reach, ReachDirect, ReachGateway).or(ReachDirect).doc("How endpoints of other zones are reached: directly, or through an edge of their zone.")
	o.optional("zones", "Overrides reach for individual zones.", func(o *object) {
		b.ZoneReach = make(map[string]string)
		for _, name := range o.validNames("zone") {
			var reach string
			o.optional(name, "The settings for this zone.", func(o *object) {
				o.choice("reach", &reach, ReachDirect, ReachGateway).required("direct or gateway").doc("How endpoints of this zone are reached.")
			}).required("a mapping with reach")
			b.ZoneReach[name] = reach
		}
	})
	o.section("peer", "The listener for requests from other edges; required if any zone is reached by gateway.", b.Peer.decode)
}

func (b *Bootstrap) validateZones(e *federation.FieldErrors) {
	for i, zone := range b.ZoneOrder {
		if slices.Index(b.ZoneOrder, zone) < i {
			e.Add(itemField("zone_order", i), federation.Quote(zone)+" again", "each zone once")
		}
	}
	keys := map[string]string{b.Reach: "reach"} // for each reach, a key that asks for it
	for _, zone := range slices.Sorted(maps.Keys(b.ZoneReach)) {
		keys[b.ZoneReach[zone]] = "zones." + zone + ".reach"
		if zone == b.Zone {
			e.Add("zones."+zone, "this edge's own zone", "other zones")
		}
	}
	if b.Peer != (Peer{}) {
		b.Peer.validate(e)
	} else if key := keys[ReachGateway]; key != "" {
		e.Add("peer", "nothing, with "+key+": gateway", "address and tls of the listener for other edges")
	}
}

// Peer configures requests between edges, which use HTTP/2 over mutual TLS.
type Peer struct {
	Address   string // port 0 picks a free port; empty for no listener
	Advertise string // defaults to Address, which must then name an interface
	// TLS needs all three files. The CA must sign only edges, because an edge is trusted to
	// name the client of a request. The certificate serves as server and client certificate.
	TLS TLSFiles
}

func (p *Peer) decode(o *object) {
	o.text("address", &p.Address).doc("Address to listen on: ip:port or :port.")
	o.text("advertise", &p.Advertise).check(validHostPort, "host:port").otherwise("peer.address").
		doc("The host:port at which other edges reach it; the certificate must be valid for this host.")
	o.section("tls", "Mutual TLS between edges; all three files are required.", func(o *object) {
		o.file("ca_file", &p.TLS.CAFile).doc("PEM file with the CA that signs the certificates of edges, and nothing else.")
		o.file("cert_file", &p.TLS.CertFile).doc("PEM file with this edge's certificate, for use as server and as client.")
		o.file("key_file", &p.TLS.KeyFile).doc(keyMeaning)
	})
}

func (p *Peer) validate(e *federation.FieldErrors) {
	for _, file := range []struct{ key, path string }{{"ca_file", p.TLS.CAFile}, {"cert_file", p.TLS.CertFile}, {"key_file", p.TLS.KeyFile}} {
		if file.path == "" {
			e.Add("peer.tls."+file.key, "nothing", "a PEM file, since edges use mutual TLS")
		}
	}
	if parsed, ok := parseListenAddress(p.Address); ok && parsed.Addr().IsUnspecified() && p.Advertise == "" {
		e.Add("peer.advertise", "nothing", "a host:port that other edges reach (peer.address is "+p.Address+")")
	}
}

package config

import (
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Failover is this edge's entry in DNS, and when clients are sent to it.
type Failover struct {
	Role   string
	Weight int // relative to the other edges'
	// Misses checks in a row, Heartbeat apart, make a change certain.
	CheckInterval     time.Duration
	ConsecutiveChecks int
	Hold              time.Duration // Heartbeat at least
	// Steps are the rising percentages of its weight that a returning edge gets, each
	// for StepEvery.
	Steps        []int
	StepInterval time.Duration // Heartbeat at least
	Addresses    []netip.Addr  // nil: that of the data listener
	Port         int           // 0: that of the data listener
}

// Consul is where this edge publishes its entry, and learns of the others'.
type Consul struct {
	Address   string
	TokenFile string
	TLS       TLSFiles
	Service   string
	CheckURL  string // empty: /v1/failover/check of the health listener, else of the admin listener
}

// DNS is a name server for the edges of the federation.
type DNS struct {
	Address     string // port 0 takes a free one
	Domain      string // the edges are gateway.<domain>
	TTL         time.Duration
	Nameservers []string // nil: ns.<domain>
}

const (
	roleRule   = "primary or standby"
	standby    = "standby"
	maxTargets = 8 // addresses of one entry
	domainRule = "a domain like example.com"
	maxWeight  = 1000
	minWeight  = 10 // with less, steps in whole numbers are too coarse
)

// DefaultFailover is a primary with every default.
func DefaultFailover() *Failover {
	return &Failover{
		Role: "primary", Weight: 50, CheckInterval: 500 * millisecond, ConsecutiveChecks: 3,
		Hold: 10 * time.Second, Steps: []int{10, 25, 50, 100}, StepInterval: 5 * time.Second,
	}
}

// failover reads the three sections. An empty failover section is a primary
// with every default.
func (p *Bootstrap) failover(o *object) {
	o.optional("failover", "This edge's entry in DNS, and when clients are sent to it.", func(o *object) {
		p.Failover = DefaultFailover()
		p.Failover.decode(o)
	})
	o.optional("consul", "Where the edge publishes its DNS entry and learns about the others'; needs failover.", func(o *object) {
		p.Consul = &Consul{Address: "http://127.0.0.1:8500", Service: "grayfed-gateway"}
		p.Consul.decode(o)
	})
	o.optional("dns", "A name server that answers gateway.<domain> with the edges that are in service; needs failover.", func(o *object) {
		p.DNS = &DNS{TTL: time.Second}
		p.DNS.decode(o)
	})
}

func (f *Failover) decode(o *object) {
	o.choice("role", &f.Role, []string{"primary", standby}, "A standby gets clients only when no primary of the federation is in service; it needs consul.")
	o.integer("weight", &f.Weight, minWeight, maxWeight, "The edge's share of the clients, relative to the weights of the other edges.")
	o.removed("primaries", "a list of zones, which is no longer needed",
		"no primaries: delete them, a standby now stands in for all primaries of the federation")
	o.duration("check_interval", &f.CheckInterval, 100*millisecond, 10*time.Second, "Time between two checks of the other edges.")
	o.integer("consecutive_checks", &f.ConsecutiveChecks, 1, 20, "Consecutive checks that must agree before anything changes.")
	o.duration("hold", &f.Hold, 100*millisecond, time.Hour,
		"Shortest time that an edge stays out of service after a failure, that a standby stays in service, and that a zone has no usable instance before its edge goes out of service.")
	o.integers("steps", &f.Steps, 1, 100, "Percentages of its weight that a returning edge gets one after the other.")
	o.duration("step_interval", &f.StepInterval, 100*millisecond, time.Hour, "How long each of the steps lasts.")
	o.absent("addresses", "the address of listen")
	o.addresses("addresses", &f.Addresses, maxTargets, "IP addresses at which clients reach this edge; required when clients cannot reach the address of listen.")
	o.absent("port", "the port of listen")
	o.integer("port", &f.Port, 1, maxPort, "Port at which clients reach this edge.")
	o.end()
}

func (c *Consul) decode(o *object) {
	o.text("address", &c.Address, "The agent on this machine: http://host:port, https://host:port or unix:///path.")
	o.file("token_file", &c.TokenFile, "File whose first line is the ACL token; read again when it changes.")
	o.below("tls", "How the edge and the agent verify each other; only with https.", c.TLS.decode)
	o.text("service", &c.Service, "Name of the service in Consul; the same for all edges of a federation.")
	o.absent("check_url", "/v1/failover/check of admin.health_address, or else of admin.address")
	o.text("check_url", &c.CheckURL, "URL that the agent requests every second to learn whether this edge lives.")
	o.end()
}

func (d *DNS) decode(o *object) {
	o.require("address", "ip:port")
	o.text("address", &d.Address, "Where the name server listens, over UDP and TCP: ip:port.")
	o.require("domain", domainRule)
	o.text("domain", &d.Domain, "The domain that it is authoritative for.")
	o.duration("ttl", &d.TTL, 0, time.Hour, "How long resolvers may keep an answer, in whole seconds.")
	o.absent("nameservers", "ns.<domain>")
	o.texts("nameservers", &d.Nameservers, 13, "Names of the name servers in NS records.") // as many as the root has
	o.end()
}

// validateFailover judges the three sections together; addresses of listeners
// are judged with the others.
func (p *Bootstrap) validateFailover(e *fieldErrors) {
	const needed = "failover with it, which is this edge's entry"
	if p.Failover != nil {
		p.Failover.validate(e, p)
	}
	if p.Consul != nil {
		p.Consul.validate(e)
		if p.Failover == nil {
			e.add("consul", "consul without failover", needed)
		}
	}
	if p.DNS != nil {
		p.DNS.validate(e)
		if p.Failover == nil {
			e.add("dns", "dns without failover", needed)
		}
	}
}

func (f *Failover) validate(e *fieldErrors, p *Bootstrap) {
	local := addressOnLoopback(p.Gossip.Bind) // all edges are on this machine, to try them
	if f.Role == standby && p.Consul == nil && !local {
		e.add("failover.role", "standby without a consul section", "standby only with consul, since a standby goes into service when Consul agrees that all primaries are dead")
	}
	if f.Hold < f.CheckInterval {
		e.add("failover.hold", spell(f.Hold), "at least failover.check_interval, "+spell(f.CheckInterval))
	}
	if f.StepInterval < f.CheckInterval {
		e.add("failover.step_interval", spell(f.StepInterval), "at least failover.check_interval, "+spell(f.CheckInterval))
	}
	if len(f.Steps) == 0 {
		e.add("failover.steps", "no step", "at least one")
	}
	for i := 1; i < len(f.Steps); i++ {
		if f.Steps[i] <= f.Steps[i-1] {
			e.add(itemField("failover.steps", i), strconv.Itoa(f.Steps[i])+" after "+strconv.Itoa(f.Steps[i-1]), "rising percentages")
		}
	}
	unreachable := func(a netip.Addr) bool {
		return a.IsUnspecified() || a.IsMulticast() || a.IsLinkLocalUnicast() ||
			a.IsLoopback() && !local
	}
	for i, address := range f.Addresses {
		field := itemField("failover.addresses", i)
		switch {
		case unreachable(address):
			e.add(field, address.String(), "an address that clients can reach")
		case slices.Index(f.Addresses, address) < i:
			e.add(field, address.String()+" again", "each address once")
		}
	}
	listen, ok := parseListenAddress(p.Listen.Address)
	if len(f.Addresses) == 0 && ok && unreachable(listen.Addr()) {
		e.add("failover.addresses", "nothing", "where clients reach this edge, since listen.address is "+p.Listen.Address)
	}
}

func (c *Consul) validate(e *fieldErrors) {
	u, err := url.Parse(c.Address)
	switch {
	case err == nil && u.Scheme == "unix" && u.Host == "" && filepath.IsAbs(u.Path):
	case err != nil || !plainURL(u) || u.Path != "" && u.Path != "/" || u.RawQuery != "":
		e.add("consul.address", federation.Quote(c.Address), "http://host:port, https://host:port or unix:///path")
	}
	if c.TLS != (TLSFiles{}) && (err != nil || u.Scheme != "https") {
		e.add("consul.tls", "tls with an address that is not https", "https in consul.address")
	}
	c.TLS.validate(e, "consul.tls")
	if !validLabel(c.Service) {
		e.add("consul.service", federation.Quote(c.Service), "letters, digits and hyphens, at most 63")
	}
	if c.CheckURL != "" {
		if u, err := url.Parse(c.CheckURL); err != nil || !plainURL(u) {
			e.add("consul.check_url", federation.Quote(c.CheckURL), "an http or https URL with a port")
		}
	}
}

// plainURL is http or https with host and port, and without user and fragment.
func plainURL(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && hostPort(u.Host) && u.User == nil && u.Fragment == ""
}

func (d *DNS) validate(e *fieldErrors) {
	if _, err := netip.ParseAddrPort(d.Address); err != nil {
		e.add("dns.address", federation.Quote(d.Address), "ip:port")
	}
	// Names before the domain have to fit in.
	if !validDomain(d.Domain) || len(d.Domain) > 159 {
		e.add("dns.domain", federation.Quote(d.Domain), domainRule)
	}
	if strings.HasPrefix(rootless(d.Domain), "gateway.") {
		e.add("dns.domain", federation.Quote(d.Domain), "the domain above it, as the edges answer gateway.<domain>")
	}
	if d.TTL%time.Second != 0 {
		e.add("dns.ttl", spell(d.TTL), "whole seconds")
	}
	gateway := "gateway." + rootless(d.Domain)
	for i, name := range d.Nameservers {
		switch field, plain := itemField("dns.nameservers", i), rootless(name); {
		case !validDomain(name):
			e.add(field, federation.Quote(name), "a host name like ns1.example.com")
		case plain == gateway || strings.HasSuffix(plain, "."+gateway):
			e.add(field, federation.Quote(name), "a name that is not at or below "+gateway)
		}
	}
}

// validDomain takes host names of at least two labels, with or without the
// root's dot (RFC 1123, 2.1).
func validDomain(name string) bool {
	name = rootless(name)
	labels := strings.Split(name, ".")
	return len(name) <= 253 && len(labels) > 1 && !slices.ContainsFunc(labels, func(l string) bool { return !validLabel(l) })
}

func rootless(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

func validLabel(text string) bool {
	return len(text) > 0 && len(text) <= 63 && text[0] != '-' && text[len(text)-1] != '-' &&
		strings.Trim(strings.ToLower(text), "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

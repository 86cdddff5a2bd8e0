package config

import (
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func (b *Bootstrap) decodeFailover(o *object) {
	o.optional("failover", "This edge's entry in DNS, and when clients are sent to it.", intoNew(&b.Failover, (*Failover).decode))
	o.optional("consul", "Where the edge publishes its DNS entry and reads those of other edges; requires failover.", intoNew(&b.Consul, (*Consul).decode))
	o.optional("dns", "A name server that answers gateway.<domain> with the edges that are in service; requires failover.", intoNew(&b.DNS, (*DNS).decode))
}

func (b *Bootstrap) validateFailover(e *federation.FieldErrors) {
	const needed = "only together with a failover section"
	if b.Failover != nil {
		b.Failover.validate(e, b)
	}
	if b.Consul != nil {
		b.Consul.validate(e)
	}
	if b.Consul != nil && b.Failover == nil {
		e.Add("consul", "consul without failover", needed)
	}
	if b.DNS != nil && b.Failover == nil {
		e.Add("dns", "dns without failover", needed)
	}
}

// Failover configures this edge's entry in DNS.
type Failover struct {
	Role              string
	Weight            int // at least 10, or the steps would be too coarse in whole numbers
	CheckInterval     time.Duration
	ConsecutiveChecks int
	Hold              time.Duration // at least CheckInterval
	Steps             []int         // rising percentages
	StepInterval      time.Duration // at least CheckInterval
	Addresses         []netip.Addr  // nil means the data listener's
	Port              int           // 0 means the data listener's
}

// DefaultFailover returns the settings of an empty failover section.
func DefaultFailover() *Failover {
	f := new(Failover)
	mode{}.readEmpty(f.decode)
	return f
}

func (f *Failover) decode(o *object) {
	o.choice("role", &f.Role, "primary", "standby").or("primary").doc("A standby gets clients only when no primary is in service; it requires consul.")
	o.integer("weight", &f.Weight, 10, 1000).or(50).doc("The edge's share of the clients, relative to the weights of the other edges.")
	o.rejectName("primaries", "a list of zones, which is no longer needed",
		"no primaries: delete them, a standby now covers all primaries of the federation")
	o.duration("check_interval", &f.CheckInterval, 100*ms, 10*time.Second).or(500 * ms).doc("Time between two checks of the other edges.")
	o.integer("consecutive_checks", &f.ConsecutiveChecks, 1, 20).or(3).doc("Consecutive checks that must agree before anything changes.")
	o.duration("hold", &f.Hold, 100*ms, time.Hour).or(10 * time.Second).
		doc("Minimum time that a failed edge stays out of service, that a standby stays in service, and that a zone has no usable instance before its edge goes out of service.")
	read(o, "steps", &f.Steps, form{is: anInteger, least: 1, most: 100, list: maxList}, listOf(parseInteger)).or([]int{10, 25, 50, 100}).
		notEmpty("no step", "at least one").doc("Percentages of its weight that a returning edge gets one after the other.")
	o.duration("step_interval", &f.StepInterval, 100*ms, time.Hour).or(5 * time.Second).doc("How long each of the steps lasts.")
	o.addresses("addresses", &f.Addresses, 8).otherwise("the address of listen").
		doc("IP addresses at which clients reach this edge; required if clients cannot reach listen.address.")
	o.integer("port", &f.Port, 1, maxPort).otherwise("the port of listen").doc("Port at which clients reach this edge.")
}

func (f *Failover) validate(e *federation.FieldErrors, b *Bootstrap) {
	local := onLoopback(b.Gossip.Bind) // a trial with all edges on this machine
	if f.Role == "standby" && b.Consul == nil && !local {
		e.Add("failover.role", "standby without a consul section", "standby only with consul, since a standby goes into service when Consul agrees that all primaries are dead")
	}
	if f.Hold < f.CheckInterval {
		e.Add("failover.hold", formatDuration(f.Hold), "at least failover.check_interval, "+formatDuration(f.CheckInterval))
	}
	if f.StepInterval < f.CheckInterval {
		e.Add("failover.step_interval", formatDuration(f.StepInterval), "at least failover.check_interval, "+formatDuration(f.CheckInterval))
	}
	for i := 1; i < len(f.Steps); i++ {
		if f.Steps[i] <= f.Steps[i-1] {
			e.Add(itemField("failover.steps", i), fmt.Sprint(f.Steps[i], " after ", f.Steps[i-1]), "rising percentages")
		}
	}
	unreachable := func(a netip.Addr) bool {
		return a.IsUnspecified() || a.IsMulticast() || a.IsLinkLocalUnicast() || a.IsLoopback() && !local
	}
	for i, address := range f.Addresses {
		if field := itemField("failover.addresses", i); unreachable(address) {
			e.Add(field, address.String(), "an address that clients can reach")
		} else if slices.Index(f.Addresses, address) < i {
			e.Add(field, address.String()+" again", "each address once")
		}
	}
	if listen, ok := parseListenAddress(b.Listen.Address); len(f.Addresses) == 0 && ok && unreachable(listen.Addr()) {
		e.Add("failover.addresses", "nothing", "the addresses at which clients reach this edge, since listen.address is "+b.Listen.Address)
	}
}

// Consul configures where this edge publishes its DNS entry and reads those of other edges.
type Consul struct {
	Address   string
	TokenFile string
	TLS       TLSFiles
	Service   string
	CheckURL  string // empty for the default
}

func (c *Consul) decode(o *object) {
	const addressRule = "http://host:port, https://host:port or unix:///path"
	o.text("address", &c.Address).or("http://127.0.0.1:8500").check(validAgentURL, addressRule).doc("The agent on this machine: " + addressRule + ".")
	o.file("token_file", &c.TokenFile).doc("File whose first line is the ACL token; reloaded when it changes.")
	o.section("tls", "How the edge and the agent verify each other; only with https.", c.TLS.decode)
	o.text("service", &c.Service).or("grayfed-gateway").check(labelPattern.MatchString, "letters, digits and hyphens, at most 63").
		doc("Name of the service in Consul; the same for all edges of a federation.")
	o.text("check_url", &c.CheckURL).check(validHTTPURL, "an http or https URL with a port").
		otherwise("/v1/failover/check of admin.health_address, or else of admin.address").
		doc("URL that the agent requests every second to check this edge.")
}

func validAgentURL(text string) bool {
	u, err := url.Parse(text)
	return validHTTPOrigin(text) || err == nil && u.Scheme == "unix" && u.Host == "" && filepath.IsAbs(u.Path)
}

func (c *Consul) validate(e *federation.FieldErrors) {
	if c.TLS != (TLSFiles{}) && !isHTTPS(c.Address) {
		e.Add("consul.tls", "tls with an address that is not https", "https in consul.address")
	}
	c.TLS.validate(e, "consul.tls")
}

// DNS configures the name server that answers gateway.<domain>.
type DNS struct {
	Address     string // port 0 picks a free port
	Domain      string
	TTL         time.Duration
	Nameservers []string // nil means ns.<domain>
}

func (d *DNS) decode(o *object) {
	const (
		domainRule     = "a domain like example.com"
		maxDomain      = 159 // leaves room for the names below the domain
		maxNameservers = 13  // as many as the root zone has
	)
	validAddress := func(text string) bool { _, err := netip.ParseAddrPort(text); return err == nil }
	o.text("address", &d.Address).required("ip:port").check(validAddress, "ip:port").doc("Address to listen on, over UDP and TCP: ip:port.")
	o.text("domain", &d.Domain).required(domainRule).
		check(func(name string) bool { return validDomain(name) && len(name) <= maxDomain }, domainRule).
		check(func(name string) bool { return !strings.HasPrefix(canonicalName(name), "gateway.") }, "its parent domain, since the edges answer gateway.<domain>").
		doc("Domain that the name server is authoritative for.")
	o.duration("ttl", &d.TTL, 0, time.Hour).or(time.Second).doc("How long resolvers may cache an answer, in whole seconds.")
	if d.TTL%time.Second != 0 {
		o.rejectField("ttl", formatDuration(d.TTL), "whole seconds")
	}
	gateway := "gateway." + canonicalName(d.Domain)
	o.texts("nameservers", &d.Nameservers, maxNameservers).check(validDomain, "a host name like ns1.example.com").
		check(func(name string) bool { return !strings.HasSuffix("."+canonicalName(name), "."+gateway) }, "a name that is not at or below "+gateway).
		otherwise("ns.<domain>").doc("Names of the name servers in NS records.")
}

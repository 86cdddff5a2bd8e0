package config

import (
	"net/netip"
	"time"
)

// Registration says which instances may register.
type Registration struct {
	AllowedCIDRs    []netip.Prefix // an empty list allows nothing
	DeniedAddresses []string       // see [Registration.Denied]
	// MaxInstancesPerService keeps one token from filling etcd. With the default, the largest
	// records of one service take about a tenth of etcd's default quota of 2 GB.
	MaxInstancesPerService int
	OrphanTTL              time.Duration
}

func (r *Registration) decode(o *object) {
	o.networks("allowed_cidrs", &r.AllowedCIDRs).otherwise("private networks; also loopback, while admin.address is on loopback").
		doc("Networks that instances may be in; link-local and metadata addresses are always rejected, and so are the known ports of edges, etcd and Consul.")
	o.texts("denied_addresses", &r.DeniedAddresses, maxList).check(validDenied, "ip:port, :port, an IP address or a network like 10.0.0.0/8").
		doc("More addresses that requests and health checks must not reach, each as ip:port, :port for every address, an IP address or a network; " +
			"needed for etcd's --listen-client-http-urls and for proxies in front of etcd or Consul, which edges cannot discover.")
	o.integer("max_instances_per_service", &r.MaxInstancesPerService, 1, 1_000_000).or(20_000).
		doc("Maximum number of instances of one service, so that one token cannot fill etcd.")
	o.duration("orphan_ttl", &r.OrphanTTL, time.Minute, 30*day).or(day).doc("How long an instance is kept after the edge that it registered with has died.")
}

// Denied returns the valid DeniedAddresses as single ports and as whole networks. A port
// with the unspecified address is denied on all addresses.
func (r *Registration) Denied() (ports []netip.AddrPort, networks []netip.Prefix) {
	for _, text := range r.DeniedAddresses {
		if port, ok := parseListenAddress(text); ok && port.Port() != 0 {
			ports = append(ports, port)
		} else if addr, ok := parseIP(text); ok {
			networks = append(networks, netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()))
		} else if network, err := netip.ParsePrefix(text); err == nil && network == network.Masked() && !network.Addr().Is4In6() {
			networks = append(networks, network)
		}
	}
	return ports, networks
}

func validDenied(text string) bool {
	ports, networks := (&Registration{DeniedAddresses: []string{text}}).Denied()
	return ports != nil || networks != nil
}

// Health configures the health checks of endpoints.
type Health struct {
	Probe            Probe
	OutlierDetection OutlierDetection
	PanicThreshold   int // Envoy: healthy_panic_threshold
}

// Probe configures active health checks.
type Probe struct {
	Interval           time.Duration
	Timeout            time.Duration
	UnhealthyThreshold int
}

// OutlierDetection configures passive health checks.
type OutlierDetection struct {
	ConnectFailures   int // consecutive
	GatewayFailures   int // consecutive
	FailurePercentage int // catches endpoints that fail intermittently
	RequestVolume     int
}

func (h *Health) decode(o *object) {
	o.section("probe", "Active health checks of instances.", func(o *object) {
		o.duration("interval", &h.Probe.Interval, 100*ms, 5*time.Minute).or(time.Second).doc("Time between two checks of an instance.")
		o.duration("timeout", &h.Probe.Timeout, 10*ms, time.Minute).or(2 * time.Second).doc("Timeout of one check.")
		o.integer("unhealthy_threshold", &h.Probe.UnhealthyThreshold, 1, 100).or(3).doc("Consecutive failed checks that mark an instance unhealthy.")
	})
	o.section("outlier_detection", "Ejects an endpoint for a while when requests to it fail.", func(o *object) {
		d := &h.OutlierDetection
		o.integer("consecutive_connect_failures", &d.ConnectFailures, 1, 1000).or(3).doc("Consecutive failed connections that eject an endpoint.")
		o.integer("consecutive_gateway_failures", &d.GatewayFailures, 1, 1000).or(5).
			doc("Consecutive responses 502, 503, 504 or resets that eject an endpoint, if others do better with the same requests.")
		o.integer("failure_percentage_threshold", &d.FailurePercentage, 1, 100).or(15).
			doc("Percentage of failed requests in the last minute that ejects an endpoint, if others do better with the same requests.")
		o.integer("failure_percentage_request_volume", &d.RequestVolume, 1, 1_000_000).or(50).
			doc("Requests needed in the last minute before failure_percentage_threshold applies.")
	})
	o.integer("panic_threshold", &h.PanicThreshold, 0, 100).or(50).
		doc("If less than this percentage of a service's endpoints is healthy, unhealthy ones are used when no other is left; 0 means never.")
}

// Upstream configures connections to endpoints.
type Upstream struct {
	ConnectTimeout time.Duration
	// MaxConnections is per endpoint (Envoy: max_connections). Requests without a connection
	// wait in the [Queue]. HTTP/2 requests with trailers use separate connections, up to a
	// quarter as many in addition.
	MaxConnections int
	IdleTimeout    time.Duration
	TLS            UpstreamTLS
}

// UpstreamTLS says how instances with the protocols https and h2 are verified. URL
// upstreams use only CAFile, in addition to the system's roots.
type UpstreamTLS struct {
	TLSFiles
	ServerName string // defaults to the host of the instance's address
}

func (u *Upstream) decode(o *object) {
	o.duration("connect_timeout", &u.ConnectTimeout, 10*ms, time.Minute).or(250 * ms).
		doc("Timeout for connecting to an endpoint, without the TLS handshake; doubled for other regions, and at least 3s for URLs and for an instance without an alternative.")
	o.integer("max_connections", &u.MaxConnections, 1, 100_000).or(1024).
		doc("Maximum connections to one endpoint; each carries one HTTP/1 request or up to 100 HTTP/2 requests, and excess requests wait.")
	o.duration("idle_timeout", &u.IdleTimeout, 100*ms, time.Hour).or(time.Minute).doc("How long an idle connection is kept open.")
	o.section("tls", "How instances with the protocols https and h2 are verified; URL upstreams use only ca_file.", func(o *object) {
		u.TLS.decode(o)
		o.text("server_name", &u.TLS.ServerName).otherwise("the host of the instance's address").doc("Name that the instances' certificates must be valid for.")
	})
}

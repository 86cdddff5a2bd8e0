package config

import (
	"net/netip"
	"time"
)

// Bootstrap is the settings of one edge process: edge.yaml. REFERENCE.md has the
// meaning, range and default of every key, made from the decode methods of the
// types below.
type Bootstrap struct {
	// File is edge.yaml, and Settings are all keys as they count; both are empty for
	// settings made in code.
	File     string
	Settings Settings

	ID      string
	Cluster string
	Zone    string
	Region  string
	DataDir string

	Listen         Listen
	Listeners      []Listener
	Admin          Admin
	Etcd           Etcd
	Gossip         Gossip
	Documents      string
	TrustedProxies []netip.Prefix
	// Forwarded is off by default, as in Envoy and HAProxy: hardly any upstream
	// reads the field, and it is longer than all the others.
	Forwarded    bool
	Registration Registration
	ZoneOrder    []string
	// Reach is how endpoints of other zones are reached; Zones has the exceptions.
	// By gateway needs Peer.
	Reach    string
	Zones    []Zone
	Peer     Peer
	Log      Log
	Health   Health
	Upstream Upstream
	Shutdown Shutdown
	// Failover is nil for an edge without an entry in DNS; Consul and DNS need
	// it, and are nil where there is none.
	Failover *Failover
	Consul   *Consul
	DNS      *DNS
}

// Listen is the data listener, the one that other edges are told of, and what
// all listeners for clients have in common.
type Listen struct {
	Listener
	Timeouts ListenTimeouts
	Limits   Limits
}

// ListenTimeouts bound what a slow client can hold.
type ListenTimeouts struct {
	ReadHeader time.Duration
	// Body bounds neither the length of a body nor the time for all of it, since
	// each [Limits.MinBodyRate] bytes give a second back. After that the request gets
	// 408. (nginx: 60 s between two reads, without a rate.)
	Body  time.Duration
	Idle  time.Duration
	Write time.Duration
}

// Limits bound a request's head, and how slowly its body may come. The length of bodies
// has no limit.
type Limits struct {
	MaxHeaderBytes int // Envoy: 60 KiB
	MaxHeaders     int // Envoy's default
	// MinBodyRate is in bytes a second, as in Kestrel (Apache: 500). It holds for what
	// clients send when the edge waits for it.
	MinBodyRate int
}

// Admin is the HTTP API. Off loopback it needs TLS and TokensFile, else the
// settings are refused.
type Admin struct {
	Address       string
	TLS           TLSFiles // without CAFile
	TokensFile    string
	HealthAddress string
}

// TLSFiles name PEM files.
type TLSFiles struct {
	CAFile   string // who signs the other side; empty: the system's roots
	CertFile string
	KeyFile  string
}

// Etcd is the registry's store. Username and PasswordFile go together.
type Etcd struct {
	Endpoints    []string
	Prefix       string
	TLS          TLSFiles
	Username     string
	PasswordFile string
	DialTimeout  time.Duration
	// CompactionRetention is how much of etcd's history is kept; 0: edges do not
	// compact etcd.
	CompactionRetention time.Duration
}

// Gossip carries health between edges. Off loopback it needs KeyFile, else
// the settings are refused. The defaults make a killed edge known to all in
// about a second.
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

// Registration decides what may register.
type Registration struct {
	// AllowedCIDRs are by default the private ranges of RFC 1918 and RFC 4193 and,
	// as long as the admin listener is on loopback, loopback.
	AllowedCIDRs []netip.Prefix
	// DeniedAddresses are ports and networks: see [Registration.Denied].
	DeniedAddresses []string
	// MaxInstancesPerService keeps one token from filling etcd: by default, the largest records of
	// one service take about a tenth of etcd's default quota of 2 GB.
	MaxInstancesPerService int
	OrphanTTL              time.Duration
}

// Log is the process log and the access log, both on standard output.
type Log struct {
	Level       string
	Format      string
	Access      bool
	AccessQueue int
}

// Health is how endpoints are judged.
type Health struct {
	Probe            Probe
	OutlierDetection OutlierDetection
	PanicThreshold   int // Envoy: healthy_panic_threshold
}

// Probe is the active check.
type Probe struct {
	Interval           time.Duration
	Timeout            time.Duration
	UnhealthyThreshold int // in a row until unhealthy
}

// OutlierDetection is the passive check. GatewayFailures and WindowPercent eject an endpoint
// only if the other endpoints for the same requests do better.
type OutlierDetection struct {
	ConnectFailures int // in a row
	GatewayFailures int // in a row (502, 503, 504, resets)
	// FailurePercentage catches endpoints that fail now and then: the share of
	// failures in the last minute, judged from WindowMinimum requests on.
	FailurePercentage int
	RequestVolume     int
}

// Upstream is the connections to endpoints.
type Upstream struct {
	ConnectTimeout time.Duration
	// MaxConnections is for one endpoint (Envoy: max_connections). Requests that find
	// no connection wait: see [Queue]. HTTP/2 requests with trailers have connections of
	// their own, up to a quarter as many in addition.
	MaxConnections int
	IdleTimeout    time.Duration
	// TLS is for instances of the protocols https and h2. Upstreams that are URLs
	// use its CAFile alone, in addition to the system's roots.
	TLS UpstreamTLS
}

// Shutdown is what SIGTERM begins.
type Shutdown struct {
	// Delay is how long clients are served while /readyz fails: load balancers stop using
	// the edge in that time. (Caddy: shutdown_delay, default 0.)
	Delay time.Duration
	// DrainTimeout is for requests that are in flight after that.
	DrainTimeout time.Duration
}

// DefaultBootstrap has every default; ID, Zone and Documents are left to set.
func DefaultBootstrap() *Bootstrap {
	listener := defaultListener()
	listener.Name, listener.Address = mainListener, ":8081"
	return &Bootstrap{
		DataDir: "/var/lib/grayfed",
		Reach:   ReachDirect,
		Listen: Listen{
			Listener: listener,
			Timeouts: ListenTimeouts{
				ReadHeader: 10 * time.Second, Body: 30 * time.Second,
				Idle: 75 * time.Second, Write: 30 * time.Second,
			},
			Limits: Limits{MaxHeaderBytes: 64 << 10, MaxHeaders: 100, MinBodyRate: 240},
		},
		Admin: Admin{Address: "127.0.0.1:9081"},
		Etcd: Etcd{
			Endpoints:           []string{"http://127.0.0.1:2379"},
			Prefix:              "/grayfed/",
			DialTimeout:         2 * time.Second,
			CompactionRetention: 5 * time.Minute,
		},
		Gossip: Gossip{
			Bind:                   "127.0.0.1:7946",
			ProbeInterval:          200 * time.Millisecond,
			ProbeTimeout:           100 * time.Millisecond,
			SuspicionMultiplier:    3,
			SuspicionMaxMultiplier: 2,
			GossipInterval:         50 * time.Millisecond,
		},
		Registration: Registration{MaxInstancesPerService: 20_000, OrphanTTL: 24 * time.Hour},
		Log:          Log{Level: "info", Format: "json", Access: true, AccessQueue: 8192},
		Health: Health{
			Probe: Probe{Interval: time.Second, Timeout: 2 * time.Second, UnhealthyThreshold: 3},
			OutlierDetection: OutlierDetection{
				ConnectFailures: 3, GatewayFailures: 5,
				FailurePercentage: 15, RequestVolume: 50,
			},
			PanicThreshold: 50,
		},
		Upstream: Upstream{ConnectTimeout: 250 * time.Millisecond, MaxConnections: 1024, IdleTimeout: time.Minute},
		Shutdown: Shutdown{Delay: 10 * time.Second, DrainTimeout: 30 * time.Second},
	}
}

// privateRanges are RFC 1918 and RFC 4193.
func privateRanges() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("10.0.0.0/8"),
		netip.MustParsePrefix("172.16.0.0/12"),
		netip.MustParsePrefix("192.168.0.0/16"),
		netip.MustParsePrefix("fc00::/7"),
	}
}

// complete fills in the defaults that depend on other settings.
func (p *Bootstrap) complete() {
	if p.Registration.AllowedCIDRs == nil {
		p.Registration.AllowedCIDRs = privateRanges()
		if addressOnLoopback(p.Admin.Address) {
			p.Registration.AllowedCIDRs = append(p.Registration.AllowedCIDRs,
				netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128"))
		}
		p.derive("registration.allowed_cidrs", texts(p.Registration.AllowedCIDRs), "admin.address")
	}
	if p.Gossip.Advertise == "" {
		p.Gossip.Advertise = p.Gossip.Bind
		p.derive("gossip.advertise", p.Gossip.Advertise, "gossip.bind")
	}
}

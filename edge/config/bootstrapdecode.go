package config

import (
	"time"
)

const (
	millisecond = time.Millisecond
	day         = 24 * time.Hour
	maxList     = 1000 // entries of a list of addresses
)

// LoadBootstrap reads edge.yaml, fills in the defaults and validates the whole.
// The error is a [Problems].
func LoadBootstrap(path string) (*Bootstrap, error) {
	data, problem := readFile(path)
	if problem != nil {
		return nil, Problems{*problem}
	}
	return ParseBootstrap(path, data)
}

// ParseBootstrap is [LoadProcess] for text that has been read already; file
// names it in problems, and its folder is what relative paths start from.
func ParseBootstrap(file string, data []byte) (*Bootstrap, error) {
	return parseBootstrap(file, data, nil)
}

// parseBootstrap puts variables and files that are missing here into missing, if it is
// not nil. While values are missing, the settings taken together are a matter of it too:
// they may be valid where nothing is missing.
func parseBootstrap(file string, data []byte, missing *Problems) (*Bootstrap, error) {
	var problems Problems
	roots := parseYAML(file, data, &problems)
	switch {
	case len(problems) > 0:
	case len(roots) == 0:
		problems.add(Problem{File: file, Found: "nothing", Allowed: "process settings: id, zone, documents, ..."})
	case len(roots) > 1:
		problems.add(Problem{File: file, Line: roots[1].Line, Column: roots[1].Column, Found: "another YAML document", Allowed: "one"})
	}
	if len(roots) == 0 {
		return nil, problems.sorted()
	}
	d := newDecoder(file, &problems)
	d.missingFiles = missing
	if missing == nil {
		missing = &problems
	}
	before := len(*missing)
	d.expand(roots[0], "", missing)
	unset := len(*missing) > before
	d.visitor = d.record
	p := DefaultBootstrap()
	if o, ok := d.object(roots[0], ""); ok {
		p.decode(o)
		p.File, p.Settings = file, d.settings
		if unset {
			d.problems = missing
		}
		d.invalid(p.Validate(), "")
		p.complete()
	}
	if err := problems.sorted(); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *Bootstrap) decode(o *object) {
	o.require("id", nameRule)
	o.text("id", &p.ID, "Names this edge in the federation; a second edge with the same id is refused.")
	o.text("cluster", &p.Cluster, "Names the cluster that the edge runs in.")
	o.require("zone", nameRule)
	o.text("zone", &p.Zone, "Names the availability zone of the edge.")
	o.text("region", &p.Region, "Names the region of the zone; zones of the same region take over for each other first.")
	o.location("data_dir", &p.DataDir, "Folder for the edge's clock, the writes that wait for etcd, and the last good copies of the registry and the documents; each edge needs its own.")
	o.require("documents", "the path of a file or folder")
	o.location("documents", &p.Documents, "File with the documents, or folder whose *.yaml, *.yml and *.json files are read.")
	o.below("listen", "The main listener for clients, which the other edges know too.", p.Listen.decode)
	p.listeners(o)
	o.below("admin", "The HTTP API of the edge, with its health checks and metrics; off loopback it needs tls and tokens_file.", p.Admin.decode)
	o.below("etcd", "The store of the registry, shared by all edges.", p.Etcd.decode)
	o.below("gossip", "How edges tell each other about health and load; off loopback it needs key_file.", p.Gossip.decode)
	o.prefixes("trusted_proxies", &p.TrustedProxies,
		"Peers whose X-Forwarded-* fields are extended instead of replaced, and whose release tags count on routes with tags: trusted.")
	o.flag("forwarded", &p.Forwarded, "Sends a Forwarded field (RFC 7239) to upstreams in addition to X-Forwarded-*.")
	o.below("registration", "Which instances may register, and how long they are kept.", func(o *object) {
		o.absent("allowed_cidrs", "private networks; also loopback, while admin.address is on loopback")
		o.prefixes("allowed_cidrs", &p.Registration.AllowedCIDRs,
			"Networks in which instances may have their address; link-local and metadata addresses are always refused, and so are the ports of edges, etcd and Consul that the edge knows of.")
		o.texts("denied_addresses", &p.Registration.DeniedAddresses, maxList,
			"Further addresses that no request and no health check may reach, each as ip:port, :port for every address, an IP address or a network; needed for etcd's --listen-client-http-urls and proxies in front of etcd or Consul, which edges cannot know.")
		o.integer("max_instances_per_service", &p.Registration.MaxInstancesPerService, 1, 1_000_000,
			"Most instances of one service; further ones are refused, so that one token cannot fill etcd.")
		o.duration("orphan_ttl", &p.Registration.OrphanTTL, time.Minute, 30*day,
			"How long an instance is kept after the edge that it registered with has died.")
		o.end()
	})
	o.texts("zone_order", &p.ZoneOrder, maxList,
		"Order in which zones of other regions are tried; zones that are not in it come last, by name.")
	o.below("log", "The log of the edge and its access log, both on standard output.", p.Log.decode)
	o.below("health", "How the edge judges the endpoints that it sends requests to.", p.Health.decode)
	o.below("upstream", "Connections to endpoints.", p.Upstream.decode)
	o.below("shutdown", "What happens after SIGTERM.", func(o *object) {
		o.duration("delay", &p.Shutdown.Delay, 0, time.Hour,
			"How long clients are still served while /readyz fails, so that load balancers can notice; the default is enough for three checks 3 s apart.")
		o.duration("drain_timeout", &p.Shutdown.DrainTimeout, 0, time.Hour, "How long requests in flight may take after that; then they are cut.")
		o.end()
	})
	p.decodeReach(o)
	p.failover(o)
	o.end("tls", "tracing", "otel")
}

func (l *Listen) decode(o *object) {
	l.Listener.decode(o)
	o.below("timeouts", "How long a slow client is waited for, on all listeners.", func(o *object) {
		o.duration("read_header", &l.Timeouts.ReadHeader, 10*millisecond, day,
			"From the first byte of a request to the end of its head; also for the PROXY header and the TLS handshake before it.")
		o.duration("body", &l.Timeouts.Body, 10*millisecond, day,
			"How long the edge waits for a request's body in total before the response begins; each limits.min_body_rate bytes give a second back.")
		o.duration("idle", &l.Timeouts.Idle, 10*millisecond, day, "How long a connection without a request is kept open.")
		o.duration("write", &l.Timeouts.Write, 10*millisecond, day, "How long a client may take to accept the next piece of a response.")
		o.end()
	})
	o.below("limits", "How large a request's head may be and how slowly its body may arrive, on all listeners.", func(o *object) {
		o.integer("max_header_bytes", &l.Limits.MaxHeaderBytes, 1024, 1<<20, "Most bytes of a request's first line and header fields together.")
		o.integer("max_headers", &l.Limits.MaxHeaders, 8, 1000, "Most header fields of a request.")
		o.integer("min_body_rate", &l.Limits.MinBodyRate, 0, 1_000_000,
			"Fewest bytes a second of a request's body that the edge waits for; 0 is no limit, and gRPC and tunnels have none.")
		o.end("body_bytes")
	})
	o.end()
}

func (a *Admin) decode(o *object) {
	o.text("address", &a.Address, "Where the HTTP API listens: ip:port, localhost:port or :port.")
	o.below("tls", "The certificate of the HTTP API.", func(o *object) {
		o.file("cert_file", &a.TLS.CertFile, certMeaning)
		o.file("key_file", &a.TLS.KeyFile, keyMeaning)
		o.end()
	})
	o.file("tokens_file", &a.TokensFile, "File with a bearer token on each line, after its role: read, write, or register and the names of services, separated by commas.")
	o.text("health_address", &a.HealthAddress,
		"A further listener without TLS and tokens, for /healthz, /readyz and /v1/failover/check alone.")
	o.end()
}

func (e *Etcd) decode(o *object) {
	o.texts("endpoints", &e.Endpoints, maxList, "URLs of etcd's members: http://host:port or https://host:port.")
	o.text("prefix", &e.Prefix, "Put before every key; federations that share an etcd need different ones.")
	o.below("tls", "How the edge and etcd verify each other; only with https.", e.TLS.decode)
	o.text("username", &e.Username, "User to log in as; goes with password_file.")
	o.file("password_file", &e.PasswordFile, "File whose first line is the user's password.")
	o.duration("dial_timeout", &e.DialTimeout, 100*millisecond, time.Minute, "How long one attempt to connect may take.")
	o.durationOrOff("compaction_retention", &e.CompactionRetention, time.Minute, day,
		"How much of etcd's history is kept when edges compact it; with off, edges neither compact etcd nor repair it when its database is full.")
	o.end()
}

func (g *Gossip) decode(o *object) {
	o.text("bind", &g.Bind, "Where the edge listens for gossip, over UDP and TCP: ip:port.")
	o.absent("advertise", "gossip.bind")
	o.text("advertise", &g.Advertise, "The ip:port at which other edges reach the gossip listener; required when bind is on every address.")
	o.file("key_file", &g.KeyFile, "File with 16, 24 or 32 bytes in base64 that encrypt gossip; with several lines, the first encrypts and all decrypt.")
	o.texts("peers", &g.Peers, maxList, "Other edges to contact first, as host:port; the rest is learned from etcd and gossip.")
	o.duration("probe_interval", &g.ProbeInterval, 50*millisecond, 10*time.Second, "Time between two probes of other edges.")
	o.duration("probe_timeout", &g.ProbeTimeout, 10*millisecond, 10*time.Second,
		"How long the answer to a probe is waited for, at most probe_interval; both grow by themselves when edges are far apart.")
	o.integer("suspicion_multiplier", &g.SuspicionMultiplier, 1, 10,
		"How long a silent edge is suspected before it counts as dead, in probe intervals; larger federations wait longer (SuspicionMult of memberlist).")
	o.integer("suspicion_max_multiplier", &g.SuspicionMaxMultiplier, 1, 10,
		"How many times longer the wait is while no other edge confirms the suspicion (SuspicionMaxTimeoutMult of memberlist).")
	o.duration("interval", &g.GossipInterval, 10*millisecond, time.Second, "Time between two rounds of gossip.")
	o.end()
}

const (
	certMeaning = "PEM file with the certificate and its chain; read again when it changes."
	keyMeaning  = "PEM file with the key of the certificate."
)

func (t *TLSFiles) decode(o *object) {
	t.read(o)
	o.end()
}

func (t *TLSFiles) read(o *object) {
	o.absent("ca_file", "the system's authorities")
	o.file("ca_file", &t.CAFile, "PEM file with the authorities that sign the other side's certificate.")
	o.file("cert_file", &t.CertFile, "PEM file with the certificate that this edge shows.")
	o.file("key_file", &t.KeyFile, keyMeaning)
}

func (l *Log) decode(o *object) {
	o.choice("level", &l.Level, []string{"debug", "info", "warn", "error"}, "The least serious messages that are logged.")
	o.choice("format", &l.Format, []string{"json", "text"}, "How the messages are written; the access log is always JSON.")
	o.flag("access", &l.Access, "Writes one line for each request.")
	o.integer("access_queue", &l.AccessQueue, 64, 1_000_000,
		"How many lines of the access log may wait to be written; further ones are dropped and counted.")
	o.end()
}

func (h *Health) decode(o *object) {
	o.below("probe", "Health checks that the edge sends to instances.", func(o *object) {
		o.duration("interval", &h.Probe.Interval, 100*millisecond, 5*time.Minute, "Time between two checks of an instance.")
		o.duration("timeout", &h.Probe.Timeout, 10*millisecond, time.Minute, "How long the answer to a check is waited for.")
		o.integer("unhealthy_threshold", &h.Probe.UnhealthyThreshold, 1, 100, "Consecutive failed checks that make an instance unhealthy.")
		o.end()
	})
	o.below("outlier_detection", "When an endpoint gets no requests for a while because requests to it fail (outlier detection).", func(o *object) {
		o.integer("consecutive_connect_failures", &h.OutlierDetection.ConnectFailures, 1, 1000, "Consecutive failed connections that eject an endpoint.")
		o.integer("consecutive_gateway_failures", &h.OutlierDetection.GatewayFailures, 1, 1000,
			"Consecutive responses 502, 503, 504 or resets that eject an endpoint, if others do better with the same requests.")
		o.integer("failure_percentage_threshold", &h.OutlierDetection.FailurePercentage, 1, 100,
			"Percentage of failed requests in the last minute that ejects an endpoint, if others do better with the same requests.")
		o.integer("failure_percentage_request_volume", &h.OutlierDetection.RequestVolume, 1, 1_000_000, "Requests in the last minute from which failure_percentage_threshold counts.")
		o.end()
	})
	o.integer("panic_threshold", &h.PanicThreshold, 0, 100,
		"Percentage of a service's endpoints: with fewer healthy ones, unhealthy ones are used when no other is left; 0 is never.")
	o.end()
}

func (u *Upstream) decode(o *object) {
	o.duration("connect_timeout", &u.ConnectTimeout, 10*millisecond, time.Minute,
		"How long connecting to an endpoint may take, without the TLS handshake; twice that to other regions, at least 3s to URLs and to an instance without an alternative.")
	o.integer("max_connections", &u.MaxConnections, 1, 100_000,
		"Most connections to one endpoint; HTTP/1 has one request on each, HTTP/2 up to 100, and further requests wait.")
	o.duration("idle_timeout", &u.IdleTimeout, 100*millisecond, time.Hour, "How long a connection without a request is kept open.")
	o.below("tls", "How instances with the protocols https and h2 are verified; upstreams that are URLs use ca_file alone.", func(o *object) {
		u.TLS.read(o)
		o.absent("server_name", "the host of the instance's address")
		o.text("server_name", &u.TLS.ServerName, "The name that the certificates of instances must be for.")
		o.end()
	})
	o.end()
}

package config

import (
	"cmp"
	"net/netip"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

const (
	ms       = time.Millisecond
	day      = 24 * time.Hour
	maxList  = 1000 // items of a list that has no limit of its own
	maxPort  = 65535
	nameRule = "1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit"
)

// Bootstrap holds the settings of one edge process: edge.yaml. The decode method next to
// each type gives the meaning, range and default of its fields, and so does REFERENCE.md.
type Bootstrap struct {
	// File is the path of edge.yaml, and Settings lists its effective values. Both are
	// empty for a Bootstrap that was made in code.
	File     string
	Settings Settings

	ID      string
	Cluster string
	Zone    string
	Region  string
	DataDir string

	Listen    Listen
	Listeners []Listener
	Admin     Admin
	Etcd      Etcd
	Gossip    Gossip
	Documents string // a file or folder; empty if DocumentsInEtcd is set
	// DocumentsInEtcd is documents: etcd.
	DocumentsInEtcd bool
	History         History
	Secrets         Secrets
	ReleaseTags     ReleaseTags
	Preview         Preview
	TrustedProxies  []netip.Prefix
	// Forwarded is off by default, as in Envoy and HAProxy: few upstreams read the
	// header, and it is longer than all the others.
	Forwarded    bool
	Registration Registration
	ZoneOrder    []string
	Reach        string            // see [Bootstrap.ReachOf]
	ZoneReach    map[string]string // overrides Reach, by zone
	Peer         Peer
	Log          Log
	Health       Health
	Upstream     Upstream
	Shutdown     Shutdown
	Quotas       Quotas
	// Redis, Failover, Consul and DNS are nil if their sections are absent.
	Redis    *Redis
	Failover *Failover
	Consul   *Consul
	DNS      *DNS
}

// DefaultBootstrap returns the defaults. The caller must set ID, Zone and Documents.
func DefaultBootstrap() *Bootstrap {
	b := new(Bootstrap)
	mode{}.readEmpty(b.decode)
	return b
}

// LoadBootstrap reads and validates edge.yaml. The error is a [Problems].
func LoadBootstrap(path string) (*Bootstrap, error) {
	data, problems := readFile(path)
	if problems != nil {
		return nil, problems
	}
	return ParseBootstrap(path, data)
}

// ParseBootstrap is [LoadBootstrap] for data that has been read already. Problems are
// reported for file, and relative paths start from its folder.
func ParseBootstrap(file string, data []byte) (*Bootstrap, error) {
	return parseBootstrap(File{file, data}, nil)
}

// parseBootstrap adds missing variables and files to warnings, unless that is nil. If a value
// is missing, the errors of Validate go there too: they may not occur where the edge runs.
func parseBootstrap(file File, warnings *Problems) (*Bootstrap, error) {
	roots, problems := parseYAML(file)
	switch {
	case len(problems) > 0:
	case len(roots) == 0:
		problems.add(Problem{File: file.Name, Found: "nothing", Allowed: "the settings of an edge: id, zone, documents, ..."})
	case len(roots) > 1:
		problems.add(Problem{File: file.Name, Line: roots[1].Line, Column: roots[1].Column, Found: "another YAML document", Allowed: "one"})
	}
	if len(roots) == 0 {
		return nil, problems.sorted()
	}
	root := mode{missingFiles: warnings}.root(file.Name, "", roots[0], &problems)
	missing := cmp.Or(warnings, &problems)
	root.d.origins = make(map[*yaml.Node]origin)
	root.d.expand(roots[0], "", missing)
	incomplete := len(root.d.rejected) > 0
	b := &Bootstrap{File: file.Name}
	if o := root.open(); o != nil {
		b.decode(o)
		o.rejectUnknown()
		if incomplete {
			o.d.problems = missing
		}
		o.validate(b.Validate())
	}
	if err := problems.sorted(); err != nil {
		return nil, err
	}
	b.Settings = root.settings("")
	b.deriveDefaults()
	return b, nil
}

func (b *Bootstrap) decode(o *object) {
	const documentsRule = "etcd, or the path of a file or folder"
	o.identifier("id", &b.ID).doc("Names this edge in the federation; a second edge with the same id is rejected.")
	o.text("cluster", &b.Cluster).check(federation.ValidName, nameRule).doc("Names the cluster that the edge runs in.")
	o.identifier("zone", &b.Zone).doc("Names the availability zone of the edge.")
	o.text("region", &b.Region).check(federation.ValidName, nameRule).doc("Names the zone's region; requests fail over within a region first.")
	o.filePath("data_dir", &b.DataDir).or("/var/lib/grayfed").notEmpty("nothing", "a folder").
		doc("Folder for the edge's clock, writes that are queued for etcd, and the last good registry and documents; each edge needs its own.")
	read(o, "documents", &b.Documents, form{is: aPath}, func(k *key, f form) (string, bool) {
		path, ok := parseText(k, f)
		if b.DocumentsInEtcd = path == "etcd"; !b.DocumentsInEtcd {
			path = k.d.resolvePath(path)
		}
		return path, ok
	}).required(documentsRule).notEmpty("nothing", documentsRule).
		doc("Where the documents come from: etcd, where grayfed apply puts them, or a file, or a folder whose *.yaml, *.yml and *.json files are read.")
	if b.DocumentsInEtcd {
		b.Documents = ""
	}
	o.section("history", "How many earlier generations of each workspace stay in etcd for rollbacks; the one before the current always stays.", b.History.decode)
	o.section("secrets", "Where the secrets that documents name come from.", b.Secrets.decode)
	o.section("release_tags", "How the edge signs release tags.", b.ReleaseTags.decode)
	o.section("preview", "Programs on laptops that serve one service for those who have a signed link.", b.Preview.decode)
	o.section("listen", "The main listener for clients, whose address is announced to other edges.", b.Listen.decode)
	mappings(o, "listeners", &b.Listeners, maxList, (*Listener).decodeNamed).doc("More listeners for clients, with the timeouts and limits of listen.")
	o.section("admin", "The HTTP API, health checks and metrics; an address other than loopback needs tls and tokens_file.", b.Admin.decode)
	o.section("etcd", "The store of the registry, shared by all edges.", b.Etcd.decode)
	o.section("gossip", "How edges exchange health and load; an address other than loopback needs key_file.", b.Gossip.decode)
	o.networks("trusted_proxies", &b.TrustedProxies).
		doc("Peers whose X-Forwarded-* headers are extended instead of replaced, and whose release tags are accepted on routes with tags: trusted.")
	o.flag("forwarded", &b.Forwarded).doc("Sends a Forwarded header (RFC 7239) to upstreams in addition to X-Forwarded-*.")
	o.section("registration", "Which instances may register, and how long they are kept.", b.Registration.decode)
	o.texts("zone_order", &b.ZoneOrder, maxList).check(federation.ValidName, nameRule).
		doc("Order in which zones of other regions are tried; unlisted zones come last, by name.")
	o.section("log", "The process log and the access log, both on standard output.", b.Log.decode)
	o.section("health", "How the edge decides whether endpoints are healthy.", b.Health.decode)
	o.section("upstream", "Connections to endpoints.", b.Upstream.decode)
	o.section("shutdown", "What happens after SIGTERM.", b.Shutdown.decode)
	b.decodeQuotas(o)
	b.decodeReach(o)
	b.decodeFailover(o)
	o.planned("tls", "tracing", "otel")
}

// Validate checks the rules that involve several settings; single values are checked when
// they are read. It uses no files and no network. The error is a [federation.FieldErrors].
func (b *Bootstrap) Validate() error {
	var e federation.FieldErrors
	b.validateListeners(&e)
	b.Admin.validate(&e)
	b.Etcd.validate(&e)
	b.Gossip.validate(&e)
	b.Upstream.TLS.validate(&e, "upstream.tls")
	b.Redis.validate(&e)
	b.validateZones(&e)
	b.validateFailover(&e)
	b.validatePreview(&e)
	return e.Err()
}

// deriveDefaults sets the defaults that depend on other settings.
func (b *Bootstrap) deriveDefaults() {
	if b.Registration.AllowedCIDRs == nil {
		networks := []string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"} // RFC 1918, RFC 4193
		if onLoopback(b.Admin.Address) {
			networks = append(networks, "127.0.0.0/8", "::1/128")
		}
		for _, network := range networks {
			b.Registration.AllowedCIDRs = append(b.Registration.AllowedCIDRs, netip.MustParsePrefix(network))
		}
		b.Settings.derive("registration.allowed_cidrs", networks, "admin.address")
	}
	if b.Gossip.Advertise == "" {
		b.Gossip.Advertise = b.Gossip.Bind
		b.Settings.derive("gossip.advertise", b.Gossip.Advertise, "gossip.bind")
	}
}

// History limits the generations that a workspace keeps.
type History struct {
	MaxGenerations int // Helm and Kubernetes keep 10
	MaxAge         time.Duration
}

func (h *History) decode(o *object) {
	o.integer("max_generations", &h.MaxGenerations, 2, 1000).or(100).doc("Generations beyond this number are removed, the oldest first.")
	o.duration("max_age", &h.MaxAge, time.Minute, 3650*day).or(90 * day).doc("Generations older than this are removed.")
}

// Secrets says where secrets come from. A secret in etcd takes precedence over a file.
type Secrets struct {
	KeyFile string
	Folder  string
}

func (s *Secrets) decode(o *object) {
	o.file("key_file", &s.KeyFile).
		doc("File with a key of 32 bytes in base64 for the secrets in etcd, the same on all edges; with several lines, the first encrypts and all decrypt.")
	o.file("folder", &s.Folder).doc("Folder with a file for each secret that is not in etcd: WORKSPACE/NAME, or NAME if the documents are files.")
}

// ReleaseTags configures the signatures of release tags.
type ReleaseTags struct {
	KeyFile     string // see [Bootstrap.TagKeyFile]
	DecisionTTL time.Duration
}

func (t *ReleaseTags) decode(o *object) {
	o.file("key_file", &t.KeyFile).otherwise("keys derived from secrets.key_file, or else from gossip.key_file").
		doc("File with a key of at least 16 bytes in base64, the same on all edges; with several lines, the first signs and all verify; reloaded when it changes.")
	o.duration("decision_ttl", &t.DecisionTTL, time.Minute, day).or(5 * time.Minute).
		doc("How long after an edge has admitted a request to a release with access the calls between services stay in that release.")
}

// TagKeyFile returns the file from which the keys for release tags are derived, or "".
func (b *Bootstrap) TagKeyFile() string {
	return cmp.Or(b.ReleaseTags.KeyFile, b.Secrets.KeyFile, b.Gossip.KeyFile)
}

// Log configures the process log and the access log.
type Log struct {
	Level       string
	Format      string
	Access      bool
	AccessQueue int
}

func (l *Log) decode(o *object) {
	o.choice("level", &l.Level, "debug", "info", "warn", "error").or("info").doc("Lowest level that is logged.")
	o.choice("format", &l.Format, "json", "text").or("json").doc("Format of the process log; the access log is always JSON.")
	o.flag("access", &l.Access).or(true).doc("Writes one line for each request.")
	o.integer("access_queue", &l.AccessQueue, 64, 1_000_000).or(8192).doc("Access log lines that may wait to be written; excess lines are dropped and counted.")
}

// Shutdown configures the graceful stop.
type Shutdown struct {
	Delay        time.Duration // Caddy: shutdown_delay, which defaults to 0
	DrainTimeout time.Duration
}

func (s *Shutdown) decode(o *object) {
	o.duration("delay", &s.Delay, 0, time.Hour).or(10 * time.Second).
		doc("How long clients are still served while /readyz fails, so that load balancers can notice; the default is enough for three checks 3 s apart.")
	o.duration("drain_timeout", &s.DrainTimeout, 0, time.Hour).or(30 * time.Second).doc("How long requests in flight may take after the delay before they are cut.")
}

// TLSFiles holds the paths of PEM files.
type TLSFiles struct {
	CAFile   string // verifies the other side; empty means the system's roots
	CertFile string
	KeyFile  string
}

const (
	certMeaning = "PEM file with the certificate and its chain; reloaded when it changes."
	keyMeaning  = "PEM file with the certificate's private key."
)

func (t *TLSFiles) decode(o *object) {
	o.file("ca_file", &t.CAFile).otherwise("the system's CAs").doc("PEM file with the CAs that sign the other side's certificate.")
	o.file("cert_file", &t.CertFile).doc("PEM file with this edge's client certificate.")
	o.file("key_file", &t.KeyFile).doc(keyMeaning)
}

func (t *TLSFiles) validate(e *federation.FieldErrors, field string) {
	switch {
	case t.CertFile != "" && t.KeyFile == "":
		e.Add(field, "cert_file without key_file", "both or neither")
	case t.KeyFile != "" && t.CertFile == "":
		e.Add(field, "key_file without cert_file", "both or neither")
	}
}

package config

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Listen holds the main data listener and the settings that all data listeners share.
type Listen struct {
	Listener
	Timeouts ListenTimeouts
	Limits   Limits
}

// ListenTimeouts limit how long a slow client can hold resources.
type ListenTimeouts struct {
	ReadHeader time.Duration
	// Body is a budget: every [Limits.MinBodyRate] bytes give one second back. When it is
	// used up, the request gets 408. (nginx: 60 s between two reads, without a rate.)
	Body  time.Duration
	Idle  time.Duration
	Write time.Duration
}

// Limits apply to requests. The length of a body has no limit.
type Limits struct {
	MaxHeaderBytes int // Envoy: 60 KiB
	MaxHeaders     int // the default is Envoy's
	MinBodyRate    int // bytes per second while the edge waits, as in Kestrel (Apache: 500)
}

func (l *Listen) decode(o *object) {
	l.Name, l.Address = "listen", ":8081"
	l.Listener.decode(o)
	o.section("timeouts", "How long the edge waits for a slow client, on all listeners.", func(o *object) {
		o.duration("read_header", &l.Timeouts.ReadHeader, 10*ms, day).or(10 * time.Second).
			doc("From the first byte of a request to the end of its headers; also applies to the PROXY header and the TLS handshake.")
		o.duration("body", &l.Timeouts.Body, 10*ms, day).or(30 * time.Second).
			doc("Total wait for a request's body before the response begins; every limits.min_body_rate bytes give one second back.")
		o.duration("idle", &l.Timeouts.Idle, 10*ms, day).or(75 * time.Second).doc("How long an idle connection is kept open.")
		o.duration("write", &l.Timeouts.Write, 10*ms, day).or(30 * time.Second).doc("How long a client may take to accept the next part of a response.")
	})
	o.section("limits", "How large a request's headers may be and how slowly its body may arrive, on all listeners.", func(o *object) {
		o.integer("max_header_bytes", &l.Limits.MaxHeaderBytes, 1024, 1<<20).or(64 << 10).doc("Maximum size of the request line and headers together.")
		o.integer("max_headers", &l.Limits.MaxHeaders, 8, 1000).or(100).doc("Maximum number of headers in a request.")
		o.integer("min_body_rate", &l.Limits.MinBodyRate, 0, 1_000_000).or(240).
			doc("Minimum rate of a request's body in bytes per second; 0 means no limit, and gRPC and tunnels have none.")
		o.planned("body_bytes")
	})
}

// Listener is an address that clients connect to.
type Listener struct {
	Name           string // "listen" for the main listener
	Address        string // port 0 picks a free port
	MaxConnections int
	HTTP2          bool
	TLS            *ListenTLS     // nil for cleartext
	ProxyFrom      []netip.Prefix // proxy_protocol.from; nil without the PROXY protocol
	RedirectHTTPS  int            // the port to redirect to; 0 serves requests
}

// DataListeners returns all listeners for clients, the main one first.
func (b *Bootstrap) DataListeners() []Listener {
	return append([]Listener{b.Listen.Listener}, b.Listeners...)
}

// decodeNamed reads an item of listeners.
func (l *Listener) decodeNamed(o *object) {
	o.identifier("name", &l.Name).doc("Names the listener in metrics and logs; the main listener is called listen.")
	l.decode(o)
	o.child("address").required(listenRule)
}

func (l *Listener) decode(o *object) {
	o.text("address", &l.Address).doc("Address to listen on: ip:port, localhost:port, or :port for all interfaces.")
	o.integer("max_connections", &l.MaxConnections, 1, 1_000_000).or(50_000).doc("Maximum number of concurrent client connections.")
	o.flag("http2", &l.HTTP2).or(true).doc("Allows HTTP/2; without TLS, clients need prior knowledge.")
	o.optional("tls", "Terminates TLS (1.2 and 1.3).", intoNew(&l.TLS, (*ListenTLS).decode))
	o.optional("proxy_protocol", "Connections begin with a PROXY protocol header (v1 or v2) that names the client.", func(o *object) {
		o.networks("from", &l.ProxyFrom).required("the networks of the proxies").
			notEmpty("no network", "at least one; remove proxy_protocol to turn it off").
			doc("Networks of the proxies that send the header; other peers are rejected.")
	})
	read(o, "redirect_https", &l.RedirectHTTPS, form{is: anInteger, least: 1, most: maxPort, words: []string{"true", "false"}}, parseRedirect).
		doc("Answers every request with a redirect (308) to HTTPS on the same host: true for port 443, or the port.")
}

func parseRedirect(k *key, f form) (int, bool) {
	on, isBoolean := booleans[k.node.Value]
	switch {
	case on:
		return 443, true
	case k.node.Tag == "!!int":
		return parseInteger(k, f)
	}
	return 0, k.expect(isBoolean, "true, false or the port of HTTPS")
}

// ListenTLS configures TLS termination.
type ListenTLS struct {
	Certificates  []CertificateFiles
	FromDocuments bool
	ClientCAFile  string
	ClientAuth    string
	MinVersion    string // "1.2" or "1.3"
}

// CertificateFiles holds the paths of a certificate chain and its key, both in PEM.
type CertificateFiles struct {
	CertFile string
	KeyFile  string
}

func (t *ListenTLS) decode(o *object) {
	const pem = "a PEM file"
	certificates := mappings(o, "certificates", &t.Certificates, maxList, func(c *CertificateFiles, o *object) {
		o.file("cert_file", &c.CertFile).required(pem).notEmpty("nothing", pem).doc(certMeaning)
		o.file("key_file", &c.KeyFile).required(pem).notEmpty("nothing", pem).doc(keyMeaning)
		if slices.ContainsFunc(t.Certificates, func(other CertificateFiles) bool { return other.CertFile == c.CertFile }) {
			o.rejectField("cert_file", federation.Quote(c.CertFile)+" again", "each certificate once")
		}
	}).doc("Certificates, chosen by the server name that a client asks for (SNI); the first is the default, and one is required without from_documents.")
	o.flag("from_documents", &t.FromDocuments).doc("Also serves the documents of kind Certificate, for the names that certificates do not cover.")
	if certificates.node == nil && !t.FromDocuments {
		certificates.reject("nothing", "at least one {cert_file, key_file}, or from_documents: true")
	}
	certificates.notEmpty("no certificate", "at least one")
	o.file("client_ca_file", &t.ClientCAFile).doc("PEM file with the CAs that sign client certificates; requires client_auth.")
	o.choice("client_auth", &t.ClientAuth, "none", "request", "require").or("none").
		doc("Whether clients are asked for a certificate; request also accepts clients without one.")
	o.choice("min_version", &t.MinVersion, "1.2", "1.3").or("1.2").doc("Oldest version of TLS that clients may use.")
}

// validateListeners checks the data listeners, and the addresses of all listeners.
func (b *Bootstrap) validateListeners(e *federation.FieldErrors) {
	taken := make(map[netip.AddrPort]string)
	claim := func(field, address string, optional bool) {
		switch parsed, ok := parseListenAddress(address); {
		case address == "" && optional:
		case !ok:
			e.Add(field, federation.Quote(address), listenRule)
		case taken[parsed] != "":
			e.Add(field, federation.Quote(address), "an unused address ("+taken[parsed]+" has this one)")
		case parsed.Port() != 0:
			taken[parsed] = field
		}
	}
	names := make(map[string]bool)
	for i, l := range b.DataListeners() {
		field := "listen"
		if i > 0 {
			field = itemField("listeners", i-1)
		}
		if names[l.Name] {
			e.Add(field+".name", federation.Quote(l.Name)+" again", "a unique name (the main listener is called listen)")
		}
		names[l.Name] = true
		claim(field+".address", l.Address, false)
		if l.TLS != nil {
			l.validateTLS(e, field)
		}
	}
	claim("admin.address", b.Admin.Address, false)
	claim("admin.health_address", b.Admin.HealthAddress, true)
	claim("peer.address", b.Peer.Address, b.Peer == Peer{})
	if b.DNS != nil {
		claim("dns.address", b.DNS.Address, true)
	}
}

func (l *Listener) validateTLS(e *federation.FieldErrors, field string) {
	if l.RedirectHTTPS != 0 {
		e.Add(field+".redirect_https", "redirect_https on a TLS listener", "one of redirect_https and tls")
	}
	switch asks := l.TLS.ClientAuth == "request" || l.TLS.ClientAuth == "require"; {
	case asks && l.TLS.ClientCAFile == "":
		e.Add(field+".tls.client_auth", federation.Quote(l.TLS.ClientAuth)+" without client_ca_file", "both or neither")
	case !asks && l.TLS.ClientCAFile != "":
		e.Add(field+".tls.client_ca_file", "client_ca_file without client_auth", "both, with client_auth: request or require, or neither")
	}
}

// Admin configures the HTTP API. An address other than loopback requires TLS and TokensFile.
type Admin struct {
	Address       string
	TLS           TLSFiles // without CAFile
	TokensFile    string
	HealthAddress string
}

func (a *Admin) decode(o *object) {
	o.text("address", &a.Address).or("127.0.0.1:9081").doc("Address of the HTTP API: ip:port, localhost:port or :port.")
	o.section("tls", "The certificate of the HTTP API.", func(o *object) {
		o.file("cert_file", &a.TLS.CertFile).doc(certMeaning)
		o.file("key_file", &a.TLS.KeyFile).doc(keyMeaning)
	})
	o.file("tokens_file", &a.TokensFile).doc("File with a role and a bearer token on each line; the role is read, write, register with a comma-separated list of services, or write or diff with one of workspaces.")
	o.text("health_address", &a.HealthAddress).doc("Extra listener without TLS and tokens that serves only /healthz, /readyz and /v1/failover/check.")
}

func (a *Admin) validate(e *federation.FieldErrors) {
	a.TLS.validate(e, "admin.tls")
	var missing []string
	if a.TLS.CertFile == "" {
		missing = append(missing, "admin.tls")
	}
	if a.TokensFile == "" {
		missing = append(missing, "admin.tokens_file")
	}
	if len(missing) > 0 && !onLoopback(a.Address) {
		e.Add("admin.address", federation.Quote(a.Address)+" without "+strings.Join(missing, " and "),
			"a loopback address, or both admin.tls and admin.tokens_file")
	}
}

package config

import (
	"net/netip"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// Listener is an address that clients connect to. Name and Address are required in
// listeners.
type Listener struct {
	Name           string // that of listen is "listen"
	Address        string // port 0 takes a free one
	MaxConnections int
	HTTP2          bool
	// TLS is nil on a cleartext listener.
	TLS *ListenTLS
	// ProxyFrom are the peers that begin connections with a PROXY protocol header;
	// others are refused then. Nil: no header is read. Key: proxy_protocol.from.
	ProxyFrom []netip.Prefix
	// RedirectHTTPS is the port of HTTPS that every request is sent to with a 308;
	// 0: requests are served.
	RedirectHTTPS int
}

// ListenTLS ends TLS.
type ListenTLS struct {
	// Certificates are chosen by the name that the client asks for; the first is for
	// clients that ask for none or an unknown one.
	Certificates []Certificate
	ClientCAFile string // goes with a ClientAuth that asks for certificates
	ClientAuth   string
}

// Certificate names the PEM files of a certificate, with its chain behind it,
// and of its key.
type Certificate struct {
	CertFile string
	KeyFile  string
}

// UpstreamTLS is how instances that speak TLS are verified.
type UpstreamTLS struct {
	TLSFiles
	ServerName string // empty: the host of the instance's address
}

const (
	mainListener = "listen"
	portOfHTTPS  = 443
	maxPort      = 65535
)

func defaultListener() Listener { return Listener{MaxConnections: 50_000, HTTP2: true} }

// DataListeners are all listeners for clients, that of listen first.
func (p *Bootstrap) DataListeners() []Listener {
	return append([]Listener{p.Listen.Listener}, p.Listeners...)
}

// listeners reads the further listeners.
func (p *Bootstrap) listeners(o *object) {
	o.list("listeners", maxList, "Further listeners for clients, with the timeouts and limits of listen.", func(o *object) {
		l := defaultListener()
		o.require("name", nameRule)
		o.text("name", &l.Name, "Names the listener in metrics and logs; listen is called listen.")
		o.require("address", listenRule)
		l.decode(o)
		o.end()
		p.Listeners = append(p.Listeners, l)
	})
}

// decode reads what listen and listeners have in common.
func (l *Listener) decode(o *object) {
	o.text("address", &l.Address, "Where clients connect to: ip:port, localhost:port, or :port for every address.")
	o.integer("max_connections", &l.MaxConnections, 1, 1_000_000, "Most connections of clients at a time.")
	o.flag("http2", &l.HTTP2, "Clients may use HTTP/2; without TLS those that begin with it (prior knowledge).")
	o.optional("tls", "Makes it a TLS listener (1.2 and 1.3).", func(o *object) {
		l.TLS = &ListenTLS{ClientAuth: "none"}
		l.TLS.decode(o)
	})
	o.optional("proxy_protocol", "Connections begin with a PROXY protocol header (v1 or v2) that names the client.", func(o *object) {
		o.require("from", "the networks of the proxies")
		o.prefixes("from", &l.ProxyFrom, "Networks of the proxies that send the header; other peers are refused.")
		if n := o.get("from"); n != nil && n.Kind == yaml.SequenceNode && len(n.Content) == 0 {
			o.d.problem(n, o.path("from"), "no network", "at least one; no proxy_protocol where there is no header")
		}
		o.end()
	})
	if n := o.get("redirect_https"); n != nil {
		l.RedirectHTTPS = o.d.redirect(n, o.path("redirect_https"))
	}
	o.visit("redirect_https", "Answers every request with a redirect (308) to HTTPS on this host: true for port 443, or the port.",
		form{is: anInteger, least: 1, most: maxPort, words: []string{"true", "false"}}, &l.RedirectHTTPS)
}

func (d *decoder) redirect(n *yaml.Node, field string) int {
	switch n.Value {
	case "true", "on":
		return portOfHTTPS
	case "false", "off":
		return 0
	}
	port := 0
	if n.Tag != "!!int" {
		d.wrong(n, field, "true, false or the port of HTTPS")
		return 0
	}
	d.integer(n, field, &port, 1, maxPort)
	return port
}

func (t *ListenTLS) decode(o *object) {
	o.require("certificates", "at least one {cert_file, key_file}")
	o.list("certificates", maxList, "Certificates by the name that a client asks for; the first is for all other clients.", func(o *object) {
		var c Certificate
		o.require("cert_file", "a PEM file")
		o.file("cert_file", &c.CertFile, certMeaning)
		o.require("key_file", "a PEM file")
		o.file("key_file", &c.KeyFile, keyMeaning)
		o.end()
		t.Certificates = append(t.Certificates, c)
	})
	o.file("client_ca_file", &t.ClientCAFile, "PEM file with the authorities that sign clients' certificates; goes with client_auth.")
	o.choice("client_auth", &t.ClientAuth, []string{"none", "request", "require"},
		"Whether clients are asked for a certificate; request also accepts those without one.")
	o.end()
}

// validateListeners is about what listeners say taken together; addresses are
// judged with those of the other listeners of the process.
func (p *Bootstrap) validateListeners(e *fieldErrors) {
	p.Listen.validate(e, mainListener)
	names := map[string]bool{mainListener: true}
	for i := range p.Listeners {
		l, field := &p.Listeners[i], itemField("listeners", i)
		switch {
		case !federation.ValidName(l.Name):
			e.add(field+".name", federation.Quote(l.Name), nameRule)
		case names[l.Name]:
			e.add(field+".name", federation.Quote(l.Name)+" again", "a name of its own (listen is called listen)")
		}
		names[l.Name] = true
		l.validate(e, field)
	}
}

func (l *Listener) validate(e *fieldErrors, field string) {
	if l.TLS == nil {
		return
	}
	if l.RedirectHTTPS != 0 {
		e.add(field+".redirect_https", "a redirect to HTTPS under tls", "one of redirect_https and tls")
	}
	field += ".tls"
	if len(l.TLS.Certificates) == 0 {
		e.add(field+".certificates", "no certificate", "at least one")
	}
	for i, c := range l.TLS.Certificates {
		same := func(other Certificate) bool { return other.CertFile == c.CertFile }
		switch {
		case c.CertFile == "":
			e.add(itemField(field+".certificates", i)+".cert_file", "nothing", "a PEM file")
		case slices.IndexFunc(l.TLS.Certificates, same) < i:
			e.add(itemField(field+".certificates", i)+".cert_file", federation.Quote(c.CertFile)+" again", "each certificate once")
		}
		if c.KeyFile == "" {
			e.add(itemField(field+".certificates", i)+".key_file", "nothing", "a PEM file")
		}
	}
	switch asks := l.TLS.ClientAuth == "request" || l.TLS.ClientAuth == "require"; {
	case asks && l.TLS.ClientCAFile == "":
		e.add(field+".client_auth", federation.Quote(l.TLS.ClientAuth)+" without client_ca_file", "both or neither")
	case !asks && l.TLS.ClientCAFile != "":
		e.add(field+".client_ca_file", "authorities of certificates that nobody asks for", "client_auth: request or require with it")
	}
}

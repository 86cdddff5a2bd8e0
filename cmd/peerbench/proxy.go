package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"os"
	"time"
)

const (
	peerDirect  = "direct" // no proxy: the load goes straight to an origin
	peerNginx   = "nginx"
	peerHAProxy = "haproxy"
	peerCaddy   = "caddy"
	peerGo      = "go"
	peerGrayfed = "grayfed"
)

var allPeers = []string{peerDirect, peerNginx, peerHAProxy, peerCaddy, peerGo, peerGrayfed}

// setup describes a proxy and the requests that it gets.
type setup struct {
	peer      string
	protocol  protocol
	accessLog bool
	routes    []route // for grayfed
	paths     []string
	// users gives the release steps, and each request a user instead of a tag.
	users bool
	// started starts that release before the load.
	started bool
}

// proxy is a running proxy. Only its process group is measured, so grayfed's etcd is not.
type proxy struct {
	*process
	target
	accessLog string  // where it writes the access log, if that is on
	edges     []*edge // the one edge, if the proxy is grayfed
}

// job is the data for the configuration templates of the other proxies.
type job struct {
	target
	Dir                string
	Stable, Canary     string // the origins' addresses
	Tag                string
	Workers, OpenFiles int
	AccessLog, Root    bool
}

// Port returns the port that the proxy listens on.
func (j job) Port() uint16 { return netip.MustParseAddrPort(j.Address).Port() }

// startProxy starts a proxy and waits until it passes verify.
func (b *bench) startProxy(ctx context.Context, g *group, s setup) (p proxy, err error) {
	switch s.peer {
	case peerDirect:
		return proxy{target: target{Address: b.origins[0].address}}, nil
	case peerGrayfed:
		p, err = b.startGrayfed(ctx, g, s)
	default:
		p, err = b.startPeer(g, s)
	}
	if err != nil {
		return p, err
	}
	return p, p.await(ctx, func() error { return verify(ctx, p.target, s.paths[len(s.paths)-1]) })
}

func (b *bench) startPeer(g *group, s setup) (proxy, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return proxy{}, err
	}
	j := job{
		target: target{s.protocol, b.cert, addresses[0]}, Dir: g.dir,
		Stable: b.origins[0].address, Canary: b.origins[1].address, Tag: canaryRelease,
		Workers: b.Workers, OpenFiles: b.openFiles, AccessLog: s.accessLog, Root: os.Geteuid() == 0,
	}
	program, args := self, serverArgs(&goProxy{j})
	if s.peer != peerGo {
		program, args = b.programs[s.peer], map[string][]string{
			peerNginx:   {"-p", g.dir, "-e", "error.log", "-c", "nginx.conf"},
			peerHAProxy: {"-db", "-f", "haproxy.cfg"},
			peerCaddy:   {"run", "--adapter", "caddyfile", "--config", "Caddyfile"},
		}[s.peer]
		config := args[len(args)-1]
		if err := g.render(config, config, j); err != nil {
			return proxy{}, err
		}
	}
	p, err := g.startLimited(b.Workers, s.peer, program, args...)
	return proxy{p, j.target, g.path("access.log"), nil}, err
}

// startGrayfed starts a federation of one edge and registers the origins with it.
func (b *bench) startGrayfed(ctx context.Context, g *group, s setup) (proxy, error) {
	_, edges, err := b.startFederation(ctx, g, []location{{"bench", "bench"}}, s)
	if err != nil {
		return proxy{}, err
	}
	e := edges[0]
	for i, o := range b.origins {
		if err := e.register(ctx, benchService, o.name, o.address, releases[i]); err != nil {
			return proxy{}, err
		}
	}
	return proxy{e.process, e.target, e.log, edges}, nil // the access log goes to standard output
}

// goProxy does the job with httputil.ReverseProxy. Its pool of idle connections is as large
// as those of the other proxies. Everything else has the defaults.
type goProxy struct{ job }

func (p *goProxy) serve() error {
	transport := &http.Transport{MaxIdleConns: 4096, MaxIdleConnsPerHost: 1024, IdleConnTimeout: 300 * time.Second, DisableCompression: true}
	server := &http.Server{
		Addr: p.Address, Protocols: p.only(), TLSConfig: &tls.Config{MinVersion: tls.VersionTLS13},
		Handler:           &httputil.ReverseProxy{Rewrite: p.rewrite, Transport: transport},
		ReadHeaderTimeout: time.Minute, IdleTimeout: 300 * time.Second,
		ErrorLog: log.New(io.Discard, "", 0), // it would log every closed connection
	}
	if p.TLS {
		return server.ListenAndServeTLS(p.PairFile, p.PairFile)
	}
	return server.ListenAndServe()
}

func (p *goProxy) rewrite(r *httputil.ProxyRequest) {
	client, _, _ := net.SplitHostPort(r.In.RemoteAddr)
	r.SetXForwarded()
	r.Out.Header.Set("X-Real-IP", client)
	r.Out.Header.Set("X-Request-ID", rand.Text())
	r.Out.Host = r.In.Host
	r.Out.URL.Scheme, r.Out.URL.Host = "http", p.Stable
	if r.In.Header.Get(tagHeader) == p.Tag {
		r.Out.URL.Host = p.Canary
	}
}

package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// ClientOptions configure a [Client].
type ClientOptions struct {
	// Name identifies the client in metrics and logs.
	Name string
	// CAFile is a PEM file with the CAs of servers. Defaults to the system's CAs.
	CAFile string
	// SystemRoots trusts the system's CAs in addition to CAFile.
	SystemRoots bool
	// ServerName, if set, replaces the name that is passed to Config.
	ServerName string
	// Pair is the client certificate, if any.
	Pair Pair
	// Now is the clock for checking the validity of certificates. Defaults to time.Now.
	Now func() time.Time
	// Registerer registers the metrics. It may be nil.
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Client provides the TLS settings for connections to upstreams, which are always verified.
type Client struct {
	watcher
	opts    ClientOptions
	current atomic.Pointer[clientState]
}

// clientState is the content of the files between two reloads.
type clientState struct {
	roots       *x509.CertPool // nil: the system's
	certificate *tls.Certificate
	sessions    tls.ClientSessionCache
}

// NewClient reads the files, as [New] does.
func NewClient(opts ClientOptions) (*Client, error) {
	c := &Client{opts: opts}
	c.watcher = watcher{name: opts.Name, log: opts.Log, apply: c.swap}
	var pairs []Pair
	if opts.Pair != (Pair{}) {
		pairs = []Pair{opts.Pair}
	}
	if err := c.load(pairs, opts.CAFile, opts.Now, opts.Registerer); err != nil {
		return nil, err
	}
	return c, nil
}

// Config returns the configuration for connections to serverName that offer protocols by ALPN. It
// can be kept: each handshake uses the current content of the files.
func (c *Client) Config(serverName string, protocols ...string) *tls.Config {
	serverName = cmp.Or(c.opts.ServerName, serverName)
	return &tls.Config{
		ServerName: serverName, NextProtos: protocols, MinVersion: tls.VersionTLS12, CipherSuites: modernSuites(),
		// RootCAs cannot be reloaded. verify uses the current CAs, also for resumed sessions.
		InsecureSkipVerify:          true,
		VerifyConnection:            func(state tls.ConnectionState) error { return c.verify(serverName, state) },
		GetClientCertificate:        func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.current.Load().certificate, nil },
		ClientSessionCache:          sessions{c},
		DynamicRecordSizingDisabled: true,
	}
}

// verify checks a server's certificate chain as crypto/tls does.
func (c *Client) verify(serverName string, state tls.ConnectionState) error {
	opts := x509.VerifyOptions{Roots: c.current.Load().roots, DNSName: serverName, Intermediates: x509.NewCertPool()}
	if c.opts.Now != nil {
		opts.CurrentTime = c.opts.Now()
	}
	for _, certificate := range state.PeerCertificates[1:] {
		opts.Intermediates.AddCert(certificate)
	}
	_, err := state.PeerCertificates[0].Verify(opts)
	if err != nil && c.opts.SystemRoots {
		opts.Roots = nil
		_, err = state.PeerCertificates[0].Verify(opts)
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
	}
	return nil
}

// sessions caches the sessions since the last reload. Older ones have the previous certificate.
type sessions struct{ c *Client }

var _ tls.ClientSessionCache = sessions{}

// Get implements [tls.ClientSessionCache].
func (s sessions) Get(key string) (*tls.ClientSessionState, bool) {
	return s.c.current.Load().sessions.Get(key)
}

// Put implements [tls.ClientSessionCache].
func (s sessions) Put(key string, state *tls.ClientSessionState) {
	s.c.current.Load().sessions.Put(key, state)
}

// swap activates the files that were read last.
func (c *Client) swap() {
	next := &clientState{certificate: &tls.Certificate{}, sessions: tls.NewLRUClientSessionCache(0)}
	if c.authorities != nil {
		next.roots = c.authorities.value
	}
	if len(c.pairs) > 0 {
		next.certificate = c.pairs[0].value
	}
	c.current.Store(next)
}

// Package certs loads TLS certificates and CAs for listeners and for connections to upstreams, and
// reloads them when their files change. A reload affects neither open connections nor a listener's
// session tickets.
package certs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// ClientAuth is a listener's policy for client certificates.
type ClientAuth string

// The policies. The zero value means ClientAuthNone.
const (
	ClientAuthNone ClientAuth = "none"
	// ClientAuthRequest accepts clients without a certificate, but verifies any that is sent.
	ClientAuthRequest ClientAuth = "request"
	// ClientAuthRequire accepts only clients with a certificate that the CAs have signed.
	ClientAuthRequire ClientAuth = "require"
)

// Options configure a [Store].
type Options struct {
	// Name is the name of the listener, for metrics and logs.
	Name string
	// AcceptsHosts says that the store gets more certificates from [Store.SetHosts].
	AcceptsHosts bool
	// Pairs must not be empty without AcceptsHosts. The first is for clients that send no server name or an unknown
	// one. A name may have several certificates with different key types.
	Pairs []Pair
	// ClientCAFile is a PEM file with the CAs of clients. It is required unless ClientAuth is
	// none.
	ClientCAFile string
	ClientAuth   ClientAuth
	// RequireTLS13 rejects clients that offer only TLS 1.2. Older versions are always rejected.
	RequireTLS13 bool
	// Protocols are offered by ALPN, the preferred one first.
	Protocols []string
	// Interval is how often the files are polled. Defaults to 1 s.
	Interval time.Duration
	// Now is the clock for checking the validity of all certificates. Defaults to time.Now.
	Now func() time.Time
	// Registerer registers the metrics. It may be nil.
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

func (o *Options) validate() error {
	if len(o.Pairs) == 0 && !o.AcceptsHosts {
		return errors.New("a certificate store needs at least one certificate")
	}
	seen := make(map[string]bool)
	for _, p := range o.Pairs {
		if seen[p.CertFile] {
			return fmt.Errorf("certificate file %s is given twice", p.CertFile)
		}
		seen[p.CertFile] = true
	}
	switch o.ClientAuth {
	case "", ClientAuthNone:
		if o.ClientCAFile != "" {
			return errors.New("a CA file for clients is set, but client authentication is none")
		}
	case ClientAuthRequest, ClientAuthRequire:
		if o.ClientCAFile == "" {
			return fmt.Errorf("client authentication %q needs a CA file", o.ClientAuth)
		}
	default:
		return fmt.Errorf("client authentication: found %q, allowed none, request or require", o.ClientAuth)
	}
	return nil
}

// Store holds a listener's certificates.
type Store struct {
	watcher
	opts   Options
	config *tls.Config
	names  atomic.Pointer[names]
	hosts  atomic.Pointer[names]      // from SetHosts
	mutual atomic.Pointer[tls.Config] // config with the current CAs; nil without client certificates
}

// New reads the files, and returns an error if one cannot be used. A certificate that is not valid
// now only causes a warning, so that other names and cleartext are still served. Call Run to
// follow changes of the files.
func New(opts Options) (*Store, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	s := &Store{opts: opts}
	s.hosts.Store(new(names))
	s.watcher = watcher{name: opts.Name, log: opts.Log, interval: opts.Interval, apply: s.swap}
	if err := s.load(opts.Pairs, opts.ClientCAFile, opts.Now, opts.Registerer); err != nil {
		return nil, err
	}
	s.config = s.newConfig()
	if s.authorities != nil {
		s.config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.mutual.Load(), nil }
	}
	return s, nil
}

func (s *Store) newConfig() *tls.Config {
	clientAuth := map[ClientAuth]tls.ClientAuthType{ClientAuthRequest: tls.VerifyClientCertIfGiven, ClientAuthRequire: tls.RequireAndVerifyClientCert}
	minVersion := uint16(tls.VersionTLS12)
	if s.opts.RequireTLS13 {
		minVersion = tls.VersionTLS13
	}
	return &tls.Config{
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			files := s.names.Load()
			list := files.find(hello.ServerName)
			if list == nil {
				list = s.hosts.Load().find(hello.ServerName)
			}
			if list == nil {
				list = files.fallback
			}
			return pick(list, hello), nil
		},
		ClientAuth:   clientAuth[s.opts.ClientAuth],
		MinVersion:   minVersion,
		CipherSuites: modernSuites(),
		NextProtos:   s.opts.Protocols,
		Time:         s.opts.Now,
		// A response takes one record and one write. By default, records in the first 128 KiB of a
		// connection are as small as packets. nginx also uses 16 KiB (ssl_buffer_size).
		DynamicRecordSizingDisabled: true,
	}
}

// modernSuites returns the cipher suites of TLS 1.2 with forward secrecy and authenticated
// encryption. RFC 9113, appendix A, forbids the others for HTTP/2. TLS 1.3 has no others.
func modernSuites() []uint16 {
	return []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
	}
}

// SetHosts replaces the certificates for the names that the files do not cover, if the store
// accepts them. The names are in lower case, exact or "*.example.com".
func (s *Store) SetHosts(byName map[string][]*tls.Certificate) {
	if s.opts.AcceptsHosts {
		s.hosts.Store(sortedNames(byName))
	}
}

// Name returns the name of the store's listener.
func (s *Store) Name() string { return s.opts.Name }

// Status describes one certificate of a store.
type Status struct {
	CertFile string
	NotAfter time.Time // of the active certificate
	// Rejected is why the current content of the files is not in use, or "" if it is.
	Rejected string
}

// Status returns the status of every pair, in the order of Options.Pairs.
func (s *Store) Status() []Status {
	list := make([]Status, len(s.pairs))
	for i, p := range s.pairs {
		list[i] = *p.status.Load()
	}
	return list
}

// Config returns the listener's configuration. It is always the same one, so session tickets stay
// valid when certificates change. Their keys are rotated daily.
func (s *Store) Config() *tls.Config { return s.config }

// swap activates the files that were read last.
func (s *Store) swap() {
	list := make([]*tls.Certificate, len(s.pairs))
	for i, p := range s.pairs {
		list[i] = p.value
	}
	s.names.Store(newNames(list))
	if s.authorities != nil {
		// crypto/tls still takes the keys of session tickets from s.config.
		config := s.newConfig()
		config.ClientCAs = s.authorities.value
		s.mutual.Store(config)
	}
}

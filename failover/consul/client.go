package consul

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/federation"
)

const (
	dialTimeout = time.Second
	idleTimeout = 30 * time.Second
	// maxResponseBytes protects against a broken agent. An entry takes about 2 KiB.
	maxResponseBytes = maxEntries * 4 << 10
	maxHeaderBytes   = 64 << 10
)

// connect creates the client of the agent.
func (p *Publisher) connect() (err error) {
	if p.token, err = newToken(p.opts.TokenFile, p.opts.Log); err != nil {
		return err
	}
	dialer := &net.Dialer{Timeout: dialTimeout}
	p.transport = &http.Transport{ // no proxy and no HTTP/2, since the agent is local
		DialContext:            dialer.DialContext,
		TLSHandshakeTimeout:    dialTimeout,
		IdleConnTimeout:        idleTimeout,
		MaxIdleConnsPerHost:    2, // one to watch and one to publish
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
	u, err := url.Parse(p.opts.Address)
	plain := err == nil && u.User == nil && u.RawQuery == "" && u.Fragment == ""
	switch {
	case plain && u.Scheme == "unix" && u.Host == "" && u.Path != "":
		u.Scheme, u.Host = "http", "localhost"
		p.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", u.Path)
		}
	case !plain, u.Scheme != "http" && u.Scheme != "https", u.Hostname() == "", u.Port() == "", len(u.Path) > 1:
		return fmt.Errorf("address %s: allowed http://host:port, https://host:port or unix:///path", federation.Quote(p.opts.Address))
	}
	if p.transport.TLSClientConfig, err = p.opts.tls(); err != nil {
		return err
	}
	p.client, err = api.NewClient(&api.Config{
		Address: u.Host,
		Scheme:  u.Scheme,
		Token:   "placeholder", // keeps the client from reading the environment; authTransport replaces it
		HttpClient: &http.Client{
			Transport:     authTransport{token: p.token, next: p.transport},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	})
	return err
}

func (o Options) tls() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile != "" {
		pem, err := os.ReadFile(o.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read certificate authority: %w", err)
		}
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("certificate authority %s: no certificate in it", o.CAFile)
		}
	}
	if o.CertFile == "" {
		return cfg, nil
	}
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(o.CertFile, o.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("load client certificate: %w", err)
		}
		return &pair, nil
	}
	_, err := cfg.GetClientCertificate(nil)
	return cfg, err
}

// authTransport sends the configured token. It removes the token, namespace and partition that
// consul/api takes from the environment.
type authTransport struct {
	token *token
	next  http.RoundTripper
}

var _ http.RoundTripper = authTransport{}

// RoundTrip also limits the size of the response.
func (t authTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.Header.Del("X-Consul-Token")
	if text := t.token.current(); text != "" {
		request.Header.Set("X-Consul-Token", text)
	}
	query := request.URL.Query()
	query.Del("ns")
	query.Del("partition")
	request.URL.RawQuery = query.Encode()
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxResponseBytes)
	return response, nil
}

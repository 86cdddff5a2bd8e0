package health

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// maxIdleConns limits the connections kept between probes. In a small federation every
	// probe reuses one. In a large one, probes reconnect and memory stays bounded.
	maxIdleConns = 256
	// maxProbeBody is how much of a body is read so that the connection can be reused.
	maxProbeBody = 4 << 10
	// maxProbeHeader limits a response's header.
	maxProbeHeader = 16 << 10
)

// prober sends probes.
type prober struct {
	opts  Probing
	http1 *http.Transport
	http2 *http.Transport
}

func newProber(opts Probing) *prober {
	transport := func(protocols func(*http.Protocols)) *http.Transport {
		t := &http.Transport{
			DialContext:            opts.Dial,
			TLSHandshakeTimeout:    opts.Timeout,
			TLSClientConfig:        opts.TLS.Clone(),
			DisableCompression:     true,
			MaxIdleConns:           maxIdleConns,
			MaxIdleConnsPerHost:    1,
			IdleConnTimeout:        max(3*opts.Interval, 5*time.Second),
			MaxResponseHeaderBytes: maxProbeHeader,
			Protocols:              new(http.Protocols),
		}
		protocols(t.Protocols)
		return t
	}
	return &prober{
		opts:  opts,
		http1: transport(func(p *http.Protocols) { p.SetHTTP1(true) }),
		http2: transport(func(p *http.Protocols) { p.SetHTTP2(true); p.SetUnencryptedHTTP2(true) }),
	}
}

func (p *prober) close() {
	p.http1.CloseIdleConnections()
	p.http2.CloseIdleConnections()
}

// probe sends one probe. As in Kubernetes, an HTTP status from 200 to 399 is a success.
// Redirects are not followed. An error names the request and its outcome.
func (p *prober) probe(ctx context.Context, i *federation.Instance, check Check) (err error) {
	if p.opts.ConnectOnly || check.Kind == CheckTCP || i.Local() {
		conn, err := p.opts.Dial(ctx, "tcp", i.Address)
		if err != nil {
			return noAnswer("connect "+i.Address, p.opts.Timeout, err)
		}
		return conn.Close()
	}
	transport, scheme := p.http1, "http"
	if isHTTP2(i.Protocol) {
		transport = p.http2
	}
	if i.Protocol.TLS() {
		scheme = "https"
	}
	path, description := check.Path, "GET "+check.Path
	if check.Kind == CheckGRPC {
		path, description = grpcCheckPath, grpcCheckPath[1:]
	}
	target, err := url.Parse(scheme + "://" + i.Address + path)
	if err != nil {
		return fmt.Errorf("probe %s: %w", i.Address, err)
	}
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	request := (&http.Request{
		Method: http.MethodGet,
		URL:    target,
		Host:   i.Address,
		// An edge that gets the probe instead of an instance does not forward it.
		Header: http.Header{"User-Agent": {"grayfed-health"}, "X-Gray-Probe": {i.Address}},
	}).WithContext(ctx)
	if check.Kind == CheckGRPC {
		makeGRPCCheck(request)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		if !connected.Load() {
			description = "connect " + i.Address
		}
		return noAnswer(description, p.opts.Timeout, err)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxProbeBody))
	if err = cmp.Or(err, response.Body.Close()); err != nil {
		return noAnswer(description, p.opts.Timeout, err)
	}
	problem := ""
	switch {
	case check.Kind == CheckGRPC:
		problem = grpcProblem(response, body, check.Optional)
	case response.StatusCode < 200 || response.StatusCode > 399:
		problem = strconv.Itoa(response.StatusCode)
	}
	if problem != "" {
		return &probeError{request: description, outcome: problem}
	}
	return nil
}

func isHTTP2(p federation.Protocol) bool { return p == federation.H2C || p == federation.H2 }

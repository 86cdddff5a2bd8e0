package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/redirect"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/listen"
)

// dataListeners is where clients connect: the listeners, and the codecs that they share.
type dataListeners struct {
	engine1   *http1.Engine
	engine2   *http2.Engine
	codec1    *http1.Server
	codec2    *http2.Server
	redirects []*http1.Server // one for each listener that redirects
	listeners []*listen.Listener
	stores    []*certs.Store
}

// openData binds the listeners and makes the codecs behind them.
func (e *Edge) openData(ctx context.Context, reg prometheus.Registerer) error {
	d := &e.data
	var err error
	if d.codec1, err = e.newHTTP1(pingHandler{e.gateway, e.notReady}); err != nil {
		return err
	}
	if d.codec2, err = e.newHTTP2(pingHandler{e.gateway, e.notReady}); err != nil {
		return err
	}
	for _, l := range e.bootstrap.DataListeners() {
		if err := e.openListener(ctx, l, reg); err != nil {
			return fmt.Errorf("listener %s: %w", l.Name, err)
		}
	}
	return nil
}

func (e *Edge) openListener(ctx context.Context, l config.Listener, reg prometheus.Registerer) error {
	d := &e.data
	opts := listen.Options{
		Name: l.Name, Address: l.Address, MaxConnections: l.MaxConnections,
		HTTP1: d.codec1, ProxyFrom: l.ProxyFrom, HeadTimeout: e.bootstrap.Listen.Timeouts.ReadHeader,
		Registerer: reg, Log: e.log, OnPanic: e.panics.of("listener"),
	}
	protocols := []string{"http/1.1"}
	if l.HTTP2 {
		opts.HTTP2 = d.codec2
		protocols = []string{"h2", "http/1.1"}
	}
	if l.RedirectHTTPS != 0 {
		handler, err := redirect.New(l.RedirectHTTPS)
		if err != nil {
			return err
		}
		codec, err := e.newHTTP1(handler)
		if err != nil {
			return err
		}
		d.redirects = append(d.redirects, codec)
		opts.HTTP1, opts.HTTP2 = codec, nil
	}
	if l.TLS != nil {
		store, err := certs.New(certsOptions(l, protocols, reg, e))
		if err != nil {
			return err
		}
		d.stores = append(d.stores, store)
		opts.TLS = store.Config()
	}
	listener, err := listen.Open(ctx, opts)
	if err != nil {
		return err
	}
	d.listeners = append(d.listeners, listener)
	e.opened.push("listener "+l.Name, listener.Close)
	return nil
}

func certsOptions(l config.Listener, protocols []string, reg prometheus.Registerer, e *Edge) certs.Options {
	opts := certs.Options{
		Name: l.Name, ClientCAFile: l.TLS.ClientCAFile, ClientAuth: certs.ClientAuth(l.TLS.ClientAuth),
		Protocols: protocols, Registerer: reg, Log: e.log, Now: e.now,
	}
	for _, c := range l.TLS.Certificates {
		opts.Pairs = append(opts.Pairs, certs.Pair{CertFile: c.CertFile, KeyFile: c.KeyFile})
	}
	return opts
}

func (e *Edge) newHTTP1(handler exchange.Handler) (*http1.Server, error) {
	l := e.bootstrap.Listen
	server, err := http1.NewServer(http1.Options{
		Handler:      handler,
		Engine:       e.data.engine1,
		HeadTimeout:  l.Timeouts.ReadHeader,
		BodyTimeout:  l.Timeouts.Body,
		IdleTimeout:  l.Timeouts.Idle,
		WriteTimeout: l.Timeouts.Write,
		MaxHeadBytes: l.Limits.MaxHeaderBytes,
		MaxFields:    l.Limits.MaxHeaders,
		MinBodyRate:  cmp.Or(l.Limits.MinBodyRate, -1),
	})
	if err != nil {
		return nil, fmt.Errorf("http/1 codec: %w", err)
	}
	return server, nil
}

func (e *Edge) newHTTP2(handler exchange.Handler) (*http2.Server, error) {
	l := e.bootstrap.Listen
	server, err := http2.NewServer(http2.Options{
		Handler:      handler,
		Engine:       e.data.engine2,
		HeadTimeout:  l.Timeouts.ReadHeader,
		BodyTimeout:  l.Timeouts.Body,
		IdleTimeout:  l.Timeouts.Idle,
		WriteTimeout: l.Timeouts.Write,
		MaxHeadBytes: l.Limits.MaxHeaderBytes,
		MaxFields:    l.Limits.MaxHeaders,
		MinBodyRate:  cmp.Or(l.Limits.MinBodyRate, -1),
	})
	if err != nil {
		return nil, fmt.Errorf("http/2 codec: %w", err)
	}
	return server, nil
}

// mainListener is the one that other edges are told of.
func (d *dataListeners) mainListener() *listen.Listener { return d.listeners[0] }

// refused returns the number of connections that found no room at a listener.
func (d *dataListeners) refused() uint64 {
	refused := uint64(0)
	for _, l := range d.listeners {
		refused += l.Stats().Rejected
	}
	return refused
}

// viewTimeout is how long an edge that starts lets clients wait for its first
// view of the federation. One kept from before is used after a second without
// etcd.
const viewTimeout = 5 * time.Second

// awaitView waits until requests can be decided on; false: ctx ended before.
// An edge that has never seen the federation does not wait for ever: what its
// routes say of upstreams by URL it can serve.
func (e *Edge) awaitView(ctx context.Context) bool {
	limit := time.NewTimer(viewTimeout)
	defer limit.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-e.hasView:
	case <-limit.C:
		e.log.Warn("edge takes requests without a view of the federation", "edge", e.self.ID, "reason", e.notReady())
	}
	return true
}

// serve accepts on all listeners, from the first view of the federation on,
// until ctx ends, and returns when the requests that it has let in have ended or
// been cut. Who connects before waits in the system's backlog: refused, or
// answered that no instance is known, the request would be lost.
func (e *Edge) serve(ctx context.Context) error {
	listeners := e.data.listeners
	if e.peer.listener != nil {
		listeners = append(slices.Clip(listeners), e.peer.listener)
	}
	ended := make(chan error, len(listeners))
	waiting := 0
	if e.awaitView(ctx) {
		for _, l := range listeners {
			go func() { ended <- l.Run() }()
		}
		waiting = len(listeners)
	}
	var errs []error
	select {
	case err := <-ended:
		waiting--
		errs = append(errs, err)
	case <-ctx.Done():
	}
	closed := make(chan error, len(listeners))
	for _, l := range listeners {
		go func() { closed <- l.Close() }()
	}
	for range listeners {
		errs = append(errs, <-closed)
	}
	return errors.Join(append(errs, e.drain(ended, waiting))...)
}

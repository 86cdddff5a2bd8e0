package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/redirect"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/listen"
)

// dataListeners holds the listeners for clients and the codecs that they share.
type dataListeners struct {
	engine    *codec.Engine
	codec1    *http1.Server
	codec2    *http2.Server
	redirects []*http1.Server // one for each listener that redirects
	listeners []*listen.Listener
	stores    []*certs.Store // including that of the peer listener
}

// openDataListeners binds the listeners and makes the codecs behind them.
func (e *Edge) openDataListeners(ctx context.Context) error {
	d := &e.data
	var err error
	if d.codec1, err = http1.NewServer(e.serverOptions(pingHandler{e.gateway, e.notReady})); err != nil {
		return err
	}
	if d.codec2, err = http2.NewServer(e.serverOptions(pingHandler{e.gateway, e.notReady})); err != nil {
		return err
	}
	for _, l := range e.bootstrap.DataListeners() {
		if err := e.openListener(ctx, l); err != nil {
			return fmt.Errorf("listener %s: %w", l.Name, err)
		}
	}
	return nil
}

func (e *Edge) openListener(ctx context.Context, l config.Listener) error {
	d := &e.data
	opts := listen.Options{
		Name: l.Name, Address: l.Address, MaxConnections: l.MaxConnections,
		HTTP1: d.codec1, ProxyFrom: l.ProxyFrom, HeadTimeout: e.bootstrap.Listen.Timeouts.ReadHeader,
		Registerer: e.metrics, Log: e.log, OnPanic: e.onPanic("listener"),
	}
	protocols := []string{"http/1.1"}
	if l.HTTP2 {
		opts.HTTP2 = d.codec2
		protocols = []string{"h2", "http/1.1"}
	}
	if l.RedirectHTTPS != 0 {
		toHTTPS, err := redirect.New(l.RedirectHTTPS)
		if err != nil {
			return err
		}
		codec, err := http1.NewServer(e.serverOptions(e.gateway.ReplyHandler(toHTTPS)))
		if err != nil {
			return err
		}
		d.redirects = append(d.redirects, codec)
		opts.HTTP1, opts.HTTP2 = codec, nil
	}
	if l.TLS != nil {
		server := certs.Options{Name: l.Name, ClientCAFile: l.TLS.ClientCAFile, ClientAuth: certs.ClientAuth(l.TLS.ClientAuth), Protocols: protocols}
		server.AcceptsHosts = l.TLS.FromDocuments
		server.RequireTLS13 = l.TLS.MinVersion == "1.3"
		for _, c := range l.TLS.Certificates {
			server.Pairs = append(server.Pairs, certs.Pair{CertFile: c.CertFile, KeyFile: c.KeyFile})
		}
		store, err := e.newTLSStore(server)
		if err != nil {
			return err
		}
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

// rejected returns the number of connections that were closed because a listener was at its limit.
func (d *dataListeners) rejected() (n uint64) {
	for _, l := range d.listeners {
		n += l.Stats().Rejected
	}
	return n
}

func (e *Edge) serverOptions(handler exchange.Handler) codec.ServerOptions {
	l := e.bootstrap.Listen
	return codec.ServerOptions{
		Handler:      handler,
		Engine:       e.data.engine,
		HeadTimeout:  l.Timeouts.ReadHeader,
		BodyTimeout:  l.Timeouts.Body,
		IdleTimeout:  l.Timeouts.Idle,
		WriteTimeout: l.Timeouts.Write,
		MaxHeadBytes: l.Limits.MaxHeaderBytes,
		MaxFields:    l.Limits.MaxHeaders,
		MinBodyRate:  cmp.Or(l.Limits.MinBodyRate, -1),
	}
}

// mainListener returns the listener that is advertised to other edges.
func (d *dataListeners) mainListener() *listen.Listener { return d.listeners[0] }

// allListeners returns the data listeners and the peer listener.
func (e *Edge) allListeners() []*listen.Listener {
	if e.peer.listener == nil {
		return e.data.listeners
	}
	return append(slices.Clip(e.data.listeners), e.peer.listener)
}

// viewTimeout is how long a starting edge waits for its first view of the federation. Without one
// it can still serve upstreams that are URLs. A cached view is used after a second without etcd.
const viewTimeout = 5 * time.Second

// awaitView waits for the first view, viewTimeout or the end of ctx.
func (e *Edge) awaitView(ctx context.Context) (timedOut bool) {
	select {
	case <-e.hasView:
	case <-ctx.Done():
	case <-time.After(viewTimeout):
		return true
	}
	return false
}

// serve accepts connections until ctx ends, then drains them. Until the first view of the
// federation, clients wait in the kernel's backlog, because their requests would otherwise fail.
func (e *Edge) serve(ctx context.Context) error {
	listeners := e.allListeners()
	ended := make(chan error, len(listeners))
	waiting := 0
	if e.awaitView(ctx) {
		e.log.Warn("edge accepts requests without a view of the federation", "edge", e.self.ID, "reason", e.notReady())
	}
	if ctx.Err() == nil {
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

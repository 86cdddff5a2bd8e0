// Package admin serves the HTTP API of one edge: package api has the words,
// openapi.json the contract. It decides nothing: reads are answered from the
// edge's own snapshot, writes go to the [Registry].
package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/time/rate"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/http1"
)

// Server is the HTTP API of one edge.
type Server struct {
	opts        Options
	log         *slog.Logger
	tokens      *tokens      // nil: none are asked for
	certificate *certs.Store // nil: cleartext
	reloading   sync.Mutex   // serializes reloads of tokens
	metrics     *metrics
	router      *mux.Router
	endpoints   map[string]*endpoint // by the name of their route
	bodies      bodies
	writes      writeLimits
	scrape      http.Handler // of /metrics

	engine      *http1.Engine
	api, health *listener // nil before Open; health also without address
	// stopping is closed when Run shuts down: what would never end by itself
	// ends.
	stopping  chan struct{}
	timeouts  timeouts
	keepAlive time.Duration // between comments in the events
	// maxConnections is the limit of each listener.
	maxConnections int
}

// New checks the options and reads certificate and tokens. It opens no socket.
func New(o Options) (*Server, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		opts: o, log: o.Log, engine: http1.NewEngine(), stopping: make(chan struct{}), timeouts: defaultTimeouts(), keepAlive: eventKeepAlive,
		maxConnections: defaultMaxConnections(),
		writes:         writeLimits{burst: max(o.MaxInstances, minWriteBurst), services: make(map[string]*rate.Limiter)},
	}
	s.engine.OnPanic = o.OnPanic
	var err error
	if o.TokensFile != "" {
		if s.tokens, err = openTokens(o.TokensFile, o.Log); err != nil {
			return nil, err
		}
	}
	if o.CertFile != "" || o.KeyFile != "" {
		s.certificate, err = certs.New(certs.Options{
			Name: "admin.address", Pairs: []certs.Pair{{CertFile: o.CertFile, KeyFile: o.KeyFile}},
			Protocols: []string{"http/1.1"}, Registerer: o.Registerer, Log: o.Log,
		})
		if err != nil {
			return nil, err
		}
	}
	if s.metrics, err = newMetrics(o.Registerer, s); err != nil {
		return nil, fmt.Errorf("admin metrics: %w", err)
	}
	s.scrape = promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})
	s.router, s.endpoints = newRouter()
	return s, nil
}

// Open binds the listeners, so that a taken port is known before anything else
// is started. The error names the address.
func (s *Server) Open(ctx context.Context) error {
	var config *tls.Config
	if s.certificate != nil {
		config = s.certificate.Config()
	}
	api, err := s.open(ctx, "admin.address", s.opts.Address, config, s.serveAPI)
	if err != nil {
		return fmt.Errorf("admin listener: %w", err)
	}
	var health *listener
	if s.opts.HealthAddress != "" {
		if health, err = s.open(ctx, "admin.health_address", s.opts.HealthAddress, nil, s.serveHealth); err != nil {
			return errors.Join(fmt.Errorf("admin health listener: %w", err), api.Close())
		}
	}
	s.api, s.health = api, health
	return nil
}

// Address is where the API is, once it is open.
func (s *Server) Address() net.Addr { return s.api.Address() }

// HealthAddress is where the health listener is, once it is open; nil when
// there is none.
func (s *Server) HealthAddress() net.Addr {
	if s.health == nil {
		return nil
	}
	return s.health.Address()
}

// listeners are those that are open.
func (s *Server) listeners() []*listener {
	return slices.DeleteFunc([]*listener{s.api, s.health}, func(l *listener) bool { return l == nil })
}

// Close releases the listeners of a server that is not run; after Run it does
// nothing.
func (s *Server) Close() error {
	var errs []error
	for _, l := range s.listeners() {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// Run serves until ctx ends, then lets running requests finish for 5 s. It
// opens the listeners when Open was not called. It runs once.
func (s *Server) Run(ctx context.Context) error {
	if s.api == nil {
		if err := s.Open(ctx); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	if s.tokens != nil {
		running.Go(func() { s.watchTokens(ctx) })
	}
	if s.certificate != nil {
		running.Go(func() { _ = s.certificate.Run(ctx) }) // it returns nil
	}
	for _, l := range s.listeners() {
		running.Go(func() { cancel(l.run()) })
	}
	serving, served := context.WithCancel(context.Background())
	var engine sync.WaitGroup
	engine.Go(func() { _ = s.engine.Run(serving) }) // it returns nil
	<-ctx.Done()
	close(s.stopping)
	err := s.shutDown()
	running.Wait()
	served()
	engine.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) && !errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	return err
}

// shutDown lets running requests finish, and cuts those that do not.
func (s *Server) shutDown() error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	listeners := s.listeners()
	errs := make([]error, len(listeners))
	var stopping sync.WaitGroup
	for n, l := range listeners {
		stopping.Go(func() {
			errs[n] = l.Close()
			if l.codec.Drain(ctx) != nil { // no error: anybody can send half a request
				s.log.Warn("requests of the API did not end in time and were cut", "address", l.Address().String())
			}
		})
	}
	stopping.Wait()
	return errors.Join(errs...)
}

func (s *Server) watchTokens(ctx context.Context) {
	for ticks := time.Tick(time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			s.reloadTokens()
		}
	}
}

// reloadTokens also ends the requests of removed tokens, such as event streams.
func (s *Server) reloadTokens() {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.tokens.reload()
	s.api.places.CloseUnless(s.tokens.has) // every time: a request may have raced with the last reload
}

// Reload applies changes of the tokens and the certificate immediately.
func (s *Server) Reload() {
	if s.tokens != nil {
		s.reloadTokens()
	}
	if s.certificate != nil {
		s.certificate.Reload()
	}
}

// Package admin serves the HTTP API of one edge. Package api has its types, and openapi.json
// describes it. Reads are answered from the edge's own snapshot; writes go to the [Registry].
package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/time/rate"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/codec"
)

// Server is the HTTP API of one edge.
type Server struct {
	opts        Options
	tokens      *tokens      // nil without a tokens file
	certificate *certs.Store // nil: cleartext
	reloading   sync.Mutex   // serializes reloads of tokens
	requests    *prometheus.CounterVec
	router      *mux.Router
	endpoints   map[string]map[string]*endpoint // by path and method
	bodies      budget[*bodyReader]
	writes      writeLimits
	scrape      http.Handler // of /metrics

	historyReaders sync.Map // hashes of the register tokens with a history request in progress
	proposers      sync.Map // by the hash of a token: a 1-buffered channel, full while it has a proposal in memory

	engine      *codec.Engine
	api, health *listener // nil before Open; health also without address
	// stopping is closed when Run shuts down, which ends event streams.
	stopping  chan struct{}
	timeouts  timeouts
	keepAlive time.Duration // interval of keepalives in event streams
	// maxConnections is the limit of each listener.
	maxConnections int
}

// New checks the options and reads certificate and tokens. It opens no socket.
func New(o Options) (*Server, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		opts: o, engine: codec.NewEngine(), stopping: make(chan struct{}), keepAlive: eventKeepAlive,
		timeouts:       timeouts{head: 10 * time.Second, read: 15 * time.Second, write: 30 * time.Second, idle: 2 * time.Minute},
		bodies:         budget[*bodyReader]{limit: maxBodies},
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
	s.registerMetrics()
	s.scrape = promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})
	s.router, s.endpoints = newRouter()
	return s, nil
}

// Open binds the listeners, so that a port in use is reported before anything starts.
func (s *Server) Open(ctx context.Context) error {
	var config *tls.Config
	if s.certificate != nil {
		config = s.certificate.Config()
	}
	api, err := s.open(ctx, "admin.address", s.opts.Address, config, (*Server).serveAPI)
	if err != nil {
		return fmt.Errorf("admin listener: %w", err)
	}
	var health *listener
	if s.opts.HealthAddress != "" {
		if health, err = s.open(ctx, "admin.health_address", s.opts.HealthAddress, nil, (*Server).serveHealth); err != nil {
			return errors.Join(fmt.Errorf("admin health listener: %w", err), api.Close())
		}
	}
	s.api, s.health = api, health
	return nil
}

// Address returns the address of the API, after Open.
func (s *Server) Address() net.Addr { return s.api.Address() }

// HealthAddress returns the address of the health listener, after Open, or nil if there is none.
func (s *Server) HealthAddress() net.Addr {
	if s.health == nil {
		return nil
	}
	return s.health.Address()
}

// listeners returns the listeners that Open has bound.
func (s *Server) listeners() []*listener {
	return slices.DeleteFunc([]*listener{s.api, s.health}, func(l *listener) bool { return l == nil })
}

// Close closes the listeners. After Run it does nothing.
func (s *Server) Close() error {
	errs := make([]error, len(s.listeners()))
	var closing sync.WaitGroup // each listener waits for its last handshakes
	for n, l := range s.listeners() {
		closing.Go(func() { errs[n] = l.Close() })
	}
	closing.Wait()
	return errors.Join(errs...)
}

// Run serves until ctx ends, then gives requests in flight 5 s to finish. It calls Open if
// necessary. Call it once.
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
	serving, stopEngine := context.WithCancel(context.Background())
	var engine sync.WaitGroup
	engine.Go(func() { _ = s.engine.Run(serving) }) // it returns nil
	<-ctx.Done()
	close(s.stopping)
	err := s.Close()
	draining, stopDraining := context.WithTimeout(context.Background(), shutdownTimeout)
	defer stopDraining()
	for _, l := range s.listeners() {
		running.Go(func() {
			if l.codec.Drain(draining) != nil { // not an error of the edge: anybody can send half a request
				s.opts.Log.Warn("API requests did not end in time, closing their connections", "address", l.Address().String())
			}
		})
	}
	running.Wait()
	stopEngine()
	engine.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) && !errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	return err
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
	s.api.slots.CloseUnless(s.tokens.has) // every time: a request may have raced with the last reload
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

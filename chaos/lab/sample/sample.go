// Package sample is an instance of the lab's service: a small HTTP server that
// identifies itself in its responses and registers with the federation.
package sample

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/api/registrar"
	"github.com/grayfed/grayfed/federation"
)

const (
	// ttl is short, so that an instance that is killed is soon gone from a lab.
	ttl = 5 * time.Second
	// leaveTimeout limits draining and deregistering, each. A stopping lab waits for both.
	leaveTimeout = time.Second
)

// Options configures an instance.
type Options struct {
	Service string
	Zone    string
	Region  string
	Version string
	// ID stays the same across restarts. Defaults to "zone-version".
	ID     string
	Listen string   // ip:port; default a free port of 127.0.0.1
	Edges  []string // URLs of the edges' APIs, the nearest first
	// TokenFile and CAFile are the optional credentials for the edges' APIs.
	TokenFile string
	CAFile    string
	// BugPercent is the share of requests that get status 500, as from a version with a bug. The
	// health check still passes.
	BugPercent int
	// AddressFile, if set, receives the address once the instance listens.
	AddressFile string
	Output      io.Writer // the log
}

func (o *Options) validate() error {
	if o.Service == "" || o.Zone == "" || o.Version == "" || o.Output == nil {
		return errors.New("a sample instance needs a service, a zone, a version and an output")
	}
	o.ID, o.Listen = cmp.Or(o.ID, o.Zone+"-"+o.Version), cmp.Or(o.Listen, "127.0.0.1:0")
	return nil
}

// Run serves and keeps the instance registered until ctx ends; then it drains
// and deregisters it.
func Run(ctx context.Context, opts Options) error {
	if err := opts.validate(); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", opts.Listen)
	if err != nil {
		return fmt.Errorf("listen for requests: %w", err)
	}
	if opts.AddressFile != "" {
		part := opts.AddressFile + ".part" // renamed, so that a reader never sees half an address
		if err = os.WriteFile(part, []byte(listener.Addr().String()), 0o644); err == nil {
			err = os.Rename(part, opts.AddressFile)
		}
		if err != nil {
			return errors.Join(err, listener.Close())
		}
	}
	log := slog.New(slog.NewTextHandler(opts.Output, nil))
	lifetime := federation.Duration(ttl)
	registration, err := registrar.New(registrar.Options{
		Key: federation.Key{Service: opts.Service, ID: opts.ID},
		Registration: api.Registration{
			Zone: opts.Zone, Region: opts.Region, Version: opts.Version,
			Address: listener.Addr().String(), HealthPath: healthPath, TTL: &lifetime,
		},
		Edges: opts.Edges, TokenFile: opts.TokenFile, CAFile: opts.CAFile,
		Log: log,
	})
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	server := &http.Server{Handler: newHandler(opts), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	// Not cancelled with ctx: heartbeats continue during the drain.
	beating, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	registered := make(chan error, 1)
	go func() { registered <- registration.Run(beating) }()

	select {
	case <-ctx.Done():
	case err := <-registered:
		return errors.Join(err, server.Close(), ignoreClosed(<-served))
	case err := <-served:
		stop()
		return errors.Join(fmt.Errorf("serve requests: %w", err), <-registered)
	}
	drain, cancel := context.WithTimeout(beating, leaveTimeout)
	defer cancel()
	if err := errors.Join(registration.Drain(drain), registration.AwaitIdle(drain)); err != nil {
		log.Warn("drain did not finish, deregistering anyway", "error", err)
	}
	stop()
	leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := registration.Deregister(leave); err != nil {
		log.Warn("deregistration failed, the instance will expire after its TTL", "error", err)
	}
	// Requests that still run have had their time.
	return errors.Join(<-registered, server.Close(), ignoreClosed(<-served))
}

func ignoreClosed(err error) error {
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

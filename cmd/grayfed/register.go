package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/api/registrar"
	"github.com/grayfed/grayfed/federation"
)

// leaveTimeout limits deregistration. Without etcd, an edge needs 2 to 3 s to queue it.
const leaveTimeout = 5 * time.Second

// registration holds the flags of register.
type registration struct {
	credentials
	instance     federation.Instance
	protocol     string
	tags         []string
	ttl          time.Duration
	edges        []string
	port         int
	ready        readiness
	drainTimeout time.Duration
	stopTimeout  time.Duration
}

func newRegisterCommand() *cobra.Command {
	var r registration
	command := &cobra.Command{
		Use:   "register --service NAME --zone ZONE --port N [flags] -- PROGRAM [ARG...]",
		Short: "Run a program and register it as an instance",
		Long: `Runs PROGRAM, waits until it is ready, registers it with the first edge that answers,
and sends its heartbeats. If that edge dies, heartbeats go to another one until a nearer
edge answers again.

SIGINT and SIGTERM stop PROGRAM gracefully: edges stop sending it new requests, requests
in flight finish, PROGRAM gets SIGTERM, and the instance is deregistered. A second
signal kills PROGRAM. SIGHUP, SIGUSR1 and SIGUSR2 are forwarded. PROGRAM's standard input
is empty.

If PROGRAM crashes, edges immediately stop sending it requests, and count it as lost
capacity of its zone. The instance is removed after --ttl unless it registers again.

The exit code is PROGRAM's. It is 128 plus the signal's number if a signal ended PROGRAM,
127 if it was not found, and 126 if it is not executable.`,
		Example: `  grayfed register --service user-service --zone az1 --version v2-beta --port 8080 -- ./users --listen :8080
  grayfed register --service greeter --zone az1 --port 50051 --protocol h2c -- ./grpc-greeter
  grayfed register --service user-service --zone az1 --address 10.0.0.7:8080 --ready-path /healthz \
      --edges https://edge-az1:9081,https://edge-az2:9081 --token-file /run/secrets/grayfed -- ./users`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 0 || len(args) == 0 {
				return errors.New("write the program to run after --: grayfed register --service NAME --zone ZONE --port N -- PROGRAM [ARG...]")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			// Keep running if the log's reader exits. With signal.Ignore, PROGRAM would ignore SIGPIPE too.
			signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
			options, err := r.options(slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)))
			if err != nil {
				return err
			}
			keeper, err := registrar.New(options)
			if err != nil {
				return usageError(err)
			}
			// See startChild; run calls this on the main goroutine.
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			p, err := startChild(args, nil, cmd.OutOrStdout(), cmd.ErrOrStderr(), options.Log)
			if err != nil {
				return err
			}
			if err := r.run(cmd.Context(), p, keeper, options.Log); err != nil {
				return r.advise(err)
			}
			if code := p.code(); code != 0 {
				return exitError{code: code}
			}
			return nil
		},
	}
	r.flags(command)
	return command
}

func (r *registration) flags(command *cobra.Command) {
	flags := command.Flags()
	flags.SetInterspersed(false)
	flags.StringVar(&r.instance.Service, "service", "", "name of the service (required)")
	flags.StringVar(&r.instance.ID, "id", "", "id of the instance (default: host name and port)")
	flags.StringVar(&r.instance.Zone, "zone", "", "availability zone of the instance (required)")
	flags.StringVar(&r.instance.Region, "region", "", "region (default: that of the zone's edge)")
	flags.StringVar(&r.instance.Cluster, "cluster", "", "name of the instance's cluster")
	flags.StringVar(&r.instance.Version, "version", "", "version of PROGRAM; releases select instances by version and tags")
	flags.StringArrayVar(&r.tags, "tag", nil, "tag of the instance, NAME=VALUE (repeatable)")
	flags.StringVar(&r.protocol, "protocol", "http1", "protocol of PROGRAM: http1, https (HTTP/1.1 over TLS), h2c (HTTP/2 without TLS, also gRPC) or h2 (HTTP/2 over TLS)")
	flags.IntVar(&r.instance.Weight, "weight", federation.DefaultWeight, "share of requests relative to others, 0 to 1000")
	flags.IntVar(&r.instance.Capacity, "capacity", 0, "concurrent requests that PROGRAM can handle (default: not declared)")
	flags.StringVar(&r.instance.HealthPath, "health-path", "", "path for the edges' health checks (default: the service's, else /healthz; gRPC servers need none)")
	flags.DurationVar(&r.ttl, "ttl", api.DefaultTTL, "how long the instance stays registered without a heartbeat, 1s to 24h")
	flags.StringSliceVar(&r.edges, "edges", nil, "URLs of the edges' APIs, the nearest first (default: $"+edgeEnv+", else "+defaultEdge+")")
	flags.StringVar(&r.instance.Address, "address", "", "IP address and port at which edges reach PROGRAM (instead of --port)")
	flags.IntVar(&r.port, "port", 0, "port that PROGRAM listens on; the IP address is the one from which this host reaches the first edge")
	flags.StringVar(&r.ready.path, "ready-path", "", "path that must answer 2xx before the instance is registered (default: register it as soon as it listens)")
	flags.DurationVar(&r.ready.timeout, "ready-timeout", time.Minute, "how long PROGRAM may take until it is ready")
	flags.DurationVar(&r.drainTimeout, "drain-timeout", 10*time.Second, "how long requests in progress may take before PROGRAM gets SIGTERM")
	flags.DurationVar(&r.stopTimeout, "stop-timeout", 10*time.Second, "how long PROGRAM may take to end after SIGTERM before it is killed")
	r.register(command)
	completeWords(command, "protocol", "http1", "https", "h2c", "h2")
	for _, flag := range []string{"service", "id", "zone", "region", "cluster", "version", "tag", "health-path", "edges", "address", "ready-path"} {
		complete(command, flag, cobra.NoFileCompletions)
	}
}

// options validates the flags and returns the registrar's options.
func (r *registration) options(log *slog.Logger) (none registrar.Options, err error) {
	if len(r.edges) == 0 {
		r.edges = edgesFromEnv()
	}
	switch {
	case r.instance.Service == "":
		return none, usageError(errors.New("--service NAME is required"))
	case r.instance.Zone == "":
		return none, usageError(errors.New("--zone NAME is required"))
	case (r.instance.Address == "") == (r.port == 0):
		return none, usageError(errors.New("exactly one of --port N and --address IP:PORT is required"))
	}
	if r.ready.path != "" && !strings.HasPrefix(r.ready.path, "/") {
		return none, usageError(fmt.Errorf("--ready-path: found %q, allowed a path beginning with /", r.ready.path))
	}
	r.instance.Protocol = federation.Protocol(r.protocol)
	if r.protocol == "http1" {
		r.instance.Protocol = federation.HTTP1
	}
	if r.instance.Address == "" {
		if r.instance.Address, err = addressTowards(r.edges[0], r.port); err != nil {
			return none, err
		}
	}
	r.instance.ID = cmp.Or(r.instance.ID, defaultID(r.instance.Address))
	if r.instance.Tags, err = parsePairs("--tag", "=", r.tags); err != nil {
		return none, err
	}
	r.instance.TTL = federation.Duration(r.ttl)
	if err := r.instance.Validate(); err != nil {
		return none, usageError(flagErrors(err))
	}
	r.ready.address, r.ready.protocol = r.instance.Address, r.instance.Protocol
	if err := r.resolve(); err != nil {
		return none, err
	}
	i := &r.instance
	return registrar.Options{
		Key: i.Key,
		Registration: api.Registration{
			Cluster: i.Cluster, Zone: i.Zone, Region: i.Region, Address: i.Address, Version: i.Version, Tags: i.Tags,
			Weight: &i.Weight, Capacity: i.Capacity, Protocol: string(i.Protocol), HealthPath: i.HealthPath, TTL: &i.TTL,
		},
		Edges: r.edges, TokenFile: r.tokenFile, CAFile: r.caFile, Log: log,
	}, nil
}

// run keeps the program registered until it exits or ctx ends. It returns when the program has
// exited and the edges are notified. The program's own failure is not an error.
func (r *registration) run(ctx context.Context, p *child, keeper *registrar.Registrar, log *slog.Logger) error {
	relaying, stopRelay := context.WithCancel(context.WithoutCancel(ctx))
	var relay sync.WaitGroup
	relay.Go(func() { p.relay(relaying) })
	defer relay.Wait()
	defer stopRelay()
	defer p.stop(r.stopTimeout)

	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(p.running, cancel)
	if err := r.ready.await(serving, p.name, log); err != nil {
		if serving.Err() != nil {
			return nil // it exited or was stopped before it was ready
		}
		return err
	}

	// Heartbeats continue during the drain, after ctx has ended.
	heartbeats, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	kept := make(chan error, 1)
	go func() { kept <- keeper.Run(heartbeats) }()
	select {
	case err := <-kept:
		return err
	case <-serving.Done():
	}
	if ctx.Err() != nil {
		r.drain(heartbeats, p, keeper, log)
		p.stop(r.stopTimeout)
	}
	stop()
	leaving, cancelLeaving := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancelLeaving()
	leave := keeper.Deregister
	if ctx.Err() == nil && p.code() != 0 {
		leave = keeper.Fail
	}
	if err := leave(leaving); err != nil {
		log.Warn("could not notify an edge that the program ended; the instance is removed after its ttl",
			"instance", r.instance.Key, "ttl", r.ttl, "error", err)
	}
	return <-kept
}

// drain drains the instance and waits until it is idle, the program exits, or the timeout passes.
func (r *registration) drain(ctx context.Context, p *child, keeper *registrar.Registrar, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, r.drainTimeout)
	defer cancel()
	context.AfterFunc(p.running, cancel)
	log.Info("draining the instance", "instance", r.instance.Key, "timeout", r.drainTimeout)
	err := keeper.Drain(ctx)
	if err == nil {
		err = keeper.AwaitIdle(ctx)
	}
	if err != nil {
		log.Warn("drain did not complete", "instance", r.instance.Key, "error", err)
	}
}

// flagErrors replaces the field names in a validation error with flag names.
func flagErrors(err error) error {
	fields, ok := errors.AsType[federation.FieldErrors](err)
	if !ok {
		return err
	}
	flags := make(federation.FieldErrors, len(fields))
	for n, f := range fields {
		switch name, _, _ := strings.Cut(f.Field, "."); name {
		case "tags":
			f.Field = "--tag"
		case "healthPath":
			f.Field = "--health-path"
		case "protocol":
			f.Field, f.Allowed = "--protocol", "http1, https, h2c or h2"
		default:
			f.Field = "--" + name
		}
		flags[n] = f
	}
	return flags
}

// addressTowards returns this host's source address for packets to an edge, with port.
func addressTowards(edge string, port int) (string, error) {
	u, err := url.Parse(edge)
	if err != nil || u.Hostname() == "" {
		return "", usageError(fmt.Errorf("--edges: found %q, allowed http://host:port or https://host:port", edge))
	}
	if port < 1 || port > 65535 {
		return "", usageError(fmt.Errorf("--port: found %d, allowed 1 to 65535", port))
	}
	// UDP "connects" without sending anything.
	conn, err := net.Dial("udp", net.JoinHostPort(u.Hostname(), "9"))
	if err != nil {
		return "", fmt.Errorf("find this host's address towards %s: %w; name it with --address IP:PORT", edge, err)
	}
	defer func() { _ = conn.Close() }()
	host, _, _ := net.SplitHostPort(conn.LocalAddr().String()) // it is a UDP address
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

// defaultID returns "HOST-PORT". HOST is "instance" if the host name is not valid in an id.
func defaultID(address string) string {
	host, err := os.Hostname()
	if err != nil || !federation.ValidName(host) {
		host = "instance"
	}
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return host // Validate reports the invalid address
	}
	return host + "-" + port
}

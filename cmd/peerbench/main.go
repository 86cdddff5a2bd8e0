// Command peerbench compares the cost of a request in grayfed, nginx, HAProxy, Caddy and
// Go's httputil.ReverseProxy, all doing the same job under the same load. Other modes
// measure a federation of edges against its goals.
//
// Every proxy is a child process with a generated configuration, so the benchmark measures
// what a user runs. Absolute figures are comparable only within one run. Use the ratios.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	serveIfChild()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	interrupted := ctx.Err() != nil
	stop()
	switch {
	case err == nil, errors.Is(err, flag.ErrHelp):
	case interrupted:
		fmt.Fprintln(os.Stderr, "peerbench: interrupted, all child processes are stopped")
		os.Exit(130)
	default:
		fmt.Fprintln(os.Stderr, "peerbench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	s, err := parseSettings(args, stderr)
	if err != nil {
		return err
	}
	b, err := newBench(s, stderr)
	if err != nil {
		return err
	}
	r, err := b.run(ctx)
	if err != nil {
		return err
	}
	if err := r.write(stdout, s.Output); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	if n := r.invalid(); n > 0 {
		return fmt.Errorf("%d measurements are invalid: the report has the reasons", n)
	}
	return r.incorrect()
}

// server is a server that this program runs in a copy of itself, until it is killed.
type server interface{ serve() error }

// serverArgs returns the arguments that make a copy of this program run s.
func serverArgs(s server) []string {
	fields, _ := json.Marshal(s) // servers hold only strings, numbers and booleans
	return []string{fmt.Sprintf("%T", s), string(fields)}
}

// serveIfChild does not return if this process was started with serverArgs.
func serveIfChild() {
	for _, s := range []server{new(origin), new(instance), new(goProxy)} {
		if len(os.Args) != 3 || os.Args[1] != fmt.Sprintf("%T", s) {
			continue
		}
		err := json.Unmarshal([]byte(os.Args[2]), s)
		if err == nil {
			err = s.serve()
		}
		fmt.Fprintln(os.Stderr, "peerbench:", err)
		os.Exit(1)
	}
}

package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

const defaultEdge = "http://127.0.0.1:9081"

// Environment variables with the defaults of the connection's flags.
const (
	edgeEnv      = "GRAYFED_EDGE" // URLs of edges, separated by commas, the nearest first
	tokenFileEnv = "GRAYFED_TOKEN_FILE"
	caFileEnv    = "GRAYFED_CA_FILE"
	workspaceEnv = "GRAYFED_WORKSPACE"
)

// edgesFromEnv returns the edges to call if no flag names any.
func edgesFromEnv() []string {
	return strings.Split(cmp.Or(os.Getenv(edgeEnv), defaultEdge), ",")
}

// credentials are the flags for edges with TLS and tokens.
type credentials struct {
	tokenFile string
	caFile    string
}

func (c *credentials) register(command *cobra.Command) {
	flags := command.Flags()
	flags.StringVar(&c.tokenFile, "token-file", "", "file with the token for the edge's API (default: $"+tokenFileEnv+")")
	flags.StringVar(&c.caFile, "ca-file", "", "PEM file with the CA of the edge's certificate (default: $"+caFileEnv+", else the system's)")
	completeFiles(command, "token-file")
	completeFiles(command, "ca-file", "pem", "crt")
}

// resolve applies the environment's defaults and checks that the files can be read.
func (c *credentials) resolve() error {
	c.tokenFile = cmp.Or(c.tokenFile, os.Getenv(tokenFileEnv))
	c.caFile = cmp.Or(c.caFile, os.Getenv(caFileEnv))
	if c.tokenFile != "" {
		if _, err := api.ReadToken(c.tokenFile); err != nil {
			return fmt.Errorf("read the token (--token-file, %s): %w", tokenFileEnv, err)
		}
	}
	if c.caFile != "" {
		if _, err := api.ReadAuthorities(c.caFile); err != nil {
			return fmt.Errorf("read the CA (--ca-file, %s): %w", caFileEnv, err)
		}
	}
	return nil
}

// connection is how a command reaches an edge.
type connection struct {
	credentials
	edge    string
	timeout time.Duration // of each call; defaults to callTimeout
}

// attach adds the connection's flags to a command, and has it call run with a client.
func (c *connection) attach(command *cobra.Command, run func(client *api.Client, args []string) error) {
	command.RunE = func(_ *cobra.Command, args []string) error {
		client, err := c.client(cmp.Or(c.timeout, callTimeout))
		if err != nil {
			return err
		}
		defer client.Close()
		return c.advise(run(client, args))
	}
	command.Flags().StringVar(&c.edge, "edge", "", "URL of an edge's API (default: $"+edgeEnv+", else "+defaultEdge+")")
	complete(command, "edge", cobra.NoFileCompletions)
	c.register(command)
}

// query makes a command fetch one value from an edge and print it in the format of -o.
func query[T any](command *cobra.Command, to *connection, fetch func(*api.Client, context.Context) (T, error), table func(T) string) *cobra.Command {
	var as format
	as.register(command)
	to.attach(command, func(client *api.Client, _ []string) error {
		value, err := fetch(client, command.Context())
		if err != nil {
			return err
		}
		return as.print(command, value, table(value))
	})
	return command
}

// client returns a client for the edge that the flags, the environment or the default name.
func (c *connection) client(timeout time.Duration) (*api.Client, error) {
	url := cmp.Or(c.edge, edgesFromEnv()[0])
	if err := c.resolve(); err != nil {
		return nil, err
	}
	client, err := api.NewClient(api.ClientOptions{URL: url, TokenFile: c.tokenFile, CAFile: c.caFile, Timeout: timeout})
	if err != nil {
		return nil, usageError(err)
	}
	return client, nil
}

// advise adds a hint on the relevant flag to an error, if there is one.
func (c *connection) advise(err error) error {
	if _, ok := errors.AsType[*api.UnreachableError](err); ok && c.edge == "" && os.Getenv(edgeEnv) == "" {
		return fmt.Errorf("%w; name another with --edge or %s", err, edgeEnv)
	}
	return c.credentials.advise(err)
}

// advise adds a hint to errors that a wrong CA, token or port causes.
func (c *credentials) advise(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w; use --ca-file or %s", err, caFileEnv)
	}
	problem, ok := errors.AsType[*api.Problem](err)
	if !ok {
		return err
	}
	switch {
	case problem.Status == http.StatusUnauthorized && c.tokenFile == "":
		return fmt.Errorf("%w; name a file with a token: --token-file or %s", err, tokenFileEnv)
	case problem.Status == http.StatusUnauthorized:
		return fmt.Errorf("%w; check the token in %s", err, c.tokenFile)
	case problem.Status == http.StatusNotFound && problem.Type == api.ProblemBlank:
		return fmt.Errorf("%w; either this is not the edge's admin.address, or the edge is older than this command", err)
	}
	return err
}

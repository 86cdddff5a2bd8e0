// Package redis keeps the token buckets of global rate limits in Redis or Valkey.
package redis

import (
	"context"
	"crypto/tls"
	_ "embed"
	"encoding/hex"
	"fmt"
	"net"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/grayfed/grayfed/edge/quota"
)

//go:embed take.lua
var source string

// silence stops go-redis from writing to standard error, which it can only be told for the whole
// process. Its errors are returned too, and the store logs them.
var silence = sync.OnceFunc(logging.Disable)

// Options say how to reach Redis.
type Options struct {
	// Addresses has the server, the Sentinels if Master is set, or some nodes if Cluster is set.
	Addresses []string
	Master    string
	Cluster   bool
	Database  int
	Username  string
	// Password is called for each new connection. It may be nil.
	Password                           func() (string, error)
	SentinelUsername, SentinelPassword string
	// TLS returns the configuration for a host. If it is nil, connections are not encrypted.
	TLS func(host string) *tls.Config
	// Prefix begins all keys.
	Prefix string
	// Timeout bounds one [Client.Do], including new connections.
	Timeout time.Duration
}

// Client implements [quota.Redis].
type Client struct {
	opts   Options
	client goredis.UniversalClient
	script *goredis.Script
}

var _ quota.Redis = (*Client)(nil)

// New returns a client, which connects when it is first used. It must be closed.
func New(opts Options) *Client {
	silence()
	c := &Client{opts: opts, script: goredis.NewScript(source)}
	settings := &goredis.UniversalOptions{
		Addrs: opts.Addresses, MasterName: opts.Master, IsClusterMode: opts.Cluster, DB: opts.Database,
		SentinelUsername: opts.SentinelUsername, SentinelPassword: opts.SentinelPassword,
		Dialer: c.dial, DialerRetries: 1, DialTimeout: opts.Timeout, ReadTimeout: opts.Timeout, WriteTimeout: opts.Timeout, ContextTimeoutEnabled: true,
		MaxRetries: -1, // a call that is repeated may take its tokens twice
		PoolSize:   8, Protocol: 2, DisableIdentity: true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	if opts.Password != nil {
		settings.CredentialsProviderContext = func(context.Context) (string, string, error) {
			password, err := opts.Password()
			return opts.Username, password, err
		}
	}
	c.client = goredis.NewUniversalClient(settings)
	return c
}

// dial verifies each server by its own host, because Sentinel and Cluster name further servers.
func (c *Client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: c.opts.Timeout}
	if c.opts.TLS == nil {
		return dialer.DialContext(ctx, network, address)
	}
	host, _, _ := net.SplitHostPort(address)
	return (&tls.Dialer{NetDialer: dialer, Config: c.opts.TLS(host)}).DialContext(ctx, network, address)
}

// Close closes the connections.
func (c *Client) Close() error { return c.client.Close() }

// Do implements [quota.Redis] with one round trip to each server.
func (c *Client) Do(ctx context.Context, calls []quota.Call) error {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	err := c.run(ctx, calls, "evalsha", c.script.Hash())
	if goredis.HasErrorPrefix(err, "NOSCRIPT") { // after a restart or failover; EVAL also stores the script
		err = c.run(ctx, calls, "eval", source)
	}
	if cluster, ok := c.client.(*goredis.ClusterClient); ok && err != nil {
		cluster.ReloadState(ctx) // a dead node sends no redirect to its successor
	}
	return err
}

// unrepeated is a command that follows redirects, but is not sent again after its connection broke.
// MaxRetries does not prevent that in a cluster.
type unrepeated struct{ *goredis.Cmd }

func (unrepeated) NoRetry() bool { return true }

// run makes the calls that have no answer yet. It returns NOSCRIPT only if nothing else went wrong.
func (c *Client) run(ctx context.Context, calls []quota.Call, eval, script string) (failure error) {
	pipeline, commands := c.client.Pipeline(), make([]*goredis.Cmd, len(calls))
	for i, call := range calls {
		if !call.Answered {
			commands[i] = goredis.NewCmd(ctx, eval, script, 1, c.opts.Prefix+hex.EncodeToString(call.Name[:]),
				int64(call.Interval), int64(call.Window), int64(call.MaxDebt), int64(call.Debt), call.Charge, call.Least, call.Most)
			commands[i].SetFirstKeyPos(3)
			_ = pipeline.Process(ctx, unrepeated{commands[i]}) // it only queues
		}
	}
	_, pipelineErr := pipeline.Exec(ctx)
	for i, command := range commands {
		if command == nil {
			continue
		}
		switch answer, err := command.Int64Slice(); {
		case err == nil && len(answer) == 2 && answer[0] >= 0 && answer[0] <= calls[i].Most && answer[1] >= 0:
			calls[i].Granted, calls[i].Debt, calls[i].Answered = answer[0], min(time.Duration(answer[1]), calls[i].MaxDebt), true
		case failure != nil && goredis.HasErrorPrefix(err, "NOSCRIPT"):
		case command.Err() != nil:
			failure = err
		case pipelineErr != nil && command.Val() == nil: // the connection failed before the command was sent
			failure = pipelineErr
		default:
			failure = fmt.Errorf("the script returned %.100v, not tokens and a debt", command.Val())
		}
	}
	return failure
}

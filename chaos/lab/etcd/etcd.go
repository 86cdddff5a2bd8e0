// Package etcd runs one embedded etcd member for a lab on this machine, so that
// a demo needs nothing installed. It runs in a process of its own, like every
// other part, and can be killed like one.
package etcd

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

const (
	// startTimeout limits how long a single member may take to elect itself, normally a
	// tenth of a second. A cluster member waits for the others without a limit.
	startTimeout = 15 * time.Second
	// A lab's members are on one machine, where an answer takes far less than a
	// millisecond. An election is due after five missed heartbeats, the fewest
	// that etcd admits (its own defaults: 100 ms and 1 s), so that a dead leader
	// is replaced within a second.
	heartbeatMS = 100
	electionMS  = 500
)

// Options configures the member.
type Options struct {
	Name    string // of this member
	DataDir string // created if missing
	Client  string // host:port for clients
	Peer    string // host:port for peers
	// Cluster lists all members in etcd's format: "az1=http://10.0.0.1:2380,...". Defaults
	// to this member alone.
	Cluster string
	// Fsync makes each write wait for the disk, as in production. Defaults to false.
	Fsync bool
}

// Run serves until ctx ends. It returns an error when the member cannot start
// or stops by itself.
func Run(ctx context.Context, opts Options) error {
	// etcd itself would exit the process if it could not create the folder.
	if err := os.MkdirAll(opts.DataDir, 0o700); err != nil {
		return fmt.Errorf("start etcd: %w", err)
	}
	cfg := embed.NewConfig()
	cfg.Dir = opts.DataDir
	cfg.Name = opts.Name
	cfg.TickMs, cfg.ElectionMs = heartbeatMS, electionMS
	level := zap.NewAtomicLevelAt(zap.ErrorLevel)
	log, err := newLog(level)
	if err != nil {
		return fmt.Errorf("open log of etcd: %w", err)
	}
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(log)
	client := url.URL{Scheme: "http", Host: opts.Client}
	peer := url.URL{Scheme: "http", Host: opts.Peer}
	if opts.Cluster == "" { // nobody connects, and browsers do not accept the certificate
		peer.Scheme, cfg.PeerAutoTLS = "https", true
	}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	// Web pages that the developer visits can send requests to this machine. By default, etcd
	// allows every host and every origin. Without the JSON gateway, web pages cannot reach the
	// keys.
	cfg.EnableGRPCGateway = false
	cfg.HostWhitelist = map[string]struct{}{client.Hostname(): {}, "localhost": {}}
	cfg.CORS = map[string]struct{}{client.String(): {}}
	starting := time.After(startTimeout)
	if cfg.InitialCluster = opts.Cluster; cfg.InitialCluster == "" {
		cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	} else {
		starting = nil
	}
	// A lab is disposable, so a power cut may lose its data.
	cfg.UnsafeNoFsync = !opts.Fsync

	server, err := embed.StartEtcd(cfg)
	if err != nil {
		return fmt.Errorf("start etcd on %s: %w", opts.Client, err)
	}
	defer server.Close()
	select {
	case <-server.Server.ReadyNotify():
	case <-starting:
		return fmt.Errorf("start etcd on %s: not ready within %s", opts.Client, startTimeout)
	case <-ctx.Done():
		return nil
	}
	// During shutdown, etcd logs its closed listeners as errors.
	defer level.SetLevel(zap.FatalLevel)
	select {
	case err := <-server.Err():
		return fmt.Errorf("etcd on %s: %w", opts.Client, err)
	case <-server.Server.StopNotify():
		return fmt.Errorf("etcd on %s stopped by itself", opts.Client)
	case <-ctx.Done():
		return nil
	}
}

// newLog returns a human-readable logger. etcd's warnings are omitted: they concern
// production clusters.
func newLog(level zap.AtomicLevel) (*zap.Logger, error) {
	c := zap.NewProductionConfig()
	c.Level, c.Encoding, c.DisableStacktrace = level, "console", true
	c.EncoderConfig.EncodeTime = zapcore.ISO8601TimeEncoder
	return c.Build()
}

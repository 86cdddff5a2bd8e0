// Package etcdtest runs real etcd members for tests.
package etcdtest

import (
	"fmt"
	"net/url"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
)

// startTimeout limits the wait for an election, which takes 0.1 s on an idle machine.
const startTimeout = 20 * time.Second

// Start starts a member with its own folder and ports, or fails the test. The member runs until
// stop is called or the test ends.
func Start(t testing.TB) (endpoint string, stop func()) {
	t.Helper()
	server, err := Run(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(server.Close)
	t.Cleanup(stop)
	return "http://" + Address(server), stop
}

// Run starts a cluster of one member with its data in dir, and waits until it serves. The caller
// closes it. edit may be nil. The short election timeout allows leases of one second.
func Run(dir string, edit func(*embed.Config)) (*embed.Etcd, error) {
	server, err := Begin(dir, edit)
	if err != nil {
		return nil, err
	}
	if err := WaitReady(server); err != nil {
		server.Close()
		return nil, err
	}
	return server, nil
}

// Begin is like [Run] but does not wait. A member of a larger cluster serves only when a majority
// runs.
func Begin(dir string, edit func(*embed.Config)) (*embed.Etcd, error) {
	cfg := embed.NewConfig()
	cfg.Dir = dir
	cfg.TickMs, cfg.ElectionMs = 10, 100
	cfg.UnsafeNoFsync = true
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	anyPort := []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = anyPort, anyPort
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = anyPort, anyPort
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	if edit != nil {
		edit(cfg)
	}
	server, err := embed.StartEtcd(cfg)
	if err != nil {
		return nil, fmt.Errorf("start etcd: %w", err)
	}
	return server, nil
}

// WaitReady waits until a member serves.
func WaitReady(server *embed.Etcd) error {
	select {
	case <-server.Server.ReadyNotify():
		return nil
	case <-time.After(startTimeout):
		return fmt.Errorf("start etcd: not ready within %s", startTimeout)
	}
}

// Address returns the host:port of a member's client listener.
func Address(server *embed.Etcd) string { return server.Clients[0].Addr().String() }

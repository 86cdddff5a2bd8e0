// Package loadbalancer tests the settings for load balancers in this folder with real
// load balancers and edges.
package loadbalancer

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/deploy/sitetest"
	"github.com/grayfed/grayfed/failover/consul/consultest"
)

var restarts = flag.Int("restarts", 0, "at least so many rolling restarts, with the times of the files and 50,000 requests for each; 0: one, five times faster") //nolint:gochecknoglobals // a flag

func TestMain(m *testing.M) {
	// A user's PATH often lacks the folders that have load balancers.
	if err := os.Setenv("PATH", os.Getenv("PATH")+":/usr/local/sbin:/usr/sbin"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// TestRollingRestart restarts all edges one after another. Clients notice nothing, whether
// the edges have entries in DNS and Consul or not.
func TestRollingRestart(t *testing.T) {
	program := sitetest.Build(t)
	everywhere := func(*edge) bool { return true }
	t.Run("alone", func(t *testing.T) {
		s := startSite(t, program, everywhere, func(*site, *edge) string { return "" })
		s.restartAll(s.startHAProxy())
	})
	t.Run("nginx", func(t *testing.T) {
		s := startSite(t, program, everywhere, func(*site, *edge) string { return "" })
		s.restartAll(s.startNginx())
	})
	// The first zone has no instance: its edge sends all requests through the other two.
	t.Run("through edges", func(t *testing.T) {
		s := startSite(t, program, func(e *edge) bool { return e.Zone != "az1" }, func(s *site, e *edge) string {
			return fmt.Sprintf("reach: gateway\npeer: { address: \"%s:7443\", tls: { ca_file: %s, cert_file: %s, key_file: %s } }\n",
				e.Address, s.certs.CA, s.certs.ServerCert, s.certs.ServerKey)
		})
		s.restartAll(s.startHAProxy())
	})
	t.Run("Consul", func(t *testing.T) {
		cluster := consultest.Start(t, 1, consultest.Options{})
		s := startSite(t, program, everywhere, func(s *site, e *edge) string {
			return fmt.Sprintf("failover: { role: primary, addresses: [%s] }\nconsul: { address: %q }\ndns: { address: \"%s:8600\", domain: example.com }\n",
				s.balancer(), cluster.Address(0), e.Address)
		})
		s.restartAll(s.startHAProxy())
	})
}

// restartAll restarts the edges while clients use the load balancer at an address.
func (s *site) restartAll(address string) {
	s.T.Helper()
	s.Eventually("clients are served", func() error { return try(address) })
	clients := startClients(address)
	began := time.Now()
	for round := 1; round == 1 || round <= *restarts || clients.sent.Load() < int64(*restarts)*50_000; round++ {
		for _, e := range s.Edges {
			s.Restart(e)
		}
		s.T.Logf("rolling restart %d, after %s: %d of %d requests lost", round, time.Since(began).Round(time.Second), clients.lost(), clients.sent.Load())
	}
	if lost := clients.end(); len(lost) > 0 {
		s.T.Errorf("%d of %d requests were lost:\n%s", len(lost), clients.sent.Load(), strings.Join(lost[:min(len(lost), 50)], "\n"))
	}
	if log, err := os.ReadFile(s.Instances.Name()); err != nil || strings.Contains(string(log), "registering it again") {
		s.T.Errorf("an instance was forgotten: %v", err)
	}
}

func (s *site) startHAProxy() (address string) {
	s.T.Helper()
	address = s.balancer() + ":8443"
	s.balance("haproxy", "-db", "-f", s.Write("haproxy.cfg", s.adapted("haproxy.cfg",
		":443\n", address+"\n", "10.0.2.", s.Network, "inter 2s", "inter "+s.scaled(2*time.Second))))
	return address
}

func (s *site) startNginx() (address string) {
	s.T.Helper()
	address = s.balancer() + ":8443"
	failTimeout := "2s"
	if *restarts == 0 {
		failTimeout = "1s" // nginx knows only whole seconds
	}
	s.balance("nginx", "-g", "daemon off; pid "+s.Dir+"/nginx.pid; error_log stderr;", "-c", s.Write("nginx.conf", s.adapted("nginx.conf",
		"listen 443;", "listen "+address+";", "10.0.2.", s.Network, "fail_timeout=2s", "fail_timeout="+failTimeout)))
	return address
}

// balance runs a load balancer.
func (s *site) balance(program string, args ...string) {
	s.T.Helper()
	command := s.Run(s.Log(program), program, args...)
	s.T.Cleanup(func() { // not killed: nginx would leave its workers behind
		_ = command.Process.Signal(syscall.SIGTERM)
		_ = command.Wait()
	})
}

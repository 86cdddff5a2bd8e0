package consultest

import (
	"cmp"
	crand "crypto/rand"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// agentRules let an agent keep its node and see what is registered there.
const agentRules = `node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }`

// timeout limits every wait. A cluster starts in a second or two.
const timeout = 30 * time.Second

// Options of a cluster. The zero value is one without ACL and TLS.
type Options struct {
	// ACL denies access by default. [Cluster.Client] has a management token.
	ACL bool
	// TLS serves the API only over HTTPS, to clients with a certificate from [Cluster.Files].
	TLS bool
	// Files, if set, returns configuration files for server i. They replace the built-in settings,
	// except for the data folder and addresses.
	Files func(i int, addresses []string) []string
	// AgentRules replace the default ACL rules of the agents' own tokens.
	AgentRules string
}

// Cluster is a set of Consul servers. Each has its own loopback address and the standard ports.
type Cluster struct {
	// Files are the authority and the client certificate, with TLS.
	Files Files

	t       testing.TB
	options Options
	binary  string
	version version
	network [2]byte // 127.a.b.n is server n's
	token   string  // of management, with ACL
	servers []*server
}

// server is one agent, running or not.
type server struct {
	name, address, dir string
	command            *exec.Cmd
}

// Start starts servers and waits for a leader. They are killed when the test ends.
func Start(t testing.TB, servers int, o Options) *Cluster {
	t.Helper()
	c := &Cluster{t: t, options: o, network: reserve(t)}
	c.binary, c.version = find(t)
	if o.ACL {
		// A bootstrap by the API cannot be tried again when its answer is lost.
		c.token = uuid()
	}
	if o.TLS {
		c.Files = Issue(t, c.address(1))
	}
	for i := range servers {
		c.servers = append(c.servers, &server{
			name:    fmt.Sprintf("server-%d", i+1),
			address: c.address(i + 1),
			dir:     t.TempDir(),
		})
	}
	for i := range c.servers {
		t.Cleanup(func() { c.Kill(i) })
		c.Restart(i)
	}
	for i := range c.servers {
		c.WaitLeader(i)
	}
	if o.ACL {
		c.authorise()
	}
	return c
}

// reserve claims a network for the test by listening on its last address.
func reserve(t testing.TB) [2]byte {
	t.Helper()
	var err error
	for range 100 {
		network := [2]byte{byte(64 + rand.N(128)), byte(rand.N(256))}
		var taken net.Listener
		if taken, err = net.Listen("tcp", fmt.Sprintf("127.%d.%d.255:8500", network[0], network[1])); err == nil {
			t.Cleanup(func() { _ = taken.Close() })
			return network
		}
	}
	t.Fatalf("there is no free network: %v", err)
	return [2]byte{}
}

func (c *Cluster) address(n int) string {
	return fmt.Sprintf("127.%d.%d.%d", c.network[0], c.network[1], n)
}

func (c *Cluster) addresses() []string {
	all := make([]string, len(c.servers))
	for i, s := range c.servers {
		all[i] = s.address
	}
	return all
}

// Address returns the URL of server i's API, counted from 0.
func (c *Cluster) Address(i int) string {
	if c.options.TLS {
		return "https://" + c.servers[i].address + ":8501"
	}
	return "http://" + c.servers[i].address + ":8500"
}

// Node returns the name of server i's node.
func (c *Cluster) Node(i int) string { return c.servers[i].name }

// Client returns a client of server i with all rights and without keep-alive.
func (c *Cluster) Client(i int) *api.Client {
	c.t.Helper()
	secure, err := api.SetupTLSConfig(&api.TLSConfig{CAFile: c.Files.CA, CertFile: c.Files.ClientCert, KeyFile: c.Files.ClientKey})
	check(c.t, err)
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: secure}
	client, err := api.NewClient(&api.Config{
		Address:    c.Address(i),
		Token:      c.token,
		HttpClient: &http.Client{Transport: transport, Timeout: timeout},
	})
	check(c.t, err)
	return client
}

// Kill kills server i, if it is running.
func (c *Cluster) Kill(i int) {
	s := c.servers[i]
	if s.command == nil {
		return
	}
	_ = s.command.Process.Kill()
	_ = s.command.Wait()
	s.command = nil
	if c.t.Failed() {
		if log, err := os.ReadFile(s.dir + "/log"); err == nil {
			c.t.Logf("log of %s:\n%s", s.name, log[max(0, len(log)-4<<10):])
		}
	}
}

// Freeze suspends server i. Its connections stay open.
func (c *Cluster) Freeze(i int) { check(c.t, c.servers[i].command.Process.Signal(syscall.SIGSTOP)) }

// Thaw resumes a frozen server.
func (c *Cluster) Thaw(i int) { check(c.t, c.servers[i].command.Process.Signal(syscall.SIGCONT)) }

// Wipe deletes the data of server i, which must not be running.
func (c *Cluster) Wipe(i int) {
	c.t.Helper()
	check(c.t, os.RemoveAll(c.servers[i].dir+"/data"))
}

// Restart starts the stopped server i with its data.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	s := c.servers[i]
	file := filepath.Join(s.dir, "agent.json")
	text, err := json.MarshalIndent(c.config(s), "", "  ")
	check(c.t, err)
	check(c.t, os.WriteFile(file, text, 0o600))
	log, err := os.OpenFile(s.dir+"/log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(c.t, err)
	defer func() { _ = log.Close() }()
	args := []string{"agent"}
	if c.options.Files != nil {
		for _, path := range c.options.Files(i, c.addresses()) {
			args = append(args, "-config-file="+path)
		}
	}
	command := exec.Command(c.binary, append(args, "-config-file="+file)...)
	command.Stdout, command.Stderr = log, log
	// The agent dies with the test, and sees no CONSUL_ variables.
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir}
	check(c.t, command.Start())
	s.command = command
}

func (c *Cluster) config(s *server) map[string]any {
	if c.options.Files != nil {
		config := map[string]any{"node_name": s.name, "data_dir": s.dir + "/data", "bind_addr": s.address, "client_addr": s.address}
		if c.options.ACL {
			config["acl"] = map[string]any{"tokens": c.management()}
		}
		return config
	}
	ports := map[string]int{"dns": -1, "serf_wan": -1}
	if !c.version.before(version{1, 14, 0}) {
		ports["grpc_tls"] = -1
	}
	config := map[string]any{
		"server":               true,
		"bootstrap_expect":     len(c.servers),
		"node_name":            s.name,
		"data_dir":             s.dir + "/data",
		"bind_addr":            s.address,
		"client_addr":          s.address,
		"retry_join":           c.addresses(),
		"retry_interval":       "200ms",
		"log_level":            "warn",
		"disable_update_check": true,
		// A killed server stays a voter, so that the quorum does not shrink.
		"autopilot":   map[string]any{"cleanup_dead_servers": false},
		"performance": map[string]any{"raft_multiplier": 1, "rpc_hold_timeout": "1s"},
		"gossip_lan":  map[string]any{"probe_interval": "200ms", "probe_timeout": "100ms", "gossip_interval": "50ms", "suspicion_mult": 3, "retransmit_mult": 20},
		"ports":       ports,
	}
	if c.options.ACL {
		config["acl"] = map[string]any{
			"enabled": true, "default_policy": "deny", "enable_token_persistence": true, "tokens": c.management(),
		}
	}
	if c.options.TLS {
		ports["http"], ports["https"] = -1, 8501
		config["ca_file"], config["cert_file"], config["key_file"] = c.Files.CA, c.Files.ServerCert, c.Files.ServerKey
		config["verify_incoming_https"] = true
	}
	return config
}

// WaitLeader waits until server i proves that it knows a leader.
func (c *Cluster) WaitLeader(i int) {
	c.t.Helper()
	client := c.Client(i)
	c.wait("a leader", func() error {
		// Only a consistent read proves it: agents report a former leader for a while.
		_, _, err := client.Catalog().Nodes(&api.QueryOptions{RequireConsistent: true, Token: c.token})
		return err
	})
}

// management returns the setting for the management token.
func (c *Cluster) management() map[string]any {
	if c.version.before(version{1, 11, 0}) {
		return map[string]any{"master": c.token}
	}
	return map[string]any{"initial_management": c.token}
}

// authorise gives every agent a token of its own.
func (c *Cluster) authorise() {
	c.t.Helper()
	for i, s := range c.servers {
		agent := c.Token(s.name, cmp.Or(c.options.AgentRules, agentRules))
		c.wait("a token of the agent", func() error {
			_, err := c.Client(i).Agent().UpdateAgentACLToken(agent, nil)
			return err
		})
	}
}

// Token creates a token with the given rules.
func (c *Cluster) Token(name, rules string) (secret string) {
	c.t.Helper()
	acl := c.Client(0).ACL()
	c.wait("a token", func() error {
		// A failed attempt may have created its policy, so each one uses a new name.
		policy := name + "-" + uuid()
		if _, _, err := acl.PolicyCreate(&api.ACLPolicy{Name: policy, Rules: rules}, nil); err != nil {
			return err
		}
		token, _, err := acl.TokenCreate(&api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{Name: policy}}}, nil)
		if err == nil {
			secret = token.SecretID
		}
		return err
	})
	return secret
}

func uuid() string {
	b := make([]byte, 16)
	_, _ = crand.Read(b) // it never fails
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

func (c *Cluster) wait(what string, try func() error) {
	c.t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		err := try()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("wait for %s: %v", what, err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

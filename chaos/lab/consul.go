package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// consulPort is the HTTP port of an agent, on its node's loopback.
const consulPort = 8500

// consulCache is where `make consul` puts the agent, below the checkout.
const consulCache = ".cache/consul/consul"

// consulOldest is the oldest minor version of Consul 1 that the lab is known to work
// with.
const consulOldest = 8

// findConsul returns the Consul binary on PATH, or else the one that `make consul`
// fetched.
func findConsul() (string, error) {
	path, unfit := exec.LookPath("consul")
	if unfit == nil {
		if unfit = checkConsul(path); unfit == nil {
			return path, nil
		}
	}
	folder, err := os.Getwd()
	for previous := ""; err == nil && folder != previous; previous, folder = folder, filepath.Dir(folder) {
		if path := filepath.Join(folder, consulCache); executable(path) == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("a lab in network namespaces needs the Consul agent: run `make consul` in grayfed's checkout "+
		"and start the lab there, or put Consul 1.%d or later on PATH (%w)", consulOldest, cmp.Or(err, unfit))
}

// checkConsul checks that path is a recent enough Consul.
func checkConsul(path string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, path, "version")
	command.WaitDelay = time.Second // its children may keep the output open
	output, err := command.Output()
	if err != nil {
		return fmt.Errorf("%s version: %w", path, err)
	}
	first, _, _ := strings.Cut(string(output), "\n")
	var major, minor int
	if _, err := fmt.Sscanf(first, "Consul v%d.%d", &major, &minor); err != nil {
		return fmt.Errorf("%s is not Consul: its version command prints %.100q", path, first)
	}
	if major < 1 || major == 1 && minor < consulOldest {
		return fmt.Errorf("%s is %s", path, first)
	}
	return nil
}

// configureConsul writes the settings of one server. With the two witnesses there are
// five, so the quorum of three survives the loss of both primaries.
func (l *Lab) configureConsul(p *part) error {
	var servers []string
	for _, node := range l.Nodes() {
		servers = append(servers, l.host(node))
	}
	folder := filepath.Join(l.dir, p.node, "consul")
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return fmt.Errorf("folder of %s's Consul: %w", p.node, err)
	}
	// The timing settings are those of deploy/consul, which explains them.
	settings, err := json.MarshalIndent(map[string]any{
		"server": true, "bootstrap_expect": len(servers), "retry_join": servers, "retry_interval": "1s",
		"datacenter": "lab", "node_name": p.node, "data_dir": filepath.Join(folder, "data"),
		"bind_addr": l.host(p.node), "client_addr": "127.0.0.1", "ports": map[string]int{"dns": -1, "serf_wan": -1},
		"performance": map[string]any{"raft_multiplier": 1, "rpc_hold_timeout": "1s"},
		"gossip_lan": map[string]any{
			"probe_interval": "200ms", "probe_timeout": "100ms", "gossip_interval": "50ms", "suspicion_mult": 3, "retransmit_mult": 20,
		},
		"autopilot":            map[string]any{"cleanup_dead_servers": false},
		"disable_update_check": true, "log_level": "err",
	}, "", "  ")
	if err != nil {
		return fmt.Errorf("settings of %s's Consul: %w", p.node, err)
	}
	file := filepath.Join(folder, "agent.json")
	p.address, p.args = loopback(consulPort), []string{"agent", "-config-file", file}
	return writeAtomically(file, settings)
}

// consulLeads checks that every Consul server knows a leader and all other servers.
func (l *Lab) consulLeads(ctx context.Context) error {
	for _, node := range l.Nodes() {
		var leader string
		var peers []string
		status := "http://" + loopback(consulPort) + "/v1/status/"
		if err := cmp.Or(l.get(ctx, node, status+"leader", nil, &leader), l.get(ctx, node, status+"peers", nil, &peers)); err != nil {
			return fmt.Errorf("%s's Consul: %w", node, err)
		}
		if leader == "" || len(peers) != len(l.Nodes()) {
			return fmt.Errorf("%s's Consul knows %d of %d servers, and the leader %q", node, len(peers), len(l.Nodes()), leader)
		}
	}
	return nil
}

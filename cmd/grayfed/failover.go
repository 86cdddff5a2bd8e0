package main

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

func failoverTable(f *api.Failover) string {
	var rows [][]string
	for _, e := range f.Entries {
		id := e.Edge
		if id == f.Edge {
			id += "*"
		}
		addresses := collect(e.Addresses, func(ip string) string { return net.JoinHostPort(ip, strconv.Itoa(e.Port)) })
		consul, probe := e.Consul, e.Probe
		if !f.Consul.Configured {
			consul = "" // instead of "unknown"
		}
		if e.Edge == f.Edge && probe == "unknown" {
			probe = "" // it does not probe itself
		}
		rows = append(rows, []string{
			id, e.Zone, e.Role, e.State, strconv.Itoa(e.Weight), strconv.FormatFloat(e.SharePercent, 'f', 1, 64) + "%",
			consul, e.Gossip, probe, strings.Join(addresses, " "),
		})
	}
	head := []string{"EDGE", "ZONE", "ROLE", "STATE", "WEIGHT", "DNS SHARE", "CONSUL", "GOSSIP", "PROBE", "ADDRESSES"}
	table := formatTable(head, rows, "no edge has an entry in DNS")
	if f.Decision == nil {
		return table + "\n" + f.Edge + " has no failover section\n"
	}
	d, where := f.Decision, "out of service"
	if d.InService {
		where = "in service with weight " + strconv.Itoa(d.Weight)
	}
	lines := []string{table, fmt.Sprintf("* this edge is %s since %s: %s", where, d.Since.UTC().Format(time.RFC3339), d.Reason)}
	switch {
	case f.Role != "standby" || d.InService:
	case d.NotArmed == "":
		lines = append(lines, "standby: armed, goes into service when all primaries are dead")
	default:
		lines = append(lines, "standby: NOT ARMED, would stay out of service if all primaries died now, because "+d.NotArmed)
	}
	switch c := f.Consul; {
	case !c.Configured:
		lines = append(lines, "consul: not configured")
	case c.Leader:
		lines = append(lines, "consul: a leader confirmed the entries "+milliseconds(c.ConfirmedMS)+" ago")
	case c.ConfirmedMS < 0:
		lines = append(lines, "consul: no leader has ever answered")
	default:
		lines = append(lines, "consul: no leader has answered for "+milliseconds(c.ConfirmedMS))
	}
	if f.Consul.Configured && !f.Consul.Registered {
		lines = append(lines, "consul: this edge is not registered")
	}
	if f.Consul.Error != "" {
		lines = append(lines, "consul: "+f.Consul.Error)
	}
	if d := f.DNS; d != nil {
		lines = append(lines, fmt.Sprintf("dns: answers gateway.%s at %s, with a TTL of %s", d.Domain, d.Address, milliseconds(d.TTLMS)))
	} else {
		lines = append(lines, "dns: not configured, this edge answers no DNS queries")
	}
	for i := range f.Entries {
		lines = append(lines, disagreements(&f.Entries[i])...)
	}
	return strings.Join(lines, "\n") + "\n"
}

// disagreements returns a hint for each source that finds an edge dead while another finds it
// alive. It skips edges that are not ready, which fail Consul's check.
func disagreements(e *api.FailoverEntry) []string {
	switch {
	case e.State == "leaving", e.State == "not_ready", e.Consul != "alive" && e.Gossip != "alive" && e.Probe != "alive":
		return nil
	case e.Consul == "alive" && e.Gossip == "dead" && e.Probe == "dead":
		return []string{"consul: alone finds " + e.Edge + " alive, which keeps a standby out of service. If that edge is dead, " +
			"its Consul agent cannot report it, because of an expired ACL token for example: stop that agent, and Consul finds the edge dead"}
	}
	var hints []string
	for _, source := range []struct{ name, verdict, check string }{
		{"consul", e.Consul, "its edge.yaml has a consul section with the same service, and that its Consul agent runs and reaches the others"},
		{"gossip", e.Gossip, "this edge and that one reach each other's gossip port by UDP and TCP"},
		{"probe", e.Probe, "this edge can connect to its listen.address"},
	} {
		if source.verdict == "dead" {
			hints = append(hints, fmt.Sprintf("%s: finds %s dead, which others find alive. If this lasts, check that %s", source.name, e.Edge, source.check))
		}
	}
	return hints
}

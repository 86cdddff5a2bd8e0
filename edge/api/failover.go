package api

import (
	"context"
	"time"
)

// Failover is the response to GET /v1/failover: the DNS entries of this edge and the others.
type Failover struct {
	Edge string `json:"edge"` // the responding edge
	Zone string `json:"zone"`
	// Role is primary or standby. Without a DNS entry, it is absent and the rest is empty.
	Role     string            `json:"role,omitempty"`
	Decision *FailoverDecision `json:"decision,omitempty"`
	Consul   FailoverConsul    `json:"consul"`
	DNS      *FailoverDNS      `json:"dns,omitempty"` // absent if the edge runs no DNS server
	// Entries has the entries of all edges, including this one, sorted by edge.
	Entries []FailoverEntry `json:"entries"`
}

// FailoverDecision is an edge's decision about its own DNS entry.
type FailoverDecision struct {
	InService bool      `json:"in_service"` // clients are sent to it
	Weight    int       `json:"weight"`     // applies while it is in service
	Reason    string    `json:"reason"`
	Since     time.Time `json:"since"` // when it went into or out of service
	// NotArmed is why a standby would stay out of service if all primaries died now. It is absent
	// if the standby would take over or already has, and for primaries.
	NotArmed string `json:"not_armed,omitempty"`
}

// FailoverConsul is the state of the edge's connection to Consul.
type FailoverConsul struct {
	Configured bool `json:"configured"`
	// Registered: the Consul agent has accepted the edge's entry.
	Registered bool `json:"registered"`
	// Leader: a leader confirmed the entries in the last seconds. If not, Consul is ignored.
	Leader bool `json:"leader"`
	// ConfirmedMS is the time since that confirmation, in milliseconds, or -1 if there was none.
	ConfirmedMS int64 `json:"confirmed_ms"`
	// Error is the last error. It is absent while Consul works.
	Error string `json:"error,omitempty"`
}

// FailoverDNS describes the edge's DNS server.
type FailoverDNS struct {
	Domain  string `json:"domain"`
	Address string `json:"address"` // ip:port, UDP and TCP
	TTLMS   int64  `json:"ttl_ms"`
}

// FailoverEntry is one edge's entry: what the edge says of itself, and whether Consul, gossip
// and probes find it alive, dead or unknown.
type FailoverEntry struct {
	Edge      string   `json:"edge"`
	Zone      string   `json:"zone"`
	Role      string   `json:"role"`
	Addresses []string `json:"addresses"`
	Port      int      `json:"port"`
	Weight    int      `json:"weight"` // as last announced
	// State is in_service; waiting, while the edge is held out, also by operators, or is a
	// standby that is not needed; not_ready, while it starts; leaving, when it stops; or
	// unknown, when it has not been heard.
	State string `json:"state"`
	// Consul, Gossip and Probe are the verdicts of Consul's leader, of gossip, and of the
	// responding edge's probes of the data listener.
	Consul string `json:"consul"`
	Gossip string `json:"gossip"`
	Probe  string `json:"probe"`
	// SharePercent is the entry's share of DNS answers, as the responding edge computes it.
	SharePercent float64 `json:"share_percent"`
}

// Failover returns the DNS entries of the edge and the others.
func (c *Client) Failover(ctx context.Context) (*Failover, error) {
	return get[Failover](ctx, c, "/v1/failover")
}

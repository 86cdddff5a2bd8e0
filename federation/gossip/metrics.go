package gossip

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Stats counts events since gossip started.
type Stats struct {
	Received      atomic.Uint64 // messages from other edges, valid or not
	Conflicts     atomic.Uint64 // times that two edges were seen with one id
	RejectedEdges atomic.Uint64 // edges of another federation, or over a limit
	Syncs         atomic.Uint64 // full sets requested after a missed change
	Rejoins       atomic.Uint64 // attempts to reach an edge that is not alive
	LogsDropped   atomic.Uint64 // log lines of memberlist over the rate limit

	// Dropped messages, by reason.
	Malformed   atomic.Uint64 // not decodable
	Foreign     atomic.Uint64 // from another federation
	Unsupported atomic.Uint64 // of a schema or kind that this version does not read
	Implausible atomic.Uint64 // with a number that no edge can have reached
	Stale       atomic.Uint64 // older than what is known
	Unknown     atomic.Uint64 // from an edge or incarnation that has not joined yet
	Rejected    atomic.Uint64 // packets and streams that memberlist could not decrypt or parse
	InboxFull   atomic.Uint64 // arrived faster than they were handled; the next sync repairs that
	QueueFull   atomic.Uint64 // did not fit into the outgoing queue; likewise
	RecordsFull atomic.Uint64 // from an observer with too many deviations
	LoadsFull   atomic.Uint64 // loads of too many endpoints
	StreamsFull atomic.Uint64 // too many TCP connections at once
}

// Stats returns the live counters.
func (g *Gossip) Stats() *Stats { return &g.stats }

func (g *Gossip) registerMetrics(reg prometheus.Registerer) {
	factory, s := promauto.With(reg), &g.stats
	counter := func(name, help string, labels prometheus.Labels, v *atomic.Uint64) {
		factory.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels},
			func() float64 { return float64(v.Load()) })
	}
	gauge := func(name, help string, read func() float64) {
		factory.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read)
	}
	for reason, v := range map[string]*atomic.Uint64{
		"malformed": &s.Malformed, "foreign": &s.Foreign, "schema": &s.Unsupported,
		"implausible": &s.Implausible, "stale": &s.Stale, "unknown-edge": &s.Unknown,
		"rejected": &s.Rejected, "inbox-full": &s.InboxFull, "queue-full": &s.QueueFull,
		"records-full": &s.RecordsFull, "loads-full": &s.LoadsFull, "streams-full": &s.StreamsFull,
	} {
		counter("grayfed_gossip_dropped_messages_total", "Gossip messages dropped, by reason.", prometheus.Labels{"reason": reason}, v)
	}
	counter("grayfed_gossip_received_messages_total", "Gossip messages received, valid or not.", nil, &s.Received)
	counter("grayfed_gossip_id_conflicts_total", "Times that two edges were seen with the same id.", nil, &s.Conflicts)
	counter("grayfed_gossip_rejected_edges_total", "Times that an edge was not allowed to join.", nil, &s.RejectedEdges)
	counter("grayfed_gossip_syncs_total", "Requests for all health records of an edge, after a missed change.", nil, &s.Syncs)
	counter("grayfed_gossip_rejoins_total", "Attempts to reach an edge that is not alive.", nil, &s.Rejoins)
	counter("grayfed_gossip_dropped_log_lines_total", "Log lines about membership dropped by the rate limit.", nil, &s.LogsDropped)
	gauge("grayfed_gossip_queued_messages", "Gossip messages waiting to be sent.", func() float64 { return float64(g.queue.NumQueued()) })
	gauge("grayfed_gossip_alive_edges", "Edges that are alive, including this one.", func() float64 { return float64(g.members()) })
	gauge("grayfed_gossip_probe_timeout_seconds", "Timeout of probes between edges. It grows with the round-trip time to the farthest edge.",
		func() float64 { return time.Duration(g.probeTimeout.Load()).Seconds() })
}

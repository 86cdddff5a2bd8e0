package federation

// Edge is one gateway of the federation as the others know it.
type Edge struct {
	ID string `json:"id"`
	Locality
	// Incarnation grows with each start of the edge.
	Incarnation uint64 `json:"incarnation"`
	Data        string `json:"data,omitempty"`  // host:port of its data listener
	Admin       string `json:"admin,omitempty"` // URL of its HTTP API
	Gossip      string `json:"gossip,omitempty"`
	// Peer is the host:port of the listener for requests from other edges, if there is one.
	Peer string `json:"peer,omitempty"`
	// Listeners has the "ip:port" of all its listeners, separated by spaces. These addresses
	// get neither requests nor probes.
	Listeners string `json:"listeners,omitempty"`
	// DocumentsInEtcd says that the edge follows the workspaces. Otherwise it reads files.
	DocumentsInEtcd bool       `json:"documentsInEtcd,omitempty"`
	DNSEntry        DNSEntry   `json:"entry,omitzero"`
	Status          EdgeStatus `json:"status"`
	// The rest is the state that the edge last reported by gossip.
	Revision  int64    `json:"revision"`         // etcd revision applied
	Clock     uint64   `json:"clock"`            // Lamport time
	Digest    string   `json:"digest"`           // its Snapshot.Digest
	Config    string   `json:"config,omitempty"` // hash of its documents
	ViewAge   Duration `json:"-"`                // since etcd last confirmed its view of the registry
	DNSWeight int      `json:"-"`                // weight of its entry in DNS; 0: it is out of service
	// Lag is how long the edge has lacked a change that another edge has applied; 0: it is up to date.
	Lag Duration `json:"-"`
	// Documents summarises the edge's documents from etcd. It is zero if they come from a folder.
	Documents Summary `json:"-"`
	// EntryState is the state of its DNS entry.
	EntryState EntryState `json:"-"`
	// ConsulStale says that the edge cannot keep its entry in Consul up to date, so that
	// Consul may not find out when the edge dies.
	ConsulStale bool `json:"-"`
}

// EdgeStatus is an edge's membership state in gossip.
type EdgeStatus string

// The states of an edge. An unknown edge is in the registry, but gossip has never seen it.
const (
	EdgeUnknown EdgeStatus = ""
	EdgeAlive   EdgeStatus = "alive"
	EdgeSuspect EdgeStatus = "suspect"
	EdgeDead    EdgeStatus = "dead"
	EdgeLeft    EdgeStatus = "left" // shut down on purpose
)

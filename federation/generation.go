package federation

import "time"

// Generation is one change of a workspace's documents. The newest one is the workspace's pointer,
// and all of them are its history. Its JSON is stored in etcd.
type Generation struct {
	Workspace string `json:"workspace"`
	// Number starts at 1 and only grows. A rollback gets a new number too.
	Number int64 `json:"generation"`
	// ID is random. It tells two generations with the same number apart, as after a restore of etcd.
	ID    string          `json:"id"`
	State GenerationState `json:"state"`
	// Bundle is the hash of the documents. An empty hash stands for no documents.
	Bundle string `json:"bundle"`
	// Previous and PreviousBundle were active before, and stay active if this generation is reverted.
	Previous       int64  `json:"previous_generation"`
	PreviousBundle string `json:"previous_bundle"`

	// Action is "apply", "rollback to 7", "resolve with edges", "resolve with etcd" or "import".
	Action string `json:"action"`
	Origin
	// Client is the address and token that the change came from, and Edge the edge that wrote it.
	Client string    `json:"client"`
	Edge   string    `json:"edge"`
	Time   time.Time `json:"time"`
	// The numbers of documents that differ from PreviousBundle, and the first few of them.
	Added     int      `json:"added"`
	Changed   int      `json:"changed"`
	Removed   int      `json:"removed"`
	Documents []string `json:"documents,omitempty"`

	Rollout
	// Routes are those that a trial measures separately, because the change affects them.
	Routes []string `json:"routes,omitempty"`
	// Reason says why the generation was reverted, or how its trial ended.
	Reason string `json:"reason,omitempty"`
	// Silent names the edges that did not confirm the generation within Timeout.
	Silent []string `json:"silent_edges,omitempty"`
}

// Origin is what the client says about a change. Edges do not verify it.
type Origin struct {
	Author     string    `json:"author,omitempty"`
	Message    string    `json:"message,omitempty"`
	Commit     string    `json:"commit,omitempty"`
	CommitTime time.Time `json:"commit_time,omitzero"`
}

// Rollout says how a generation reaches the edges.
type Rollout struct {
	// Zone, if set, runs the generation alone for the time For, as a trial.
	Zone string   `json:"zone,omitempty"`
	For  Duration `json:"for,omitempty"`
	// MinRequests is how many requests the zone must get, or the trial is reverted.
	MinRequests int `json:"min_requests,omitempty"`
	// Timeout is how long edges have to confirm that they run the generation. After that it is
	// reverted, unless KeepOnTimeout is set.
	Timeout       Duration `json:"timeout,omitempty"`
	KeepOnTimeout bool     `json:"keep_on_timeout,omitempty"`
}

// GenerationState is how far a generation has come. It only moves forward.
type GenerationState string

// The states of a generation, in their order.
const (
	GenerationTrial    GenerationState = "trial"    // one zone runs it
	GenerationPending  GenerationState = "pending"  // all edges are to run it, and some have not confirmed it
	GenerationApplied  GenerationState = "applied"  // all edges run it
	GenerationReverted GenerationState = "reverted" // all edges run the previous one again
)

// Rank returns the position of the state in the order of states, or 0 for an unknown one.
func (s GenerationState) Rank() int {
	switch s {
	case GenerationTrial:
		return 1
	case GenerationPending:
		return 2
	case GenerationApplied, GenerationReverted:
		return 3
	}
	return 0
}

// InProgress reports whether the generation may still be reverted.
func (g *Generation) InProgress() bool {
	return g.State == GenerationTrial || g.State == GenerationPending
}

// ActiveIn returns the generation and the bundle that the edges of a zone are to run.
func (g *Generation) ActiveIn(zone string) (number int64, bundle string) {
	if g.State == GenerationReverted || g.State == GenerationTrial && zone != g.Zone {
		return g.Previous, g.PreviousBundle
	}
	return g.Number, g.Bundle
}

// Precedes reports whether a pointer that was later and is g now has gone backwards.
func (g *Generation) Precedes(later *Generation) bool {
	return g.Number < later.Number || g.Number == later.Number && (g.ID != later.ID || g.State.Rank() < later.State.Rank())
}

// Traffic counts requests.
type Traffic struct {
	Requests     uint64 `json:"requests"`
	ClientErrors uint64 `json:"client_errors"` // 4xx
	ServerErrors uint64 `json:"server_errors"` // 5xx
	// Unrouted counts the requests that matched no route. The other fields leave them out.
	Unrouted uint64 `json:"unrouted"`
	// Slower counts the requests that took longer than each of [LatencyBounds].
	Slower [len(LatencyBounds)]uint64 `json:"slower"`
}

// LatencyBounds are the upper bounds of the buckets in which edges count requests by duration.
var LatencyBounds = [...]time.Duration{
	250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Add returns the sum of two counts.
func (t Traffic) Add(other Traffic) Traffic {
	return t.combine(other, func(a, b uint64) uint64 { return a + b })
}

// Since returns the requests that were counted after earlier. If counting has begun again since
// then, it returns t.
func (t Traffic) Since(earlier Traffic) Traffic {
	if t.Requests < earlier.Requests {
		return t
	}
	return t.combine(earlier, func(a, b uint64) uint64 { return a - min(a, b) })
}

func (t Traffic) combine(other Traffic, f func(a, b uint64) uint64) Traffic {
	t.Requests, t.ClientErrors, t.ServerErrors = f(t.Requests, other.Requests), f(t.ClientErrors, other.ClientErrors), f(t.ServerErrors, other.ServerErrors)
	t.Unrouted = f(t.Unrouted, other.Unrouted)
	for i := range t.Slower {
		t.Slower[i] = f(t.Slower[i], other.Slower[i])
	}
	return t
}

package release

import (
	"encoding/json"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

// message is what edges tell each other about releases, as JSON. Any message may be lost: statuses,
// reports and results are repeated, and an edge whose status shows other states gets all of them.
type message struct {
	Status *status         `json:"status,omitempty"`
	States []rollout.State `json:"states,omitempty"`

	// Report and Checks are about the run of Release that is measured since this time.
	Release  string          `json:"release,omitempty"`
	Measured time.Time       `json:"measured,omitzero"`
	Report   *rollout.Report `json:"report,omitempty"`
	Checks   *checkResults   `json:"checks,omitempty"`
}

// status is what an edge says about itself at each tick.
type status struct {
	Digest      uint64 `json:"digest"` // of its states
	ReachesEtcd bool   `json:"reaches_etcd"`
	// Documents has hashes of its documents, by release; see view.hashDocuments.
	Documents map[string]uint32 `json:"documents,omitempty"`
	// Tentative is set while it runs documents that may still be reverted.
	Tentative bool           `json:"tentative,omitempty"`
	LostTags  []api.LostTags `json:"lost_tags,omitempty"`
}

// checkResults are the results of a release's checks and webhooks in one generation of its run.
type checkResults struct {
	Generation uint64                `json:"generation"`
	Results    []rollout.CheckResult `json:"results"`
}

// peer is another edge.
type peer struct {
	status
	received, repaired time.Time
}

func (p *peer) isCurrent() bool { return time.Since(p.received) <= peerTimeout }

const (
	// peerTimeout is how long a status counts. After that, another edge takes over the lead.
	peerTimeout = 4 * tick
	// statesPerMessage keeps a message far below the limit of gossip.
	statesPerMessage = 50
	maxLostTags      = 8  // services in a status, so that it fits into a packet
	maxResults       = 32 // checks and webhooks of a release
)

// digestOf returns a state's part of the digest of all states, which is their sum.
func digestOf(s rollout.State) uint64 {
	if s.Release == "" {
		return 0
	}
	hash := fnv.New64a()
	_ = json.NewEncoder(hash).Encode(s) // valid states always encode
	return hash.Sum64()
}

func (m *Manager) send(edge string, msg message) {
	data, err := json.Marshal(msg)
	if err != nil {
		m.opts.Log.Error("message about releases cannot be encoded; this is a bug", "error", err)
		return
	}
	m.opts.Send(edge, data)
}

func (m *Manager) ownStatus(v *view) status {
	s := status{Digest: v.digest, ReachesEtcd: m.opts.Federation.ReachesEtcd(), Documents: v.hashes(), Tentative: m.isTentative(v)}
	for _, loss := range m.opts.Lanes.Losses() {
		s.LostTags = append(s.LostTags, api.LostTags(loss))
	}
	slices.SortStableFunc(s.LostTags, func(a, b api.LostTags) int { return b.Last.Compare(a.Last) })
	s.LostTags = s.LostTags[:min(len(s.LostTags), maxLostTags)]
	return s
}

func (m *Manager) sendStatus() {
	if v := m.view.Load(); len(v.specs)+len(v.states) > 0 {
		m.send("", message{Status: new(m.ownStatus(v))})
	}
}

// sendAbort sends only the abort of a state, which usually fits into one packet.
func (m *Manager) sendAbort(s rollout.State) {
	m.send("", message{States: []rollout.State{{Release: s.Release, Generation: s.Generation, Abort: s.Abort, Bars: s.Bars, Revoked: s.Revoked}}})
}

// abort puts an aborted state into effect at all edges, and has it written to etcd.
func (m *Manager) abort(s rollout.State) {
	m.sendAbort(s)
	m.merge(s)
}

// Receive handles a message from another edge. It ignores what is invalid.
func (m *Manager) Receive(edge string, data []byte) {
	var msg message
	if err := json.Unmarshal(data, &msg); err != nil {
		m.opts.Log.Debug("malformed message about releases dropped", "edge", edge, "error", err)
		return
	}
	now, before := m.opts.Now(), m.States()
	for _, s := range m.merge(slices.DeleteFunc(msg.States, func(s rollout.State) bool { return s.Validate(now) != nil })...) {
		if s.Phase() == rollout.Aborted && before[s.Release].Phase() != rollout.Aborted && m.isReady() {
			m.sendAbort(s) // to the edges that the sender does not reach
		}
	}
	if msg.Status != nil {
		m.receiveStatus(edge, *msg.Status)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.runs[msg.Release]
	if r == nil || !r.measured.Equal(msg.Measured) {
		return
	}
	if report := msg.Report; report != nil && report.Valid() && report.Edge == edge && r.meters[report.Service] != nil {
		if _, known := r.reports[report.Reporter]; known || len(r.reports) < maxReports {
			r.reports.Merge(*report)
		}
	}
	if c := msg.Checks; c != nil && len(c.Results) <= maxResults && c.Generation == m.States()[msg.Release].Run.Generation() && r.leaders == 0 {
		r.checks = *c
	}
}

// receiveStatus notes an edge's status, and sends it all states if it has others.
func (m *Manager) receiveStatus(edge string, s status) {
	if len(s.Documents) > maxStates || len(s.LostTags) > maxLostTags || slices.ContainsFunc(s.LostTags, func(l api.LostTags) bool {
		return len(l.Service) > 2*federation.MaxNameLength || l.Last.Location() != time.UTC
	}) {
		return
	}
	v := m.view.Load()
	m.mu.Lock()
	maps.DeleteFunc(m.peers, func(_ string, p *peer) bool { return time.Since(p.received) > time.Hour })
	p := m.peers[edge]
	if p == nil {
		p = new(peer)
		m.peers[edge] = p
	}
	// A single difference is usually a change that etcd is delivering to both edges.
	repair := s.Digest != v.digest && (s.Digest == p.Digest || !p.isCurrent()) && time.Since(p.repaired) >= 2*tick
	if !maps.Equal(p.Documents, s.Documents) || p.Tentative != s.Tentative {
		wait.Wake(m.wakeEtcd)
	}
	if p.status, p.received = s, time.Now(); repair {
		p.repaired = p.received
	}
	m.mu.Unlock()
	if s.Digest == v.digest && s.ReachesEtcd {
		m.markReady()
	}
	if repair {
		for states := range slices.Chunk(slices.Collect(maps.Values(v.states)), statesPerMessage) {
			m.send(edge, message{States: states})
		}
	}
}

// statuses returns the current status of this edge and of the others, by edge.
func (m *Manager) statuses(v *view) map[string]status {
	all := map[string]status{m.self: m.ownStatus(v)}
	m.mu.Lock()
	defer m.mu.Unlock()
	for edge, p := range m.peers {
		if p.isCurrent() {
			all[edge] = p.status
		}
	}
	return all
}

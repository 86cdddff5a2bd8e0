package preview

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// namePrefix begins the name of every preview.
const namePrefix = "preview-"

const (
	announceInterval = time.Second
	// forgetAfter is how long the previews of a silent edge are kept. If gossip also considers that
	// edge dead, forgetDeadAfter applies.
	forgetAfter     = 10 * time.Second
	forgetDeadAfter = 2 * time.Second
	// spreadWithin limits how long a link is held back until all edges know its preview.
	spreadWithin = 500 * time.Millisecond

	maxText    = 128                      // bytes of a text that describes a preview
	maxMessage = config.MaxPreviews << 11 // bytes
)

// announced is what edges know of a preview.
type announced struct {
	api.Preview
	Token string `json:"token"` // see Manager.Open
	// Key lets other edges connect to the owner. Gossip is encrypted, except on loopback.
	Key []byte `json:"key"`
}

func (a *announced) validate() (wrong federation.FieldErrors) {
	if !federation.ValidName(a.Name) || !strings.HasPrefix(a.Name, namePrefix) || len(a.Key) != ed25519.SeedSize {
		wrong.Add("name", federation.Quote(a.Name), "a name that an edge has made, with its key")
	}
	if !federation.ValidName(a.Service) {
		wrong.Add("service", federation.Quote(a.Service), "the name of a service")
	}
	if a.Protocol != federation.HTTP1 && a.Protocol != federation.H2C {
		wrong.Add("protocol", federation.Quote(string(a.Protocol)), string(federation.HTTP1+" or "+federation.H2C))
	}
	for field, text := range map[string]string{"owner": a.Owner, "client": a.Client, "token": a.Token} {
		if len(text) > maxText || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) || c == unicode.ReplacementChar }) {
			wrong.Add(field, federation.Quote(text), "up to 128 bytes of printable text")
		}
	}
	return wrong
}

// message is either all previews of its sender, or the confirmation of such a list. A lost list is
// repaired by the next one.
type message struct {
	Version  int64       `json:"version,omitempty"` // grows with each change, also across restarts
	Previews []announced `json:"previews,omitempty"`
	Confirms int64       `json:"confirms,omitempty"` // a version
}

// gossipState is guarded by Manager.mu.
type gossipState struct {
	version   int64
	changedAt time.Time
	confirmed map[string]int64 // by edge
	heard     map[string]heard // by edge
}

// heard is the latest list of another edge.
type heard struct {
	version int64
	at      time.Time
}

func newGossipState() gossipState {
	return gossipState{confirmed: make(map[string]int64), heard: make(map[string]heard)}
}

func (g *gossipState) advance() {
	g.changedAt = time.Now()
	g.version = max(g.version+1, g.changedAt.UnixNano())
	clear(g.confirmed)
}

// announce sends this edge's previews to all others. An empty list is sent only until they would
// have forgotten the last preview anyway.
func (m *Manager) announce() {
	m.mu.Lock()
	list := message{Version: m.gossip.version}
	for _, p := range m.all {
		if p.Edge == m.opts.Bootstrap.ID {
			list.Previews = append(list.Previews, p.announced)
		}
	}
	isNews := time.Since(m.gossip.changedAt) < forgetAfter
	m.mu.Unlock()
	if len(list.Previews) > 0 || isNews {
		m.send("", list)
	}
}

func (m *Manager) send(edge string, what message) {
	data, _ := json.Marshal(what) // a message always encodes
	m.opts.Send(edge, data)
}

// spread announces this edge's previews until all live edges have confirmed them, or time is up.
func (m *Manager) spread(ctx context.Context) {
	const pause = 10 * time.Millisecond
	for n := range int(spreadWithin / pause) {
		if n%10 == 0 {
			m.announce()
		}
		peers := m.opts.Peers()
		m.mu.Lock()
		isMissing := slices.ContainsFunc(peers, func(e federation.Edge) bool { return m.gossip.confirmed[e.ID] != m.gossip.version })
		m.mu.Unlock()
		if !isMissing || ctx.Err() != nil {
			return
		}
		time.Sleep(pause)
	}
}

// Receive handles a message from another edge.
func (m *Manager) Receive(edge string, data []byte) {
	var got message
	if len(data) > maxMessage || json.Unmarshal(data, &got) != nil || edge == m.opts.Bootstrap.ID {
		return
	}
	m.mu.Lock()
	if got.Confirms == m.gossip.version {
		m.gossip.confirmed[edge] = got.Confirms
	}
	if got.Version > 0 && got.Version >= m.gossip.heard[edge].version && m.opts.Bootstrap.Preview.Enabled && !m.stopping {
		m.gossip.heard[edge] = heard{got.Version, time.Now()}
		m.adopt(edge, got.Previews)
	}
	m.mu.Unlock()
	if got.Version > 0 {
		m.send(edge, message{Confirms: got.Version})
	}
}

// adopt replaces the previews of another edge. The caller holds mu.
func (m *Manager) adopt(edge string, list []announced) {
	for name, p := range m.all {
		if p.Edge == edge && !slices.ContainsFunc(list, func(a announced) bool { return a.Name == name }) {
			p.end(errClosed)
		}
	}
	for _, a := range list {
		// Edges that accept previews at the same moment can exceed preview.max_total together.
		if m.all[a.Name] != nil || a.Edge != edge || a.validate() != nil || len(m.all) >= 2*config.MaxPreviews {
			continue
		}
		relay := newRelay(m.opts.Peers)
		p, err := m.add(a, relay.dial)
		if err != nil {
			continue
		}
		m.running.Go(func() {
			m.publish(api.EventPreviewStarted, p, "until "+p.Expires.Format(time.RFC3339))
			<-p.ctx.Done()
			m.remove(p, "")
			relay.close()
		})
	}
}

// tick repeats this edge's announcement, and forgets the previews of edges that make none.
func (m *Manager) tick(now time.Time) {
	m.announce()
	peers := m.opts.Peers()
	m.mu.Lock()
	defer m.mu.Unlock()
	for edge, last := range m.gossip.heard {
		isAlive := slices.ContainsFunc(peers, func(e federation.Edge) bool { return e.ID == edge })
		if silence := now.Sub(last.at); silence > forgetAfter || !isAlive && silence > forgetDeadAfter {
			m.adopt(edge, nil)
			delete(m.gossip.heard, edge)
		}
	}
}

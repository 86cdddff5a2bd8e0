package federation

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// CatalogOptions configure a [Catalog].
type CatalogOptions struct {
	// Self is this edge's id: records of this observer win over all others.
	Self string
	// NewRuntime creates the runtime of a new endpoint. It is called with the catalog locked,
	// so it must neither block nor call the catalog.
	NewRuntime func(*Instance) Runtime
	// Elsewhere reports whether a zone is in a separate network, which this edge does not
	// connect to. The known listeners are then not denied in that zone. Optional.
	Elsewhere func(zone string) bool
	// OnDenied is called when an endpoint's address is first denied. Optional.
	OnDenied func(i *Instance, reason string)
	// RecordTTL is how long a health record is valid after its arrival: three missed
	// refreshes.
	RecordTTL time.Duration
}

// Change is one event of the registry's watch.
type Change struct {
	// Put is the instance written; nil for a delete.
	Put *Instance
	// Key names the deleted instance if Put is nil.
	Key Key
	// Revision is etcd's revision of the event.
	Revision int64
}

// Catalog combines instances from the registry with health records from gossip and from this
// edge's monitor into the [Snapshot] that requests are routed by. The registry decides what
// exists, the records decide health, and neither deletes the other's facts. It is safe for
// concurrent use, and readers of the snapshot never wait.
type Catalog struct {
	opts CatalogOptions

	current atomic.Pointer[Snapshot]
	policy  atomic.Pointer[AddressPolicy] // changes under mu
	always  *AddressPolicy                // denies what every policy denies

	mu       sync.Mutex
	evidence map[Key][]HealthRecord // mu; at most one record per observer
	local    map[string][]Key       // mu; by source
	subs     []*Subscription        // mu
}

// NewCatalog returns an empty catalog. Its snapshot is empty, never nil.
func NewCatalog(opts CatalogOptions) *Catalog {
	c := &Catalog{
		opts:     opts,
		evidence: make(map[Key][]HealthRecord),
		local:    make(map[string][]Key),
		always:   NewAddressPolicy(nil),
	}
	c.current.Store(&Snapshot{seed: maphash.MakeSeed(), services: new(serviceShards)})
	c.policy.Store(c.always)
	return c
}

// Snapshot returns the current view, never nil.
func (c *Catalog) Snapshot() *Snapshot { return c.current.Load() }

// Replace replaces all registered instances with a list that was read at one etcd revision.
// Instances of local sources stay.
func (c *Catalog) Replace(all []*Instance, revision int64) {
	p := c.begin()
	p.revision = revision
	listed := make(map[string][]*Instance)
	for _, i := range all {
		listed[i.Service] = append(listed[i.Service], i)
	}
	for _, name := range p.old.Services() {
		if _, still := listed[name]; !still && !c.isLocal(name) {
			p.replaceService(name, nil)
		}
	}
	for name, instances := range listed {
		p.replaceService(name, instances)
	}
	c.commit(&p)
}

// Repair replaces the registered instances of some services and keeps the revision. It returns the
// services that were different. A service without instances is removed.
func (c *Catalog) Repair(services map[string][]*Instance) (changed []string) {
	p := c.begin()
	for name, instances := range services {
		if len(instances) > 0 || p.old.Service(name) != nil && !c.isLocal(name) {
			p.replaceService(name, instances)
		}
	}
	c.commit(&p)
	return keysOf(p.views)
}

// Apply applies a batch of watch events. It ignores a change that is not newer than the known
// revision of its key, so events may be delivered twice.
func (c *Catalog) Apply(changes []Change, revision int64) {
	p := c.begin()
	for _, change := range changes {
		if change.Put != nil {
			p.put(change.Put)
		} else {
			p.remove(change.Key, change.Revision)
		}
	}
	p.revision = max(p.revision, revision)
	c.commit(&p)
}

// Anticipate shows an [InstanceUpdate] before the registry confirms it. i is the known
// instance with the update applied. A newer revision or a delete replaces it. The digest does
// not change.
func (c *Catalog) Anticipate(i *Instance) {
	p := c.begin()
	if known := p.peek(i.Key); known != nil && known.Revision == i.Revision &&
		(known.Draining != i.Draining || known.Failed != i.Failed || known.Weight != i.Weight) {
		p.set(i)
	}
	c.commit(&p)
}

// ReplaceLocal replaces the instances of a source that only this edge uses, such as a DNS
// upstream. They are not part of the digest. See [Key.Local] for their service names.
func (c *Catalog) ReplaceLocal(source string, instances []*Instance) {
	p := c.begin()
	for _, key := range c.local[source] {
		if !slices.ContainsFunc(instances, func(i *Instance) bool { return i.Key == key }) {
			p.drop(key)
		}
	}
	keys := make([]Key, len(instances))
	for n, i := range instances {
		keys[n] = i.Key
		p.set(i)
	}
	c.local[source] = keys
	if len(keys) == 0 {
		delete(c.local, source)
	}
	c.commit(&p)
}

// SetAddressPolicy replaces the address policy and applies it to all endpoints at once,
// whatever their source. Until the first call, no listener is denied.
func (c *Catalog) SetAddressPolicy(policy *AddressPolicy) {
	p := c.begin()
	c.policy.Store(policy)
	for _, name := range p.old.Services() {
		for _, e := range p.old.Service(name).Endpoints {
			if e.Denied() != (c.DenyAddress(e.Zone, e.Address) != "") {
				p.set(e.Instance)
			}
		}
	}
	c.commit(&p)
}

// DenyAddress returns why an address in a zone is denied, or "". See [AddressPolicy.Deny].
func (c *Catalog) DenyAddress(zone, address string) string {
	if c.opts.Elsewhere != nil && c.opts.Elsewhere(zone) {
		return c.always.Deny(address)
	}
	return c.policy.Load().Deny(address)
}

func (c *Catalog) isLocal(service string) bool {
	for _, keys := range c.local {
		for _, key := range keys {
			if key.Service == service {
				return true
			}
		}
	}
	return false
}

// PutEdge adds or updates an edge. If the edge is dead or has left, its records are dropped.
func (c *Catalog) PutEdge(edge Edge) {
	if edge.Status == EdgeDead || edge.Status == EdgeLeft {
		c.ForgetObserver(edge.ID)
	}
	c.changeEdges(edge.ID, &edge)
}

// RemoveEdge forgets an edge and its records.
func (c *Catalog) RemoveEdge(id string) {
	c.ForgetObserver(id)
	c.changeEdges(id, nil)
}

func (c *Catalog) changeEdges(id string, edge *Edge) {
	p := c.begin()
	edges := slices.Clone(p.old.Edges)
	n, found := slices.BinarySearchFunc(edges, id, func(e Edge, id string) int { return cmp.Compare(e.ID, id) })
	refold := true
	switch {
	case edge == nil && !found:
		c.mu.Unlock()
		return
	case edge == nil:
		edges = slices.Delete(edges, n, n+1)
	case found:
		refold = edges[n].Zone != edge.Zone || edges[n].observes() != edge.observes()
		edges[n] = *edge
	default:
		edges = slices.Insert(edges, n, *edge)
	}
	p.edges = edges
	if refold {
		for key := range c.evidence {
			p.refold(key)
		}
	}
	c.commit(&p)
}

// observes reports whether the edge would report unhealthy instances in its zone.
func (e *Edge) observes() bool { return e.Status == EdgeAlive || e.Status == EdgeSuspect }

// ObserveHealth stores health records. A repeated record renews its TTL, and an older one is
// ignored. A record on an instance that is not registered yet is kept until it expires.
func (c *Catalog) ObserveHealth(now time.Time, records ...HealthRecord) {
	p := c.begin()
	for _, r := range records {
		r.Received = now
		if c.keep(r) {
			p.refold(r.Subject)
		}
	}
	c.commit(&p)
}

// keep stores a record and reports whether status or percent changed. The caller holds mu.
func (c *Catalog) keep(r HealthRecord) bool {
	held := c.evidence[r.Subject]
	n := slices.IndexFunc(held, func(h HealthRecord) bool { return h.Observer == r.Observer })
	switch {
	case n < 0:
		c.evidence[r.Subject] = append(held, r)
		return true
	case held[n].NewerThan(&r):
		return false
	}
	changed := held[n].Status != r.Status || held[n].Percent != r.Percent
	held[n] = r
	return changed
}

// ForgetObserver drops every record of an edge.
func (c *Catalog) ForgetObserver(edge string) {
	c.dropRecords(func(r HealthRecord) bool { return r.Observer == edge })
}

// Expire drops the records older than RecordTTL. Their subjects become unknown, not unhealthy.
func (c *Catalog) Expire(now time.Time) {
	c.dropRecords(func(r HealthRecord) bool { return now.Sub(r.Received) > c.opts.RecordTTL })
}

func (c *Catalog) dropRecords(drop func(HealthRecord) bool) {
	p := c.begin()
	for key, held := range c.evidence {
		kept := slices.DeleteFunc(held, drop)
		if len(kept) == len(held) {
			continue
		}
		if len(kept) == 0 {
			delete(c.evidence, key)
		} else {
			c.evidence[key] = kept
		}
		p.refold(key)
	}
	c.commit(&p)
}

// Evidence returns the records on an instance, including this edge's own.
func (c *Catalog) Evidence(key Key) []HealthRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.evidence[key])
}

// commit publishes a patch and unlocks the catalog. It then closes the runtimes of removed
// endpoints and notifies the subscribers.
func (c *Catalog) commit(p *patch) {
	next, changed := p.snapshot()
	if next == nil {
		c.mu.Unlock()
		return
	}
	c.current.Store(next)
	subs := c.subs
	c.mu.Unlock()
	for _, runtime := range p.gone {
		if runtime != nil {
			runtime.Close()
		}
	}
	if c.opts.OnDenied != nil {
		for _, d := range p.denied {
			c.opts.OnDenied(d.instance, d.reason)
		}
	}
	for _, sub := range subs {
		sub.notify(changed)
	}
}

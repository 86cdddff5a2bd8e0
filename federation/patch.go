package federation

import (
	"cmp"
	"slices"
	"strings"
)

// patch builds the next snapshot while the catalog is locked. It copies a service's endpoint
// list when it first changes that service, and shares the others.
type patch struct {
	catalog  *Catalog
	old      *Snapshot
	revision int64
	digest   Fingerprint
	edges    []Edge
	views    map[string]*ServiceView // the changed services
	gone     []Runtime               // of removed endpoints; nil for denied ones
	denied   []denial                // newly denied endpoints
}

type denial struct {
	instance *Instance
	reason   string
}

// begin locks the catalog and returns an empty patch. commit unlocks it.
func (c *Catalog) begin() patch {
	c.mu.Lock()
	old := c.current.Load()
	return patch{catalog: c, old: old, revision: old.Revision, digest: old.Digest, edges: old.Edges}
}

// view returns a writable copy of a service's view.
func (p *patch) view(name string) *ServiceView {
	if v := p.views[name]; v != nil {
		return v
	}
	if p.views == nil {
		p.views = make(map[string]*ServiceView)
	}
	v := &ServiceView{Name: name}
	if old := p.old.Service(name); old != nil {
		v.Unhealthy = old.Unhealthy
		v.Endpoints = make([]*Endpoint, len(old.Endpoints), len(old.Endpoints)+1)
		copy(v.Endpoints, old.Endpoints)
	}
	p.views[name] = v
	return v
}

// peek returns an endpoint with the changes so far, or nil. It copies nothing.
func (p *patch) peek(key Key) *Endpoint {
	return cmp.Or(p.views[key.Service], p.old.Service(key.Service)).endpoint(key.ID)
}

// put stores a registered instance unless a newer revision is known.
func (p *patch) put(i *Instance) {
	known := p.peek(i.Key)
	if known == nil && i.Revision <= p.old.Revision || known != nil && i.Revision <= known.Revision {
		return
	}
	p.set(i)
}

// set stores an instance unconditionally.
func (p *patch) set(i *Instance) {
	v := p.view(i.Service)
	n, found := v.find(i.ID)
	if !found {
		v.Endpoints = slices.Insert(v.Endpoints, n, nil)
	}
	before := v.Endpoints[n]
	v.Endpoints[n] = p.endpoint(i, before)
	p.account(v, before, v.Endpoints[n])
}

// endpoint returns a new endpoint for an instance. It keeps the previous runtime if address
// and protocol are unchanged. A denied endpoint has no runtime, so nothing can be sent to it.
func (p *patch) endpoint(i *Instance, before *Endpoint) *Endpoint {
	e := &Endpoint{Instance: i, Health: p.fold(i)}
	if before != nil && before.Address == i.Address && before.Protocol == i.Protocol && before.Denied() == e.Denied() {
		e.Runtime = before.Runtime
		return e
	}
	if before != nil {
		p.gone = append(p.gone, before.Runtime)
	}
	if e.Denied() {
		p.denied = append(p.denied, denial{i, p.catalog.DenyAddress(i.Zone, i.Address)})
		return e
	}
	e.Runtime = p.catalog.opts.NewRuntime(i)
	return e
}

// remove applies a delete unless a newer revision is known.
func (p *patch) remove(key Key, revision int64) {
	if known := p.peek(key); known != nil && known.Revision < revision {
		p.drop(key)
	}
}

func (p *patch) drop(key Key) {
	if p.peek(key) == nil {
		return
	}
	v := p.view(key.Service)
	n, _ := v.find(key.ID)
	p.discard(v, v.Endpoints[n])
	v.Endpoints = slices.Delete(v.Endpoints, n, n+1)
}

// replaceService replaces all instances of a service that the patch has not changed yet.
func (p *patch) replaceService(name string, instances []*Instance) {
	slices.SortFunc(instances, func(a, b *Instance) int { return strings.Compare(a.ID, b.ID) })
	old := p.old.Service(name)
	if old != nil && slices.EqualFunc(old.Endpoints, instances, func(e *Endpoint, i *Instance) bool {
		return e.ID == i.ID && e.Revision == i.Revision && e.Fingerprint == i.Fingerprint
	}) {
		return // most services are unchanged when the registry is listed again
	}
	v := p.view(name)
	previous := v.Endpoints
	v.Endpoints = make([]*Endpoint, len(instances))
	for n, i := range instances { // merges two sorted lists
		var before *Endpoint
		for ; before == nil && len(previous) > 0 && previous[0].ID <= i.ID; previous = previous[1:] {
			if previous[0].ID == i.ID {
				before = previous[0]
			} else {
				p.discard(v, previous[0])
			}
		}
		v.Endpoints[n] = p.endpoint(i, before)
		p.account(v, before, v.Endpoints[n])
	}
	for _, e := range previous {
		p.discard(v, e)
	}
}

// discard accounts for a removed endpoint, and has commit close its runtime.
func (p *patch) discard(v *ServiceView, e *Endpoint) {
	p.gone = append(p.gone, e.Runtime)
	p.account(v, e, nil)
}

// account updates the digest and the view's count when one endpoint replaces another. Either
// may be nil.
func (p *patch) account(v *ServiceView, before, after *Endpoint) {
	if before != nil {
		p.digest = p.digest.Sub(before.Fingerprint)
		if before.Health.Status == Unhealthy {
			v.Unhealthy--
		}
	}
	if after != nil {
		p.digest = p.digest.Add(after.Fingerprint)
		if after.Health.Status == Unhealthy {
			v.Unhealthy++
		}
	}
}

// refold judges an instance's health again.
func (p *patch) refold(key Key) {
	known := p.peek(key)
	if known == nil {
		return
	}
	if health := p.fold(known.Instance); health != known.Health {
		v := p.view(key.Service)
		n, _ := v.find(key.ID)
		v.Endpoints[n] = &Endpoint{Instance: known.Instance, Health: health, Runtime: known.Runtime}
		p.account(v, known, v.Endpoints[n])
	}
}

// snapshot returns the next snapshot and the names of the changed services, or nil if nothing
// changed.
func (p *patch) snapshot() (*Snapshot, []string) {
	sameEdges := len(p.edges) == len(p.old.Edges) && (len(p.edges) == 0 || &p.edges[0] == &p.old.Edges[0])
	if len(p.views) == 0 && p.revision == p.old.Revision && sameEdges {
		return nil, nil
	}
	next := *p.old
	next.Revision, next.Digest, next.Edges = p.revision, p.digest, p.edges
	if len(p.views) > 0 {
		next.replaceServices(p.views)
	}
	return &next, keysOf(p.views)
}

// keysOf returns the keys of a map with at most one allocation.
func keysOf[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	return keys
}

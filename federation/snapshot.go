package federation

import (
	"hash/maphash"
	"maps"
	"slices"
	"strings"
)

// Runtime is this edge's state for an endpoint that outlives snapshots: connections, requests
// in flight, the breaker. Implementations are safe for concurrent use and do not block.
type Runtime interface {
	// InFlight returns the number of this edge's requests in flight to the endpoint.
	InFlight() int64
	// Admits reports whether the endpoint's breaker and limit allow another request.
	Admits() bool
	// Close is called once, when the instance or its address is gone.
	Close()
}

// Endpoint is an instance with its health and this edge's runtime for it. It is immutable,
// except for the Runtime. A change of instance or health makes a new Endpoint with the same
// Runtime.
type Endpoint struct {
	*Instance
	Health  Health
	Runtime Runtime // nil if the endpoint is denied
}

// Denied reports whether the [AddressPolicy] denies the endpoint's address.
func (e *Endpoint) Denied() bool { return e.Health.Source == SourceAddress }

// Usable reports whether the endpoint can take a request now: it is eligible, and its runtime
// admits the request. The ladder uses no other test.
func (e *Endpoint) Usable() bool {
	return e.Eligible() && e.Runtime.Admits()
}

// Eligible reports whether the endpoint is neither draining nor unhealthy. Only a new snapshot
// changes that.
func (e *Endpoint) Eligible() bool { return !e.Draining && e.Health.Usable() }

// EffectiveWeight returns the endpoint's Weight, scaled by Health.Percent while it recovers.
// The unit is a hundredth of a weight (0 to 100*MaxWeight), so that a recovering endpoint of
// weight 1 still gets its share.
func (e *Endpoint) EffectiveWeight() int64 {
	switch e.Health.Status {
	case Unhealthy:
		return 0
	case Recovering:
		return int64(e.Weight) * int64(e.Health.Percent)
	case HealthUnknown, Healthy:
	}
	return int64(e.Weight) * 100
}

// ServiceView is one service in a Snapshot. It is immutable.
type ServiceView struct {
	Name string
	// Endpoints are sorted by instance id.
	Endpoints []*Endpoint
	// Unhealthy counts the unhealthy endpoints.
	Unhealthy int
}

// Snapshot is the immutable view that a request is routed by. After a change, the next
// snapshot shares all unchanged services with it.
type Snapshot struct {
	// Revision is the etcd revision up to which changes are applied.
	Revision int64
	// Digest is the sum of the fingerprints of all registered instances.
	Digest Fingerprint
	// Instances counts all endpoints, and Unhealthy the unhealthy ones.
	Instances int
	Unhealthy int
	Edges     []Edge // sorted by id; shared, do not change

	seed     maphash.Seed
	services *serviceShards
}

// serviceShardCount bounds what one change copies: with 100,000 services, a shard holds about
// 400.
const serviceShardCount = 256

type serviceShards [serviceShardCount]map[string]*ServiceView

func (s *Snapshot) shard(name string) uint64 { return maphash.String(s.seed, name) % serviceShardCount }

// replaceServices replaces views in a snapshot that is not published yet. It copies the shards
// that it changes. A view without endpoints removes its service.
func (s *Snapshot) replaceServices(views map[string]*ServiceView) {
	s.services = new(*s.services)
	var copied [serviceShardCount]bool
	for name, v := range views {
		n := s.shard(name)
		if s.services[n] == nil {
			s.services[n] = make(map[string]*ServiceView)
		} else if !copied[n] {
			s.services[n] = maps.Clone(s.services[n])
		}
		copied[n] = true
		if old := s.services[n][name]; old != nil {
			s.Instances -= len(old.Endpoints)
			s.Unhealthy -= old.Unhealthy
			delete(s.services[n], name)
		}
		if len(v.Endpoints) > 0 {
			s.Instances += len(v.Endpoints)
			s.Unhealthy += v.Unhealthy
			s.services[n][name] = v
		}
	}
}

// Service returns the view of a service, or nil if it has no instance.
func (s *Snapshot) Service(name string) *ServiceView { return s.services[s.shard(name)][name] }

// Services returns the sorted names of all services that have an instance.
func (s *Snapshot) Services() []string {
	var names []string
	for _, shard := range s.services {
		names = slices.AppendSeq(names, maps.Keys(shard))
	}
	slices.Sort(names)
	return names
}

// ServiceDigests returns each service's part of Digest. It leaves out services that add nothing,
// such as those of local sources.
func (s *Snapshot) ServiceDigests() map[string]Fingerprint {
	digests := make(map[string]Fingerprint)
	for _, shard := range s.services {
		for name, v := range shard {
			var sum Fingerprint
			for _, e := range v.Endpoints {
				sum = sum.Add(e.Fingerprint)
			}
			if sum != (Fingerprint{}) {
				digests[name] = sum
			}
		}
	}
	return digests
}

// Endpoint returns the endpoint of an instance, or nil if it is not registered.
func (s *Snapshot) Endpoint(key Key) *Endpoint { return s.Service(key.Service).endpoint(key.ID) }

// endpoint returns the endpoint with an id, or nil. v may be nil.
func (v *ServiceView) endpoint(id string) *Endpoint {
	if v != nil {
		if n, found := v.find(id); found {
			return v.Endpoints[n]
		}
	}
	return nil
}

func (v *ServiceView) find(id string) (int, bool) {
	return slices.BinarySearchFunc(v.Endpoints, id, func(e *Endpoint, id string) int { return strings.Compare(e.ID, id) })
}

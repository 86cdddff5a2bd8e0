package lane

import (
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Service is the destination of routes. It counts the tags that it drops.
type Service struct {
	name    string
	member  string // its part of the baggage
	dropped [2]atomic.Uint64
	last    atomic.Int64 // Unix nanoseconds
}

// The indexes of Service.dropped.
const (
	lost = iota
	restored
)

// SetServices replaces the services, and returns them by name. Those that stay keep their counts. The
// caller must not modify the result.
func (a *Assigner) SetServices(names map[string]bool) map[string]*Service {
	a.servicesMu.Lock()
	defer a.servicesMu.Unlock()
	next := make(map[string]*Service, len(names))
	for name := range names {
		if next[name] = a.service(name); next[name] == nil {
			next[name] = &Service{name: name, member: "," + memberService + "=" + name}
		}
	}
	a.services.Store(&next)
	return next
}

// service returns a configured service, or nil. So a request cannot invent a name.
func (a *Assigner) service(name string) *Service { return (*a.services.Load())[name] }

func (s *Service) count(r *filter.Request, outcome int) {
	if s != nil && !r.DryRun {
		s.dropped[outcome].Add(1)
		s.last.Store(r.Start.UnixNano())
	}
}

// Loss counts the calls of a service that came without the tag that the service had received.
// Restored ones had it in their baggage.
type Loss struct {
	Service        string
	Lost, Restored uint64
	Last           time.Time
}

// Losses returns the services that have dropped a tag, by name.
func (a *Assigner) Losses() (losses []Loss) {
	services := *a.services.Load()
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if s := services[name]; s.last.Load() != 0 {
			losses = append(losses, Loss{name, s.dropped[lost].Load(), s.dropped[restored].Load(), time.Unix(0, s.last.Load()).UTC()})
		}
	}
	return losses
}

// SetAddresses tells the assigner which clients are instances. A service that passes on nothing can
// only be recognised by its address. 127.0.0.1 and ::1 say nothing, because all programs share them.
func (a *Assigner) SetAddresses(snap *federation.Snapshot) {
	owners := make(map[string]string) // "" if instances of several services share the address
	for _, service := range snap.Services() {
		for _, e := range snap.Service(service).Endpoints {
			at, err := netip.ParseAddrPort(e.Address)
			if err != nil || e.Local() || at.Addr() == netip.IPv6Loopback() || at.Addr().Unmap() == netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
				continue
			}
			ip := at.Addr().Unmap().String()
			if owner, taken := owners[ip]; taken && owner != service {
				owners[ip] = ""
			} else {
				owners[ip] = service
			}
		}
	}
	a.addresses.Store(&owners)
}

// callSlots is the size of the table of requests in flight. A collision only hides a loss.
const callSlots = 4096

// call is a request with a tag that a service is answering, by the hash of its request id or trace id.
// A request that arrives meanwhile with the same id and without a tag comes from that service.
type call struct {
	id      atomic.Uint64
	sender  atomic.Uint64 // 0 if this edge has made the id
	service atomic.Pointer[Service]
}

type pendingCall struct {
	slot *call
	id   uint64
}

func (p pendingCall) end() {
	if p.slot != nil {
		p.slot.id.CompareAndSwap(p.id, 0)
	}
}

// traceID returns the trace-id of a traceparent, or "".
func (s *Request) traceID() string {
	const from, to = len("00-"), len("00-") + 32
	if len(s.Traceparent) < to {
		return ""
	}
	return s.Traceparent[from:to]
}

// sender identifies the program that has sent a request. A client may send many requests with one id.
func sender(r *filter.Request) uint64 {
	agent, _ := r.Request.Header.GetName("User-Agent")
	return rollout.HashUser(r.Client) + 3*rollout.HashUser(agent)
}

// noteCall enters the request's ids into the table. Only the first request of a trace enters that: a
// later hop would make the client's other requests look like those of a service.
func (a *Assigner) noteCall(r *filter.Request, s *Request, to *Service, isFirstHop bool) {
	for i, id := range [...]string{r.ID, s.traceID()} {
		isForeign := i == 1 || id == s.ReceivedID
		if id == "" || r.DryRun || isForeign && !isFirstHop {
			continue
		}
		hash := rollout.HashUser(id)
		slot := &a.calls[hash%callSlots]
		if slot.id.Load() == hash {
			continue
		}
		var from uint64
		if isForeign {
			from = sender(r)
		}
		if slot.sender.Load() != from {
			slot.sender.Store(from)
		}
		if slot.service.Load() != to {
			slot.service.Store(to)
		}
		slot.id.Store(hash)
		s.calls[i] = pendingCall{slot, hash}
	}
}

// caller returns the service that has sent a request without passing on the tag, or nil. It is only
// certain by an id that this edge has made. Other ids must not affect routing.
func (a *Assigner) caller(r *filter.Request, s *Request) (_ *Service, certain bool) {
	for _, id := range [...]string{s.ReceivedID, s.traceID()} {
		if id == "" {
			continue
		}
		hash := rollout.HashUser(id)
		slot := &a.calls[hash%callSlots]
		if from := slot.sender.Load(); slot.id.Load() == hash && from != sender(r) {
			return slot.service.Load(), from == 0
		}
	}
	return nil, false
}

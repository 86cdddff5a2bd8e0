package registrar

import (
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// logStatus logs when the instance stops or resumes getting requests. i is from an edge's latest
// response, and nil if that edge does not see the instance yet.
func (r *Registrar) logStatus(edge *api.Client, i *api.Instance) {
	if i == nil {
		return
	}
	why, unhealthy := r.unusableReason(i)
	if why == r.loggedReason {
		return
	}
	r.loggedReason = why
	log := r.opts.Log.With("instance", r.opts.Key, "edge", edge.URL())
	switch {
	case why == "":
		log.Info("instance is usable again")
	case unhealthy: // it still gets requests if too few others are healthy
		log.Warn("edges consider the instance unhealthy", "reason", why)
	default:
		log.Warn("instance gets no requests", "reason", why)
	}
}

// unusableReason returns why the instance gets no requests, or "", and whether its health is the reason.
func (r *Registrar) unusableReason(i *api.Instance) (why string, unhealthy bool) {
	switch {
	case i.Address != r.opts.Registration.Address && r.isOurs(i):
		return "etcd does not answer, and edges know only its previous address, " + i.Address, false
	case !r.isOurs(i):
		return "another program has registered this id, at " + i.Address, false
	case i.Health.Status == federation.Unhealthy.String():
		why = i.Health.Reason
		switch {
		case strings.HasPrefix(why, "GET ") && strings.HasSuffix(why, ": 404"):
			why += "; name another path with --health-path, or set probe: tcp in the Service document"
		case strings.HasSuffix(why, federation.OtherProtocol):
			why += "; name the right one with --protocol"
		}
		return why, true
	case i.Draining && !r.leaving && !r.opts.Registration.Draining:
		return "it has been drained; grayfed undrain reverts that", false
	case i.Weight == 0 && i.RegisteredWeight != nil:
		return "its weight has been set to 0; grayfed weight changes that", false
	}
	return "", false
}

// isOurs reports whether the instance is this program, and not another one that has
// registered the same id since. While the registration waits for etcd, edges show what was
// registered before.
func (r *Registrar) isOurs(i *api.Instance) bool {
	if i.Address == r.opts.Registration.Address {
		r.queued.Store(false)
		return true
	}
	return r.queued.Load()
}

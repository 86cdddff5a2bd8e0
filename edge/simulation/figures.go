package simulation

import (
	"slices"
	"time"
)

// Figures are the results of a run.
type Figures struct {
	// Requests is how many the users have sent.
	Requests int
	// Lost counts the requests that failed or exceeded [clientTimeout] although a perfect
	// router would have succeeded. It excludes URLs that fail at every instance, outages of a
	// whole service, and POSTs whose instance died while processing them.
	Lost int
	// Outside counts the requests answered outside the proxy's zone. It excludes requests with
	// a session, whose instance can be in any zone.
	Outside int
	// Changed counts the users who got the wrong version while an instance of theirs was
	// working.
	Changed int
	// Moved counts how often a session moved away from a working instance.
	Moved int
	// Ejected counts how often a zone's proxy marked a working instance unhealthy.
	Ejected int
}

// score counts a request that has ended.
func (w *World) score(u *user, r *Request, began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := &w.figures
	f.Requests++
	if !succeeded(r) {
		if !r.unavoidable && w.fault(r) == faultNone && began.After(w.outageEnded) {
			f.Lost++
		}
		return
	}
	if r.Service == Shop && r.AnsweredBy.Zone != r.Zone {
		f.Outside++
	}
	if r.AnsweredBy.Version != r.version() && !u.changed && r.hadVersion && w.hasVersion(r) {
		u.changed = true
		f.Changed++
	}
	if r.Service == Cart {
		if u.session != nil && u.session != r.AnsweredBy && u.session.working() {
			f.Moved++
		}
		u.session = r.AnsweredBy
	}
}

// version returns the version that should answer the request.
func (r *Request) version() string {
	if r.Tag == Tag {
		return Canary
	}
	return Baseline
}

// hasVersion reports whether routers know a working instance of the user's version. The
// caller holds mu.
func (w *World) hasVersion(r *Request) bool {
	return slices.ContainsFunc(w.instances, func(i *Instance) bool {
		return i.Service == r.Service && i.Version == r.version() && i.working() && i.known.Before(time.Now())
	})
}

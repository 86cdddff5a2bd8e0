package registry

import (
	"context"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// When more than silentPercent of the instances of this edge, or of one service, are silent
	// at once, and at least silentMinimum, the cause is more likely the network than
	// the instances, as in Eureka's self-preservation mode.
	silentPercent = 15
	silentMinimum = 5
	// unansweredProbes is how many consecutive probes a stale instance leaves unanswered
	// before it is removed.
	unansweredProbes = 10
)

// expireLoop removes this edge's instances that had no heartbeat for their TTL, or marks them as
// stale until their heartbeats resume.
func (r *Registry) expireLoop(ctx context.Context) {
	const longest = time.Second // the shortest TTL
	delay, last := longest, time.Now()
	for wait.Sleep(ctx, delay) {
		now := time.Now()
		if slept := now.Sub(last) - delay; slept > longest {
			// This process was paused, so it has missed heartbeats.
			r.log.Warn("process was paused, restarting the TTL of all instances", "pause", slept)
			r.mu.Lock()
			r.view.restartTTLs(now)
			r.mu.Unlock()
		}
		expired, next := r.findExpired(now)
		forEach(ctx, expired, func(l verdict) { r.expireOrMark(ctx, l) })
		last = time.Now()
		delay = min(max(next.Sub(last), 10*time.Millisecond), longest)
	}
}

// verdict is an instance whose heartbeats have ended, or have begun again.
type verdict struct {
	instance *federation.Instance
	resumed  bool   // a heartbeat of a stale instance was accepted
	keep     string // why it is kept as stale; "": it is removed
	answers  bool   // it is kept only if it answers a probe
}

// findExpired returns this edge's instances that have to be removed or marked, and when the next TTL
// ends.
func (r *Registry) findExpired(now time.Time) (found []verdict, next time.Time) {
	next = now.Add(time.Minute)
	r.mu.Lock()
	defer r.mu.Unlock()
	v := &r.view
	if !v.live {
		return nil, next
	}
	var all silenceCount
	services := make(map[string]*silenceCount)
	receives := sync.OnceValue(func() bool { return v.receivesHeartbeats(now) })
	for key, b := range v.heartbeats {
		i := v.instances[key]
		if b.until.IsZero() || i == nil {
			continue
		}
		if !i.Failed {
			service := services[i.Service]
			if service == nil {
				service = new(silenceCount)
				services[i.Service] = service
			}
			silent := b.isSilent(i, now) && b.unanswered == 0 && !b.isRejected(i, now)
			all.add(silent)
			service.add(silent)
		}
		expired := !b.until.After(now)
		switch {
		case expired && (!i.Stale || i.Failed || b.isGone(i, now, receives)), !expired && i.Stale:
			found = append(found, verdict{instance: i, resumed: !expired})
		case !expired && b.until.Before(next):
			next = b.until
		}
	}
	if len(found) > 0 {
		v.findReasons(found, func(service string) bool { return all.isWidespread() || services[service].isWidespread() }, receives, now)
	}
	return found, next
}

// silenceCount counts instances that send heartbeats, and those of them that are silent.
type silenceCount struct{ total, silent int }

func (s *silenceCount) add(silent bool) {
	s.total++
	if silent {
		s.silent++
	}
}

func (s *silenceCount) isWidespread() bool {
	return s.silent >= silentMinimum && 100*s.silent > silentPercent*s.total
}

// findReasons decides which expired instances are kept, and why. many reports whether too many
// instances are silent for those of a service to be removed.
func (v *view) findReasons(expired []verdict, many func(service string) bool, receives func() bool, now time.Time) {
	active := sync.OnceValue(func() map[string]bool { return v.activeServices(now) })
	for n := range expired {
		l := &expired[n]
		i := l.instance
		b := v.heartbeats[i.Key]
		switch {
		case l.resumed, i.Failed, i.Stale, b.isGone(i, now, receives):
		case b.isRejected(i, now):
			l.keep = "its heartbeats are rejected: check its token"
		case many(i.Service):
			l.keep = "many instances fell silent at once: check the network between them and this edge"
		case !active()[i.Service] && !b.down:
			l.keep, l.answers = "it answers probes, and no instance of its service sends heartbeats to this edge any more", true
		}
	}
}

// isSilent reports whether a heartbeat is overdue. Heartbeats are expected three times per TTL, or at
// the interval between the last two.
func (b liveness) isSilent(i *federation.Instance, now time.Time) bool {
	ttl := time.Duration(i.TTL)
	return !b.until.After(now) || now.Sub(b.until.Add(-ttl)) > max(ttl/2, b.interval*5/4)
}

// isRejected reports whether heartbeats of an instance arrive and are rejected. Such an instance
// is not silent.
func (b liveness) isRejected(i *federation.Instance, now time.Time) bool {
	return now.Sub(b.rejected) < time.Duration(i.TTL)
}

// isGone reports whether a silent instance has certainly ended. Either another instance has its
// address, or the address was down and has answered again for a TTL while only other instances sent
// heartbeats. Any program may be answering there.
func (b liveness) isGone(i *federation.Instance, now time.Time, receives func() bool) bool {
	return !b.isRejected(i, now) && (b.replaced || !b.returned.IsZero() && now.Sub(b.returned) >= time.Duration(i.TTL) && receives())
}

// receivesHeartbeats reports whether heartbeats get through to this edge: an instance has sent two within its TTL.
func (v *view) receivesHeartbeats(now time.Time) bool {
	for key, b := range v.heartbeats {
		i := v.instances[key]
		if i != nil && !b.until.IsZero() && b.interval > 0 && b.interval < time.Duration(i.TTL) && !b.isSilent(i, now) {
			return true
		}
	}
	return false
}

// activeServices returns the services with a usable instance that sends heartbeats to this edge or
// needs none.
func (v *view) activeServices(now time.Time) map[string]bool {
	services := make(map[string]bool)
	for key, b := range v.heartbeats {
		i := v.instances[key]
		if i != nil && !i.Stale && !i.Failed && !i.Draining && (b.until.IsZero() || !b.isSilent(i, now)) {
			services[i.Service] = true
		}
	}
	return services
}

// expireOrMark removes or marks one instance.
func (r *Registry) expireOrMark(ctx context.Context, l verdict) {
	if l.resumed || l.keep != "" && (!l.answers || r.probe(ctx, l.instance)) {
		r.markStale(ctx, l.instance, !l.resumed, l.keep)
	} else {
		r.expire(ctx, l.instance)
	}
}

// markStale sets or clears the stale flag, unless a heartbeat, a write or a new owner came first.
func (r *Registry) markStale(ctx context.Context, i *federation.Instance, stale bool, reason string) {
	action := "resume"
	if stale {
		action = "mark as stale"
	}
	_, marked := r.maintain(ctx, i, action, func(c federation.Instance, _ map[string]bool) (decision, bool) {
		due := c.Owner == r.self && c.Stale != stale && r.isExpired(i.Key) == stale
		c.Stale = stale
		return decision{next: record{instance: &c}}, due
	})
	switch {
	case !marked:
	case stale:
		r.log.Warn("instance kept as stale, since its heartbeats ended but it may be alive", "instance", i.String(), "reason", reason)
	default:
		r.log.Info("heartbeats of a stale instance are accepted again", "instance", i.String())
	}
}

// probeStale probes a stale instance of this edge, and removes it after unansweredProbes failures.
func (r *Registry) probeStale(ctx context.Context, i *federation.Instance) {
	answers := r.probe(ctx, i)
	r.mu.Lock()
	b, own := r.view.heartbeats[i.Key]
	b.unanswered++
	if answers {
		b.unanswered = 0
	}
	if own {
		r.view.heartbeats[i.Key] = b
	}
	r.mu.Unlock()
	if b.unanswered >= unansweredProbes {
		r.expire(ctx, i)
	}
}

// probe reports whether an instance answers this edge. Without [Options.Probe], none does.
func (r *Registry) probe(ctx context.Context, i *federation.Instance) bool {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	return r.opts.Probe != nil && r.opts.Probe(ctx, i)
}

// expire removes an instance, unless a heartbeat, a write or a new owner came first.
func (r *Registry) expire(ctx context.Context, i *federation.Instance) {
	after, _ := r.maintain(ctx, i, "expire", func(c federation.Instance, _ map[string]bool) (decision, bool) {
		markedSince := c.Stale && !i.Stale
		return decision{next: record{tomb: tombstoneOf(&c, EventExpired)}}, c.Owner == r.self && r.isExpired(i.Key) && !markedSince
	})
	if after.tomb != nil {
		r.counters.expired.Add(1)
		r.disown(i.Key, after.mod)
	}
}

func (r *Registry) isExpired(key federation.Key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	beat, ok := r.view.heartbeats[key]
	return ok && !beat.until.IsZero() && !beat.until.After(time.Now())
}

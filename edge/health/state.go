package health

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// state is the state machine of one endpoint. Events and the time go in; status, percent and
// cause come out.
//
//	unknown -> healthy <-> unhealthy -> recovering -> healthy
//
// An endpoint that was ejected for connect failures returns as soon as probes succeed that
// began after the ejection, because they test what failed. (Envoy:
// successful_active_health_check_uneject_host, on by default.) One that was ejected for bad
// responses passed its probes all along. It stays out for the whole ejection time, and then
// returns unless its probes fail.
type state struct {
	status  federation.HealthStatus
	percent uint8
	cause   cause

	scheduleEntry
	reported moment // when the last record was made
	seq      uint64 // of that record

	since     moment        // start of the status, or of the recovery step
	until     moment        // earliest end of an ejection for bad responses
	forgiven  moment        // from when the time without an ejection is counted
	siblings  *zoneSiblings // nil while the endpoint is not watched
	late      bool          // the last probe timed out
	answers   bool          // the last probe got a response, and connections do not fail
	step      int16         // index into recoveryPercents
	failures  int32         // consecutive failed probes
	successes int32         // consecutive successful probes
	ejections int32         // recent ones; see baseEjectionTime
	reason    *reason       // why the endpoint is not healthy; nil while it is
}

// watch counts the endpoint as watched among the given siblings. nil ends that.
func (s *state) watch(siblings *zoneSiblings) {
	s.setLate(false)
	if s.siblings != nil {
		s.siblings.watched--
	}
	if s.siblings = siblings; siblings != nil {
		siblings.watched++
	}
}

// setLate records whether the last probe timed out.
func (s *state) setLate(late bool) {
	switch {
	case late && !s.late:
		s.siblings.late++
	case !late && s.late:
		s.siblings.late--
	}
	s.late = late
}

// moment is a time on the monitor's clock, whose zero is long before the monitor started. It
// takes a third of the memory of a time.Time.
type moment time.Duration

func (m moment) add(d time.Duration) moment { return m + moment(d) }

func (m moment) sub(o moment) time.Duration { return time.Duration(m - o) }

// eject marks the endpoint unhealthy because requests failed.
func (s *state) eject(c cause, text string, now moment) {
	for s.ejections > 0 && now.sub(s.forgiven) >= baseEjectionTime {
		s.ejections--
		s.forgiven = s.forgiven.add(baseEjectionTime)
	}
	s.ejections++
	span := min(baseEjectionTime*time.Duration(s.ejections), maxEjectionTime)
	s.setReason(text)
	s.answers = s.answers && c != causeConnect
	s.set(federation.Unhealthy, 0, c, now)
	s.until = now.add(span)
	s.forgiven = s.until
	s.successes = 0
}

// isOutlier reports whether the endpoint is unhealthy only because of its responses.
func (s *state) isOutlier() bool {
	return s.status == federation.Unhealthy && (s.cause == causeGateway || s.cause == causePercentage) && s.failures == 0
}

// uneject cancels an ejection for responses, so that it does not lengthen the next one.
func (s *state) uneject(now moment) {
	s.ejections--
	s.set(federation.Healthy, 100, causeNone, now)
}

// probed applies the outcome of a probe that began at the given time.
func (s *state) probed(err error, began moment, o *Options, now moment) {
	ok := err == nil
	s.answers = isAnswer(err)
	if ok {
		s.failures = 0
		if s.status != federation.Unhealthy || began > s.since {
			s.successes++
		}
	} else {
		s.successes = 0
		s.failures++
	}
	if int(s.failures) >= o.Probing.UnhealthyThreshold {
		s.setReason(err.Error())
	}
	switch {
	case int(s.failures) >= o.Probing.UnhealthyThreshold && s.status != federation.Unhealthy:
		s.set(federation.Unhealthy, 0, causeProbe, now)
		s.until = now
	case ok && s.status == federation.HealthUnknown:
		s.set(federation.Healthy, 100, causeNone, now)
	case s.mayReturn(now):
		s.enterStep(0, now)
	}
}

// mayReturn reports whether the endpoint is unhealthy and may begin to recover.
func (s *state) mayReturn(now moment) bool {
	probesPass := (s.cause == causeProbe || s.cause == causeConnect) && s.successes >= healthyThreshold
	ejectionOver := s.cause != causeProbe && s.failures == 0 && now >= s.until
	return s.status == federation.Unhealthy && (probesPass || ejectionOver)
}

// tick applies the transitions that only depend on time.
func (s *state) tick(o *Options, now moment) {
	if s.mayReturn(now) {
		s.enterStep(0, now)
	}
	for s.status == federation.Recovering && now.sub(s.since) >= o.RecoveryStep {
		s.enterStep(s.step+1, s.since.add(o.RecoveryStep))
	}
}

// enterStep begins a step of the recovery. After the last one, the endpoint is healthy.
func (s *state) enterStep(step int16, now moment) {
	if s.step = step; int(step) < len(recoveryPercents) {
		s.set(federation.Recovering, recoveryPercents[step], causeNone, now)
	} else {
		s.set(federation.Healthy, 100, causeNone, now)
	}
}

func (s *state) set(status federation.HealthStatus, percent uint8, c cause, now moment) {
	s.status, s.percent, s.cause, s.since = status, percent, c, now
	if status == federation.Healthy || status == federation.HealthUnknown {
		s.reason = nil
	}
}

// due returns when tick changes the state next, or zero for never.
func (s *state) due(o *Options) moment {
	switch {
	case s.status == federation.Recovering:
		return s.since.add(o.RecoveryStep)
	case s.status == federation.Unhealthy && s.cause != causeProbe && s.failures == 0:
		return s.until
	}
	return 0
}

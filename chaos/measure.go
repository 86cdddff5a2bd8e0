package chaos

import (
	"cmp"
	"slices"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
)

const (
	// edgeRestartTime is how long an edge still counts as dead after its fault was reverted.
	// It has to start and load the federation's state.
	edgeRestartTime = 3 * time.Second
	// quietPeriod is how long no request may be affected for a recovery to count.
	quietPeriod = time.Second
	// maxReasons limits the distinct failure reasons.
	maxReasons = 50
)

// span is an interval of a run.
type span struct{ from, to time.Duration }

// measurement is the raw data of a run.
type measurement struct {
	target   *Target
	slow     time.Duration
	outcomes []outcome
	steps    []stepTimes
	end      time.Duration // of the load
}

// stepTimes records when a step was injected and reverted.
type stepTimes struct {
	name        string
	loses       []int // edges
	begun       time.Duration
	revertBegun time.Duration
	revertDone  time.Duration // zero until the revert has succeeded
}

// lostSpans returns, for each edge, the intervals in which it was dead.
func (m *measurement) lostSpans() [][]span {
	lost := make([][]span, len(m.target.Edges))
	for _, s := range m.steps {
		to := report.Never
		if s.revertDone > 0 {
			to = s.revertDone + edgeRestartTime
		}
		for _, edge := range s.loses {
			lost[edge] = append(lost[edge], span{s.begun, to})
		}
	}
	return lost
}

// inDeadEdge reports whether a request's edge was dead at some time during the request.
func inDeadEdge(o *outcome, lost [][]span) bool {
	return o.entry >= 0 && slices.ContainsFunc(lost[o.entry], func(s span) bool { return o.intended < s.to && o.done > s.from })
}

// sums holds the report's totals and the other figures that the checks need.
type sums struct {
	report.Totals
	fallbacks   int
	p99         time.Duration // of requests to surviving edges
	p99Untagged time.Duration // of the untagged ones among them
	slowest     time.Duration
	tooSlow     int // of Surviving: took longer than slow
	late        time.Duration
	lateP99     time.Duration
}

// sum counts all requests.
func (m *measurement) sum() *sums {
	s := &sums{Totals: report.Totals{Reasons: make(map[string]int)}}
	lost := m.lostSpans()
	needed := m.standbyNeeded()
	latencies := make([]time.Duration, 0, len(m.outcomes))
	var untaggedLatencies []time.Duration
	lates := make([]time.Duration, 0, len(m.outcomes))
	reason := func(text string) {
		if _, known := s.Reasons[text]; !known && len(s.Reasons) >= maxReasons {
			text = "other reasons"
		}
		s.Reasons[text]++
	}
	for i := range m.outcomes {
		o := &m.outcomes[i]
		dead := inDeadEdge(o, lost)
		s.Requests++
		lates = append(lates, o.late)
		if o.byDNS() && o.entry >= 0 && m.target.Edges[o.entry].Standby && o.intended < needed {
			s.Premature++
		}
		if o.fallback {
			s.fallbacks++
		}
		switch {
		case o.wrong != "":
			s.Wrong++
			reason(o.wrong)
		case o.failure != "" && dead:
			s.InDeadEdge++
			reason("in a dead edge: " + o.failure)
		case o.failure != "":
			s.Lost++
			text := o.failure
			if o.post {
				text = "POST: " + text
			} else {
				s.LostIdempotent++
			}
			reason(text)
		}
		if dead {
			continue
		}
		s.Surviving++
		if !o.post {
			s.Idempotent++
		}
		latencies = append(latencies, o.latency())
		if o.class == untagged {
			untaggedLatencies = append(untaggedLatencies, o.latency())
		}
		if o.latency() > m.slow {
			s.tooSlow++
		}
	}
	slices.Sort(latencies)
	slices.Sort(untaggedLatencies)
	slices.Sort(lates)
	s.p99, s.slowest = quantile(latencies, 0.99), quantile(latencies, 1)
	s.p99Untagged = quantile(untaggedLatencies, 0.99)
	s.lateP99, s.late = quantile(lates, 0.99), quantile(lates, 1)
	return s
}

// standbyNeeded returns the time from which DNS may return a standby: when all primaries
// were first dead together. The standby may stay in service while they recover.
func (m *measurement) standbyNeeded() time.Duration {
	primaries := m.target.primaries()
	if len(primaries) == 0 {
		return 0
	}
	lost, needed := m.lostSpans(), report.Never
	for _, step := range m.steps {
		alive := func(edge int) bool {
			return !slices.ContainsFunc(lost[edge], func(s span) bool { return s.from <= step.begun && step.begun < s.to })
		}
		if !slices.ContainsFunc(primaries, alive) {
			needed = min(needed, step.begun)
		}
	}
	return needed
}

// quantile returns the q-quantile of a sorted list by nearest rank, or 0 if it is empty.
func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	rank := int(q*float64(len(sorted)) + 0.999999)
	return sorted[min(max(rank, 1), len(sorted))-1]
}

// buckets groups the requests by their scheduled time.
func (m *measurement) buckets() []report.Bucket {
	if len(m.outcomes) == 0 {
		return nil
	}
	last := m.outcomes[len(m.outcomes)-1].intended
	all := make([]report.Bucket, last/report.BucketWidth+1)
	latencies := make([][]time.Duration, len(all))
	for i := range m.outcomes {
		o := &m.outcomes[i]
		n := int(o.intended / report.BucketWidth)
		b := &all[n]
		b.Requests++
		switch {
		case o.failure != "":
			b.Errors++
		case o.wrong != "":
			b.Wrong++
		}
		if o.zone >= 0 {
			if b.Zones == nil {
				b.Zones = make(map[string]int)
			}
			b.Zones[m.target.Edges[o.zone].Zone]++
		}
		b.Late = max(b.Late, o.late)
		latencies[n] = append(latencies[n], o.latency())
	}
	for n := range all {
		b, sorted := &all[n], latencies[n]
		slices.Sort(sorted)
		b.Start = time.Duration(n) * report.BucketWidth
		b.P50, b.P95, b.P99, b.Max = quantile(sorted, 0.5), quantile(sorted, 0.95), quantile(sorted, 0.99), quantile(sorted, 1)
	}
	return slices.DeleteFunc(all, func(b report.Bucket) bool { return b.Requests == 0 })
}

// recoveries returns how long each step affected requests, up to its revert or the next
// step. Requests count by their scheduled time: all that start after the recovery are
// unaffected. Earlier ones still count in the latencies and the totals.
func (m *measurement) recoveries() []report.Recovery {
	steps := slices.Clone(m.steps)
	slices.SortStableFunc(steps, func(a, b stepTimes) int { return cmp.Compare(a.begun, b.begun) })
	lost := m.lostSpans()
	var list []report.Recovery
	for i, s := range steps {
		to := min(m.end, cmp.Or(s.revertBegun, m.end))
		for _, next := range steps[i+1:] {
			if next.begun > s.begun {
				to = min(to, next.begun)
			}
		}
		list = append(list, m.recovery(s.name, span{s.begun, to}, lost))
	}
	return list
}

func (m *measurement) recovery(name string, during span, lost [][]span) report.Recovery {
	r := report.Recovery{Fault: name, Begun: during.from, Found: true}
	quiet := max(during.from, during.to-min(quietPeriod, (during.to-during.from)/2))
	for i := range m.outcomes {
		o := &m.outcomes[i]
		// Requests in flight at the injection count too.
		if o.done <= during.from || o.intended >= during.to {
			continue
		}
		bad := o.failure != "" || o.wrong != ""
		// Time spent waiting for a silent DNS server counts for DNS, not for the edge.
		if o.byDNS() && (bad || o.resolved > m.slow) {
			r.DNS = max(r.DNS, o.intended-during.from)
			r.Found = r.Found && o.intended < quiet
		}
		if (bad || o.took()-o.resolved > m.slow) && !inDeadEdge(o, lost) {
			r.InBand = max(r.InBand, o.intended-during.from)
			r.Found = r.Found && o.intended < quiet
		}
	}
	return r
}

package health

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// reportChange reports a new status or percent at once.
func (m *Monitor) reportChange(t *Tracker, now time.Time) {
	m.urgent = true
	m.report(t, now, true)
}

// report adds the tracker's record to the batch. A new sequence number makes gossip send it.
// The record gets one if it is new, or if its reason has changed and reasonPause has passed.
func (m *Monitor) report(t *Tracker, now time.Time, isNew bool) {
	s, at, text := t.state, m.moment(now), ""
	if r := s.reason; r != nil {
		text = r.text
		if isNew || r.text != r.sent && at.sub(r.sentAt) >= reasonPause {
			isNew, r.sent, r.sentAt = true, r.text, at
		}
	}
	if isNew {
		m.seq++
		s.seq = m.seq
	}
	if len(m.batch) == 0 {
		m.batchAt = now
	}
	s.reported = at
	m.batch = append(m.batch, federation.HealthRecord{
		Subject:     t.instance.Load().Key,
		Observer:    m.opts.Self,
		Incarnation: m.opts.Incarnation,
		Seq:         s.seq,
		Status:      s.status,
		Percent:     s.percent,
		Reason:      text,
		Answers:     s.answers,
		Received:    now,
	})
}

// withdraw withdraws the record of a removed endpoint.
func (m *Monitor) withdraw(t *Tracker, now time.Time) {
	if t.state.status == federation.HealthUnknown {
		return
	}
	t.state.set(federation.HealthUnknown, 0, causeNone, m.moment(now))
	m.reportChange(t, now)
}

// flush gives the batch to the sink when it is due.
func (m *Monitor) flush(now time.Time) {
	if len(m.batch) == 0 || !m.urgent && len(m.batch) < flushSize && now.Sub(m.batchAt) < flushPause {
		return
	}
	batch := m.batch
	m.batch, m.urgent = nil, false
	m.opts.Sink(batch)
}

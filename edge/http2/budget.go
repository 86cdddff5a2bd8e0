package http2

import (
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
)

// Control frames and empty frames cost the receiver as much as others, so a peer has a
// budget of them. Time, streams and the bytes that the peer accepts refill it: a peer
// that uses the connection normally never runs out.
const (
	budgetMax       = 500
	budgetInterval  = 10 * time.Millisecond // refills one frame
	budgetStream    = 4                     // frames refilled by a stream
	budgetData      = 2                     // frames refilled by each DATA frame sent: the peer may widen both windows
	budgetDataBytes = 512                   // bytes sent that refill one frame more
	// budgetLate is how many frames may come after this side has reset a stream,
	// because the peer had sent them before: heads of a response, its trailer, a reset.
	budgetLate = 4
	// budgetResets is how many streams a peer may reset before their response
	// has begun, or open beyond the limit. More are allowed while they are at
	// most half of all streams that it has opened. Envoy's
	// premature_reset_total_stream_count is 500.
	budgetResets = 200
	// budgetReset is the time after which one such stream no longer counts.
	budgetReset = 50 * time.Millisecond
)

type budget struct {
	tokens int
	// updates are WINDOW_UPDATE frames that the data sent so far accounts for. The
	// peer may send them much later, all at once: Go's client takes 4 MiB of a response
	// before it is read, and then sends two for each 4 KiB.
	updates int64
	late    int64 // frames that may yet come on streams that this side has reset
	at      int64 // engine time of the last refill
	opened  int   // streams
	resets  int   // streams that count against budgetResets
	since   int64 // engine time at which resets was last reduced
}

func (b *budget) refill(n int) { b.tokens = min(b.tokens+n, budgetMax) }

// sent records that a DATA frame with n bytes was sent.
func (b *budget) sent(n int) {
	frames := budgetData + n/budgetDataBytes
	b.refill(frames)
	b.updates += int64(frames)
}

// spendUpdate charges a WINDOW_UPDATE to the budget. mu is held.
func (l *link) spendUpdate() *connError {
	if l.budget.updates > 0 {
		l.budget.updates--
		return nil
	}
	return l.spend(1)
}

// spendLate charges a frame on a closed stream to the budget. mu is held.
func (l *link) spendLate(id uint32) *connError {
	if l.budget.late > 0 && l.closed.find(id) == closedByUs {
		l.budget.late--
		return nil
	}
	return l.spend(1)
}

// spend charges n frames to the budget. mu is held.
func (l *link) spend(n int) *connError {
	b := &l.budget
	if b.tokens -= n; b.tokens >= 0 {
		return nil
	}
	now := l.eng.Now()
	b.refill(int((now - b.at) / int64(budgetInterval)))
	b.at = now
	if b.tokens < 0 {
		return &connError{http2.ErrCodeEnhanceYourCalm, codec.ReasonControlFlood}
	}
	return nil
}

// countReset counts a stream that the peer has reset before it was answered, or
// opened beyond the limit. mu is held.
func (l *link) countReset() *connError {
	if l.opts.allowResets {
		return nil
	}
	b, now := &l.budget, l.eng.Now()
	b.resets = max(0, b.resets-int((now-b.since)/int64(budgetReset)))
	b.since = now
	if b.resets++; b.resets > budgetResets && b.resets > b.opened/2 {
		return &connError{http2.ErrCodeEnhanceYourCalm, codec.ReasonResetFlood}
	}
	return nil
}

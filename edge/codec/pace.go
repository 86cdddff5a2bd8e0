package codec

import "time"

// Pace bounds how long the sender of a body may keep its reader waiting: for Idle at
// once, and for less the longer it has taken before. Each Rate bytes give a second back.
// So a body ends if nothing of it comes for Idle, or if it is slower than Rate for
// longer. (Apache's mod_reqtimeout counts in the same way.)
//
// Only the time that the reader waits counts: a sender is not slow because the reader is.
type Pace struct {
	Idle time.Duration // 0: for ever
	Rate int           // in bytes a second; 0: none

	spent time.Duration // what the sender has used of Idle
}

// Left returns how long the sender may take for its next bytes; 0 means for ever.
func (p *Pace) Left() time.Duration {
	if p.Idle <= 0 {
		return 0
	}
	return max(p.Idle-p.spent, 1)
}

// Received notes that n bytes have come after the reader had waited for them.
func (p *Pace) Received(n int, waited time.Duration) {
	if p.Rate > 0 {
		p.spent = max(0, p.spent+waited-time.Duration(n)*time.Second/time.Duration(p.Rate))
	}
}

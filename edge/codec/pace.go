package codec

import "time"

// Pace enforces an idle timeout and a minimum rate on a body, like Apache's
// mod_reqtimeout. The sender has a budget of Idle. Waiting uses it up, and every Rate
// bytes restore one second.
//
// Only the time that the reader waits counts, so a slow reader does not harm the sender.
type Pace struct {
	Idle time.Duration // 0 means no limit
	Rate int           // in bytes per second; 0 means no minimum

	spent time.Duration // the used part of Idle
}

// Left returns how long the sender may take for its next bytes; 0 means no limit.
func (p *Pace) Left() time.Duration {
	if p.Idle <= 0 {
		return 0
	}
	return max(p.Idle-p.spent, 1)
}

// Received records that n bytes have arrived after the reader had waited for them.
func (p *Pace) Received(n int, waited time.Duration) {
	if p.Rate > 0 {
		p.spent = max(0, p.spent+waited-time.Duration(n)*time.Second/time.Duration(p.Rate))
	}
}

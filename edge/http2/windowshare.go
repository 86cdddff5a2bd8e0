package http2

import (
	"time"

	"github.com/grayfed/grayfed/edge/codec"
)

// windowShare is how the streams to an endpoint share the flow-control window of their connection.
//
// An endpoint that stops reading one request keeps the part of the window which that
// request has used. If one request could use all of it, the requests of all other clients
// on the connection would have to wait, too. The last part, the reserve, is therefore for
// streams with few unread bytes at the endpoint.
//
// Endpoints open the window in small steps, as Go's server does, or when half of it was
// read. One might wait until all of it is used, and thus for the reserve. If an endpoint
// has never opened the window in a small step, the reserve ends after a while in which
// the window stays closed. Small windows have no reserve before such a step.
type windowShare struct {
	widest       int64 // the largest window that the endpoint has given the connection, in bytes
	opened       bool  // the endpoint has opened the window since the last tick
	smallSteps   bool  // it has opened the window in a small step
	stalledTicks int   // consecutive ticks in which an upload waited and the window stayed closed, up to maxStalledTicks
}

const (
	// maxReserve bounds the reserve, in bytes. Some endpoints have a window of 2 GiB
	// and open it again when three quarters are used (nginx).
	maxReserve = 128 << 10
	// smallWindow is the largest window, in bytes, that has a reserve only after a small
	// step.
	smallWindow = 4 * defaultWindow
	// unreported is how many bytes an endpoint may have read without opening the window
	// again: Go's server opens it by 4 KiB at least.
	unreported = 4 << 10
	// maxStalledTicks is the number of stalled ticks after which the reserve ends.
	maxStalledTicks = int(time.Second / codec.SweepInterval)
)

// reserveSize returns how many bytes the reserve has, if there is one.
func (s *windowShare) reserveSize() int64 { return min(s.widest/8, maxReserve) }

// connQuota returns how many bytes of the connection's window the stream may use
// now. Of the reserve it may have at most as many bytes unread as it leaves to
// others. mu is held.
func (st *stream) connQuota() int64 {
	l, s := st.l, &st.l.share
	if !l.opts.client || !s.smallSteps && (s.widest <= smallWindow || s.stalledTicks == maxStalledTicks) {
		return l.sendWindow
	}
	unread := max(0, l.peer.window-st.sendWindow-unreported)
	return max(l.sendWindow-s.reserveSize(), (l.sendWindow-unread)/2)
}

// windowOpened records that the peer has just opened the connection's window by n bytes. mu is held.
func (l *link) windowOpened(n int64) {
	s := &l.share
	s.opened = true
	s.widest = max(s.widest, l.sendWindow)
	s.smallSteps = s.smallSteps || n <= s.reserveSize()/2 && l.sendWindow-n >= s.reserveSize()
}

// windowStalled reports whether an upload waits while hardly anything is left of the
// connection's window, or while little is left that the endpoint has not added to since
// the last call. It is called at each tick.
func (l *link) windowStalled() bool {
	l.mu.Lock()
	defer l.unlock()
	s := &l.share
	little := s.reserveSize()
	if s.opened {
		little /= 4
	}
	stalled := l.sendWindow <= little && l.uploadWaits()
	if s.stalledTicks < maxStalledTicks {
		s.stalledTicks++
		if !stalled || s.opened {
			s.stalledTicks = 0
		}
		if s.stalledTicks == maxStalledTicks {
			l.wakeBlocked()
		}
	}
	s.opened = false
	return stalled
}

// uploadWaits reports whether a stream waits to send more. mu is held.
func (l *link) uploadWaits() bool {
	for _, st := range l.streams {
		if st.writeUntil != 0 {
			return true
		}
	}
	return false
}

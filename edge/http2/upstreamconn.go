package http2

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// upstreamConn is a connection to the endpoint.
type upstreamConn struct {
	link
	t            *Transport
	since        int64           // engine time at which it was opened
	capacity     atomic.Int32    // exchanges it may carry; 0 when it takes no more
	reserved     int             // the transport's mu; slots in use
	retired      bool            // the transport's mu; it takes no more exchanges and ends after the last one
	slotsKnown   bool            // the transport's mu; slots is set
	slots        int             // the transport's mu; exchanges that it may carry at once
	failure      *exchange.Error // the transport's mu; why it has ended
	limitApplied bool            // mu; capacity follows the endpoint's settings, or the default if they are late
	pings        int             // mu; PINGs since the last response; see ping
	pingAt       int64           // mu; engine time of the last of them
	errorGoAway  bool            // mu; the endpoint has sent GOAWAY with an error code
	suspected    atomic.Bool     // see suspect and checkLiveness; nothing has been received since
	congested    atomic.Bool     // uploads wait for the connection's window; see link.windowStalled
	settingsDone chan struct{}   // closed when the endpoint's settings have arrived or the connection has ended
	done         chan struct{}   // closed when the reader has ended
}

var _ side = (*upstreamConn)(nil)

// connState is how well a connection suits new exchanges, the best first.
type connState uint8

const (
	connUsable           connState = iota
	connCongested                  // uploads would have to wait
	connAwaitingSettings           // the endpoint's settings have not arrived: it may limit its connections
	connSuspected                  // it may be lost; see upstreamConn.suspect
)

// state returns the connection's state, except for its free slots.
func (c *upstreamConn) state() connState {
	switch {
	case c.suspected.Load():
		return connSuspected
	case c.awaitsSettings():
		return connAwaitingSettings
	case c.congested.Load():
		return connCongested
	}
	return connUsable
}

// newUpstreamConn starts an HTTP/2 connection on nc, and its reader.
func newUpstreamConn(t *Transport, nc net.Conn) *upstreamConn {
	c := &upstreamConn{t: t, since: t.eng.Now(), settingsDone: make(chan struct{}), done: make(chan struct{})}
	c.init(nc, t.eng, c, &t.link)
	c.nextID = 1
	// The endpoint has not said yet how many streams it allows. One is safe.
	c.capacity.Store(1)
	c.out = append(c.output(), preface...) // without mu: nobody else has c yet
	c.queued = int64(len(preface))
	c.queueSettings(
		http2.Setting{ID: http2.SettingEnablePush, Val: 0},
		http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 0},
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(c.startWindow())},
		http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: uint32(t.options.MaxHeadBytes)},
	)
	t.eng.Add(c)
	go c.run()
	return c
}

// run reads until the connection ends.
func (c *upstreamConn) run() {
	defer close(c.done)
	err := c.read()
	c.eng.OnPanic.Each(
		func() {
			c.capacity.Store(0)
			c.t.retire(c, &exchange.Error{
				Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Shared: true, // the exchange on this connection reports the event
				Err: fmt.Errorf("connect to %s: connection ended before the endpoint's settings: %w", c.t.options.Address, unexpectedEOF(err)),
			})
		},
		func() { c.shutdown(err) },
		c.endSettingsWait,
		func() { c.eng.Remove(c) },
		c.t.connClosed,
	)
}

// endSettingsWait ends the wait for the endpoint's settings.
func (c *upstreamConn) endSettingsWait() {
	if c.awaitsSettings() {
		close(c.settingsDone)
	}
}

// closeUnused ends a connection without exchanges.
func (c *upstreamConn) closeUnused() {
	c.mu.Lock()
	defer c.unlock()
	c.capacity.Store(0)
	c.end()
}

// flushPreface sends the preface and the settings, which otherwise go with the
// first request.
func (c *upstreamConn) flushPreface() {
	c.mu.Lock()
	defer c.unlock()
	c.flushAsync()
}

// onBatchEnd implements [side].
func (c *upstreamConn) onBatchEnd() {
	if c.gotSettings {
		c.endSettingsWait()
	}
	if slots, changed := c.updateLimit(); changed {
		c.t.setSlots(c, slots)
	}
}

// updateLimit applies the limit of the endpoint's settings once they have arrived. It
// returns the limit and reports whether it has changed. It also flushes the queue.
func (c *upstreamConn) updateLimit() (slots int, changed bool) {
	c.mu.Lock()
	defer c.unlock()
	c.flushAsync()
	if !c.gotSettings {
		return 0, false
	}
	return c.applyLimit()
}

// assumeLimit applies the default limit if the endpoint's settings have not arrived
// within ConnectTimeout. Exchanges that the endpoint then refuses can be sent again.
func (c *upstreamConn) assumeLimit(now int64) (slots int, changed bool) {
	c.mu.Lock()
	defer c.unlock()
	if c.limitApplied || now-c.since < int64(c.t.options.ConnectTimeout) {
		return 0, false
	}
	return c.applyLimit()
}

// awaitsSettings reports whether the endpoint's settings have not arrived.
func (c *upstreamConn) awaitsSettings() bool {
	select {
	case <-c.settingsDone:
		return false
	default:
		return true
	}
}

// applyLimit sets capacity to the number of exchanges that the endpoint and
// MaxStreamsPerConn allow. It reports whether that is new, or the connection was
// suspected. mu is held.
func (c *upstreamConn) applyLimit() (slots int, changed bool) {
	if c.gotGoAway || c.ending || c.err != nil {
		return 0, false
	}
	changed = !c.limitApplied || c.suspected.Load()
	c.limitApplied = true
	c.suspected.Store(false)
	slots = int(min(int64(c.peer.streams), int64(c.t.options.MaxStreamsPerConn)))
	return slots, int(c.capacity.Swap(int32(slots))) != slots || changed
}

var errGoneAway = errors.New("endpoint accepts no more requests on this connection")

// onGoAway implements [side].
func (c *upstreamConn) onGoAway(last uint32, code http2.ErrCode) {
	c.refuseAbove(last, code)
	c.t.retire(c, nil)
}

// refuseAbove fails the streams above last, which the endpoint has not
// processed.
func (c *upstreamConn) refuseAbove(last uint32, code http2.ErrCode) {
	c.mu.Lock()
	defer c.unlock()
	c.errorGoAway = c.errorGoAway || code != http2.ErrCodeNo
	c.capacity.Store(0)
	c.gotGoAway = true
	for id, st := range c.streams {
		if id > last && st.err == nil {
			st.request.refused = true
			st.resetByPeer()
			st.fail(errGoneAway)
		}
	}
}

// Sweep implements [codec.Sweepable].
func (c *upstreamConn) Sweep(now int64) {
	if !c.sweepLink(now) {
		return
	}
	if slots, changed := c.assumeLimit(now); changed {
		c.t.setSlots(c, slots)
	}
	if stalled := c.windowStalled(); c.congested.Swap(stalled) && !stalled {
		c.t.serveQueue()
	}
	idle, lost := c.checkLiveness(now)
	if lost {
		c.kill(fmt.Errorf("ping: %w", exchange.ErrTimeout))
	} else if idle {
		c.t.retireUnused(c)
	}
}

// maxSilentIntervals is how many PingIntervals an endpoint may stay silent after a PING.
// A single-threaded endpoint does not answer during a request, but its kernel still
// acknowledges data.
const maxSilentIntervals = 4

// checkLiveness reports whether the connection has had no stream for IdleTimeout, and
// whether it is lost. After a PING that is not answered within PingTimeout, new exchanges
// use other connections. It also flushes the queue.
func (c *upstreamConn) checkLiveness(now int64) (idle, lost bool) {
	o := &c.t.options
	c.mu.Lock()
	defer c.unlock()
	if c.lastRead.Load() > c.pingSent {
		c.pingSent = 0
	}
	c.flushAsync()
	idle = c.idleSince != 0 && now-c.idleSince > int64(o.IdleTimeout)
	if c.pingSent != 0 && now-c.pingSent > int64(o.PingTimeout) {
		c.suspected.Store(true)
		lost = now-c.pingSent > maxSilentIntervals*int64(o.PingInterval) || socket.Unreachable(c.nc)
	}
	return idle, lost
}

// probe sends a PING along with an exchange if the endpoint has been silent for
// PingInterval. mu is held.
func (c *upstreamConn) probe() {
	if c.eng.Now()-c.lastRead.Load() > int64(c.t.options.PingInterval) {
		c.ping()
	}
}

const (
	// maxPings is how many PINGs may be sent between two responses, and pingSpacing
	// the time after which there may be one more. gRPC servers end a connection, with
	// all of its streams, at the third PING too many: one that comes within 5 min of
	// the last without a response between them. Streams may be silent for long.
	maxPings    = 2
	pingSpacing = 5*time.Minute + 10*time.Second
)

// ping sends a PING unless one is outstanding. It returns false if maxPings forbids it. mu is held.
func (c *upstreamConn) ping() bool {
	now := c.eng.Now()
	switch {
	case c.pingSent != 0:
		return true
	case c.pings >= maxPings && now-c.pingAt < int64(pingSpacing):
		return false
	}
	c.pings++
	c.pingSent, c.pingAt = now, now
	c.setOutput(appendPing(c.output(), 0, pingHealth))
	return true
}

// suspect is called when a request that was sent at engine time sent has timed out or was
// cancelled. If nothing at all has been received since, the connection may have been
// dropped silently, for example by a firewall. A PING finds out, and new exchanges use
// other connections until something is received. mu is held.
func (c *upstreamConn) suspect(sent int64) {
	now, lastRead := c.eng.Now(), c.lastRead.Load()
	if c.gotSettings && lastRead >= sent || now-sent <= int64(codec.SweepInterval) {
		return
	}
	// If no PING may be sent, the connection is suspected once a PING would have shown
	// that it is lost.
	if c.ping() || now-lastRead > int64(c.t.options.PingInterval+c.t.options.PingTimeout) {
		c.suspected.Store(true)
	}
}

// onHeaders implements [side].
func (c *upstreamConn) onHeaders(id uint32, end bool) *connError {
	c.mu.Lock()
	defer c.unlock()
	st := c.streams[id]
	switch {
	case st == nil && c.idle(id):
		return errFrame
	case st == nil && c.closed.find(id) == closedByUs:
		return c.spendLate(id)
	case st == nil || st.peerEnded || st.reset == closedByPeer:
		return c.rejectStream(id, http2.ErrCodeStreamClosed, codec.ReasonStreamClosed)
	case st.err != nil:
		return nil
	}
	c.responded, c.pings = true, 0
	if now := c.eng.Now(); c.t.responded.Load() != now {
		c.t.responded.Store(now)
	}
	var reason codec.Reason
	if st.request.gotHeaders {
		reason = st.request.parseTrailer(&c.block, end)
	} else {
		reason = st.request.parseHead(&c.block, end)
	}
	if reason != codec.ReasonNone {
		return c.rejectStream(id, http2.ErrCodeProtocol, reason)
	}
	wake(st.readable)
	return nil
}

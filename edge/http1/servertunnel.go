package http1

import (
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/tunnel"
)

// serveTunnel answers 101 and carries bytes both ways.
func (c *serverConn) serveTunnel(x *exchange.Exchange) *exchange.Error {
	s := c.sess
	if x.Response.Status != 101 || x.Request.Upgrade == "" {
		return &exchange.Error{Phase: exchange.PhaseTunnel, Fault: exchange.FaultGateway, Wrote: true, Err: codec.ErrUnrequestedUpgrade}
	}
	c.checking.Lock() // the sweeper may be checking the client
	c.phase.Store(phaseTunnel)
	c.checking.Unlock()
	defer c.phase.Store(phaseBusy)
	out := append(s.takeOut(c.eng), statusLines[101]...)
	out = appendLine(out, "Connection: Upgrade\r\nUpgrade: ", x.Response.Upgrade)
	s.out = appendSection(out, &x.Response.Header)
	if failure := c.flush(); failure != nil {
		return failure
	}
	s.dropOut(c.eng)
	if len(s.in.buf)-s.in.floor < headRoom {
		c.growHead()
	}
	buf := c.eng.GetBuffer(codec.BufferLarge)
	defer c.eng.PutBuffer(buf)
	return tunnel.Carry(x, &tunnelClient{c: c}, tunnel.Options{Idle: x.Timeouts.IdleOr(c.srv.Options.TunnelTimeout), Buffer: buf.B, OnPanic: c.eng.OnPanic})
}

// tunnelClient is the client's side of a tunnel.
type tunnelClient struct {
	c     *serverConn
	reads readControl
}

var _ tunnel.Client = (*tunnelClient)(nil)

// Read implements [tunnel.Client]. It does not overwrite the request's head, which
// the handler still reads.
func (t *tunnelClient) Read(idle time.Duration) ([]byte, error) {
	in := &t.c.sess.in
	if in.r == in.w {
		in.r, in.w = in.floor, in.floor
		n, err := t.c.read(in.buf[in.floor:], t.c.eng.After(idle), &t.reads)
		if err != nil {
			return nil, err
		}
		in.w += n
	}
	piece := in.buf[in.r:in.w]
	in.r = in.w
	return piece, nil
}

// Write implements [tunnel.Client].
func (t *tunnelClient) Write(p []byte, idle time.Duration) (int, error) { return t.c.write(p, idle) }

// CloseWrite implements [tunnel.Client].
func (t *tunnelClient) CloseWrite(time.Duration) error { return t.c.closeWrite() }

// StopReads implements [tunnel.Client].
func (t *tunnelClient) StopReads() { t.c.stopReads(&t.reads) }

// Interrupt implements [tunnel.Client].
func (t *tunnelClient) Interrupt(error) { t.c.Interrupt() }

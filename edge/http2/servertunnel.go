package http2

import (
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/tunnel"
)

// serveTunnel accepts an extended CONNECT with status 200, and carries bytes both ways.
func (ss *serverStream) serveTunnel() *exchange.Error {
	x := &ss.exchange
	if x.Response.Status != 101 || x.Request.Upgrade == "" {
		return &exchange.Error{Phase: exchange.PhaseTunnel, Fault: exchange.FaultGateway, Wrote: true, Err: codec.ErrUnrequestedUpgrade}
	}
	srv := ss.conn.srv
	srv.tunnels.Add(1)
	defer srv.tunnels.Add(-1)
	x.Response.Header.DelName(webSocketAccept)
	ss.encoded, _ = appendFields(appendStatus(ss.encoded[:0], 200), &x.Response.Header)
	if failure := ss.sendHead(false, true); failure != nil {
		return failure
	}
	eng := ss.l.eng
	buf := eng.GetBuffer(codec.BufferLarge)
	defer eng.PutBuffer(buf)
	return tunnel.Carry(x, tunnelClient{ss}, tunnel.Options{Idle: x.Timeouts.IdleOr(srv.Options.TunnelTimeout), Buffer: buf.B, OnPanic: eng.OnPanic})
}

// tunnelClient is the client's side of a tunnel.
type tunnelClient struct{ ss *serverStream }

var _ tunnel.Client = tunnelClient{}

// Read implements [tunnel.Client].
func (t tunnelClient) Read(idle time.Duration) ([]byte, error) { return t.ss.pull(idle, 0) }

// Write implements [tunnel.Client].
func (t tunnelClient) Write(p []byte, idle time.Duration) (int, error) { return t.ss.write(p, idle) }

// CloseWrite implements [tunnel.Client].
func (t tunnelClient) CloseWrite(idle time.Duration) error { return t.ss.send(nil, true, true, idle) }

// StopReads implements [tunnel.Client].
func (t tunnelClient) StopReads() { t.ss.stopPulls(true) }

// Interrupt implements [tunnel.Client].
func (t tunnelClient) Interrupt(err error) { t.ss.interrupt(err) }

package http1

import (
	"fmt"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// upTunnel is the endpoint's side of a switched connection.
type upTunnel struct {
	call *upstreamRequest
	c    *upstreamConn
}

var _ exchange.Tunnel = (*upTunnel)(nil)

// Read implements [exchange.Tunnel]. What came together with the response's
// head comes first.
func (t *upTunnel) Read(p []byte) (int, error) {
	if in := &t.call.in; in.r < in.w {
		n := copy(p, in.buf[in.r:in.w])
		in.r += n
		return n, nil
	}
	return t.c.read(p, 0, nil)
}

// Write implements [exchange.Tunnel].
func (t *upTunnel) Write(p []byte) (int, error) { return t.c.write(p, t.call.writeIdle()) }

// CloseWrite implements [exchange.Tunnel].
func (t *upTunnel) CloseWrite() error { return t.c.closeWrite() }

// Close implements [exchange.Tunnel]. It may be called while others read and
// write, which ends them.
func (t *upTunnel) Close() error {
	t.c.Interrupt()
	return nil
}

// switchProtocol makes a tunnel of the connection, if that was asked for.
// n is the length of the response's head.
func (call *upstreamRequest) switchProtocol(n int) *exchange.Error {
	asked, agreed := call.x.Request.Upgrade, call.head.switchTo()
	if asked == "" || !exchange.EqualFold(asked, agreed) || call.upload != nil {
		return call.failed(exchange.PhaseAwait, fmt.Errorf("malformed response: %w", codec.ErrUnrequestedUpgrade))
	}
	call.in.r += n
	call.x.Response.Upgrade = agreed
	call.x.Response.ContentLength = -1
	call.x.Response.Tunnel = &upTunnel{call: call, c: call.c}
	return nil
}

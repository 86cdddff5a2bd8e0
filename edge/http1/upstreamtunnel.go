package http1

import (
	"fmt"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// upstreamTunnel is the endpoint's side of an upgraded connection.
type upstreamTunnel struct {
	request *upstreamRequest
	c       *upstreamConn
}

var _ exchange.Tunnel = (*upstreamTunnel)(nil)

// Read implements [exchange.Tunnel]. It first returns the bytes that arrived with the head.
func (t *upstreamTunnel) Read(p []byte) (int, error) {
	if in := &t.request.in; in.r < in.w {
		n := copy(p, in.buf[in.r:in.w])
		in.r += n
		return n, nil
	}
	return t.c.read(p, 0, nil)
}

// Write implements [exchange.Tunnel].
func (t *upstreamTunnel) Write(p []byte) (int, error) { return t.c.write(p, t.request.writeTimeout()) }

// CloseWrite implements [exchange.Tunnel].
func (t *upstreamTunnel) CloseWrite() error { return t.c.closeWrite() }

// Close implements [exchange.Tunnel]. It ends concurrent reads and writes.
func (t *upstreamTunnel) Close() error {
	t.c.Interrupt()
	return nil
}

// switchProtocol turns the connection into a tunnel, if the client requested that. n is
// the length of the response head.
func (ur *upstreamRequest) switchProtocol(n int) *exchange.Error {
	asked, agreed := ur.x.Request.Upgrade, ur.head.upgradeProtocol()
	if asked == "" || !exchange.EqualFold(asked, agreed) || ur.upload != nil {
		return ur.classify(exchange.PhaseAwait, fmt.Errorf("malformed response: %w", codec.ErrUnrequestedUpgrade))
	}
	ur.in.r += n
	ur.x.Response.Upgrade = agreed
	ur.x.Response.ContentLength = -1
	ur.x.Response.Tunnel = &upstreamTunnel{request: ur, c: ur.c}
	return nil
}

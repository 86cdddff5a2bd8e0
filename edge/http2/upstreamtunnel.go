package http2

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/exchange"
)

var errNoConnect = errors.New("endpoint does not enable extended CONNECT")

// awaitConnectSetting waits for the endpoint's settings, which say whether it supports
// extended CONNECT: RFC 8441, section 3.
func (ur *upstreamRequest) awaitConnectSetting() *exchange.Error {
	ur.conn.flushPreface()
	timeout := ur.t.options.ConnectTimeout
	if head := ur.x.Timeouts.Head; head > 0 {
		timeout = head
	}
	if deadline := ur.x.Deadline; !deadline.IsZero() {
		timeout = min(timeout, time.Until(deadline))
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for settled := false; !settled; {
		select {
		case <-ur.conn.settingsDone:
			settled = true
		case <-timer.C:
			return ur.classify(exchange.PhaseSend, fmt.Errorf("wait for the endpoint's settings: %w", exchange.ErrTimeout))
		case <-ur.readable: // perhaps the exchange was cancelled
			if err, _ := ur.connectEnabled(); err != nil {
				settled = true
			}
		}
	}
	switch err, enabled := ur.connectEnabled(); {
	case err != nil:
		return ur.classify(exchange.PhaseSend, err)
	case !enabled:
		return &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Status: 501, Err: errNoConnect}
	}
	return nil
}

// connectEnabled returns the error that has ended the stream or its connection, and
// reports whether the endpoint has enabled extended CONNECT.
func (ur *upstreamRequest) connectEnabled() (err error, enabled bool) {
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	return cmp.Or(ur.err, l.err), l.peer.connect
}

// switchProtocol turns the stream into a tunnel.
func (ur *upstreamRequest) switchProtocol() {
	req, resp := &ur.x.Request, &ur.x.Response
	resp.Status, resp.ContentLength, resp.Upgrade = 101, -1, req.Upgrade
	if key, ok := req.Header.GetName(webSocketKey); ok && exchange.EqualFold(req.Upgrade, websocket) {
		resp.Header.DelName(webSocketAccept)
		resp.Header.Add(webSocketAccept, webSocketAcceptFor(key))
	}
	resp.Tunnel = &upstreamTunnel{request: ur}
}

// upstreamTunnel is the endpoint's side of an upgraded stream.
type upstreamTunnel struct {
	request *upstreamRequest
	rest    []byte // of the piece that was pulled last
}

var _ exchange.Tunnel = (*upstreamTunnel)(nil)

// Read implements [exchange.Tunnel].
func (t *upstreamTunnel) Read(p []byte) (int, error) {
	if len(t.rest) == 0 {
		piece, err := t.request.pull(0, 0)
		if err != nil {
			return 0, err
		}
		t.rest = piece
	}
	n := copy(p, t.rest)
	t.rest = t.rest[n:]
	return n, nil
}

// Write implements [exchange.Tunnel].
func (t *upstreamTunnel) Write(p []byte) (int, error) {
	return t.request.write(p, t.request.writeTimeout())
}

// CloseWrite implements [exchange.Tunnel].
func (t *upstreamTunnel) CloseWrite() error {
	return t.request.send(nil, true, true, t.request.writeTimeout())
}

// Close implements [exchange.Tunnel]. It ends concurrent reads and writes.
func (t *upstreamTunnel) Close() error {
	l := t.request.l
	l.mu.Lock()
	defer l.unlock()
	t.request.abort(http2.ErrCodeCancel, exchange.ErrInterrupted)
	l.flush()
	return nil
}

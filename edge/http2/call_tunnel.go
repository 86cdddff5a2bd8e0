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

// mayConnect waits for the endpoint's settings, which say whether it knows
// extended CONNECT: RFC 8441, section 3.
func (call *upstreamRequest) mayConnect() *exchange.Error {
	call.conn.greetNow()
	timeout := call.t.options.ConnectTimeout
	if head := call.x.Timeouts.Head; head > 0 {
		timeout = head
	}
	if deadline := call.x.Deadline; !deadline.IsZero() {
		timeout = min(timeout, time.Until(deadline))
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for settled := false; !settled; {
		select {
		case <-call.conn.greeted:
			settled = true
		case <-timer.C:
			return call.failed(exchange.PhaseSend, fmt.Errorf("settings: %w", exchange.ErrTimeout))
		case <-call.readable: // perhaps the exchange was cancelled
			if err, _ := call.connects(); err != nil {
				settled = true
			}
		}
	}
	switch err, enabled := call.connects(); {
	case err != nil:
		return call.failed(exchange.PhaseSend, err)
	case !enabled:
		return &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Status: 501, Err: errNoConnect}
	}
	return nil
}

// connects returns the error that has ended the stream or its connection, and
// reports whether the endpoint has enabled extended CONNECT.
func (call *upstreamRequest) connects() (err error, enabled bool) {
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	return cmp.Or(call.err, l.err), l.peer.connect
}

// switchProtocol makes a tunnel of the stream.
func (call *upstreamRequest) switchProtocol() {
	req, resp := &call.x.Request, &call.x.Response
	resp.Status, resp.ContentLength, resp.Upgrade = 101, -1, req.Upgrade
	if key, ok := req.Header.GetName(webSocketKey); ok && exchange.EqualFold(req.Upgrade, websocket) {
		resp.Header.DelName(webSocketAccept)
		resp.Header.Add(webSocketAccept, webSocketAnswer(key))
	}
	resp.Tunnel = &upTunnel{call: call}
}

// upTunnel is the endpoint's side of a switched stream.
type upTunnel struct {
	call *upstreamRequest
	rest []byte // of the piece that was pulled last
}

var _ exchange.Tunnel = (*upTunnel)(nil)

// Read implements [exchange.Tunnel].
func (t *upTunnel) Read(p []byte) (int, error) {
	if len(t.rest) == 0 {
		piece, err := t.call.pull(0, 0)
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
func (t *upTunnel) Write(p []byte) (int, error) { return t.call.write(p, t.call.writeIdle()) }

// CloseWrite implements [exchange.Tunnel].
func (t *upTunnel) CloseWrite() error { return t.call.send(nil, true, true, t.call.writeIdle()) }

// Close implements [exchange.Tunnel]. It may be called while others read and
// write, which ends them.
func (t *upTunnel) Close() error {
	l := t.call.l
	l.mu.Lock()
	defer l.unlock()
	t.call.abort(http2.ErrCodeCancel, exchange.ErrInterrupted)
	l.flush()
	return nil
}

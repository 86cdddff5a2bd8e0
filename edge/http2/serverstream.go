package http2

import (
	"errors"
	"net/http"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// serverStream is a stream that carries a client's request and its response.
type serverStream struct {
	stream
	conn     *serverConn
	exchange exchange.Exchange
	body     requestBody
	encoded  []byte // scratch space for header sections
}

var _ codec.Job = (*serverStream)(nil)

func newServerStream() *serverStream {
	ss := new(serverStream)
	ss.init()
	return ss
}

// parseRequest validates the connection's header section and builds the request from it.
func (ss *serverStream) parseRequest(c *serverConn, end bool) codec.Reason {
	ss.conn = c
	b := &c.block
	switch {
	case b.malformed != codec.ReasonNone:
		return b.malformed
	case b.overLimit != codec.ReasonNone:
		return b.overLimit
	}
	req := &ss.exchange.Request
	if reason := parseTarget(b, req, c.srv.Options.MaxTargetBytes); reason != codec.ReasonNone {
		return reason
	}
	switch {
	case b.BadExpect:
		return codec.ReasonExpect
	case end && b.Length > 0, req.Upgrade != "" && b.Length >= 0:
		return codec.ReasonContentLength
	}
	req.Proto = exchange.HTTP2
	req.Body, req.ContentLength = nil, 0
	if !end && b.Length != 0 && req.Upgrade == "" {
		req.Body, req.ContentLength = &ss.body, b.Length
	}
	req.ExpectContinue = b.Expects && req.Body != nil
	req.TETrailers, req.Trailer = b.teTrailers, ""
	if req.Body != nil {
		req.Trailer = b.Trailer
	}
	req.Header, b.fields = b.fields, req.Header

	if c.now.IsZero() {
		c.now = time.Now()
	}
	x := &ss.exchange
	x.Begin(&c.info)
	x.Start, x.Interim = c.now, ss
	ss.body = requestBody{ss: ss, pace: c.srv.Options.Pace(), length: req.ContentLength, continued: !req.ExpectContinue}
	return codec.ReasonNone
}

// parseTarget validates the pseudo-header fields and copies them to req: RFC 9113,
// section 8.3.1, and RFC 8441, section 4.
func parseTarget(b *headerBlock, req *exchange.Request, maxTarget int) codec.Reason {
	const target = sawMethod | sawScheme | sawPath
	connect := b.method == http.MethodConnect
	switch {
	case connect && b.seen&sawProtocol == 0:
		if b.seen != sawMethod|sawAuthority {
			return codec.ReasonPseudo
		}
		return codec.ReasonConnect
	case b.seen&target != target || b.seen&sawStatus != 0 || connect != (b.seen&sawProtocol != 0):
		return codec.ReasonPseudo
	case b.scheme != "http" && b.scheme != "https", b.path == "":
		return codec.ReasonPseudo
	case !codec.IsToken(b.method):
		return codec.ReasonMethod
	case len(b.path) > maxTarget:
		return codec.ReasonTargetTooLong
	}
	req.Method, req.Authority, req.Upgrade = b.method, b.authority, ""
	if connect {
		if !codec.MayUpgradeTo(b.protocol) {
			return codec.ReasonUpgrade
		}
		req.Method, req.Upgrade = http.MethodGet, b.protocol
	}
	if codec.ParsePath(b.path, req) < len(b.path) || b.path[0] != '/' && (b.path != "*" || req.Method != http.MethodOptions) {
		return codec.ReasonTarget
	}
	switch {
	case b.Hosts > 1:
		return codec.ReasonAuthority
	case b.seen&sawAuthority == 0:
		req.Authority = b.Host
	case b.Hosts == 1 && b.Host != b.authority:
		return codec.ReasonAuthority
	}
	if !codec.ValidAuthority(req.Authority) {
		return codec.ReasonAuthority
	}
	if req.Upgrade == websocket {
		addWebSocketKey(&b.fields)
	}
	return codec.ReasonNone
}

// Run implements [codec.Job]. It calls the handler and writes its response.
func (ss *serverStream) Run() {
	c, x := ss.conn, &ss.exchange
	handler, panics := c.srv.Options.Handler, c.eng.OnPanic
	defer c.handlerDone()
	var failure *exchange.Error
	noPanic := panics.Do(func() {
		handler.Serve(x)
		failure = ss.respond()
	})
	if !noPanic {
		failure = exchange.Cancelled(exchange.ErrPanicked, exchange.PhaseRespond, true)
		x.Cancel(exchange.ErrPanicked) // a transport may still use it
	}
	noPanic = panics.Each(
		func() { x.CloseResponse() },
		func() { ss.finish(failure) },
		func() { handler.Done(x, failure.ErrorOrNil()) },
		func() { x.Release() },
	) && noPanic
	if noPanic { // otherwise another goroutine may still use it
		ss.recycle()
	}
}

// finish ends the stream and takes it off the connection. The rest of a
// request that was answered already is not wanted: RFC 9113, section 8.1.
func (ss *serverStream) finish(failure *exchange.Error) {
	c := ss.conn
	c.mu.Lock()
	defer c.unlock()
	if piece := ss.unpulled(); piece > 0 && ss.peerEnded && !ss.pulled {
		ss.exchange.RequestBytes = piece // it was forwarded without being pulled
	}
	switch {
	case ss.ended && (failure == nil || failure.Fault == exchange.FaultUpstream):
		// The response is complete. With a failure, it was a tunnel whose endpoint
		// closed after its last bytes.
		if !ss.peerEnded {
			ss.abort(http2.ErrCodeNo, errEnded)
		}
	case failure != nil && (failure.Fault == exchange.FaultUpstream || errors.Is(failure, exchange.ErrPanicked)):
		ss.abort(http2.ErrCodeInternal, failure)
	default:
		ss.abort(http2.ErrCodeCancel, exchange.ErrInterrupted)
	}
	for ss.cancelling > 0 {
		c.mu.Unlock()
		<-ss.writable
		c.mu.Lock()
	}
	ss.x = nil
	ss.remove()
	c.maybeEnd()
	c.flush()
}

// removeUnserved removes a stream whose handler never started.
func (ss *serverStream) removeUnserved() {
	ss.l.mu.Lock()
	defer ss.l.unlock()
	ss.remove()
}

// unpulled returns how many received bytes were not pulled. mu is held.
func (st *stream) unpulled() (n int64) {
	for _, b := range st.pieces {
		n += int64(b.W - b.R)
	}
	return n
}

// recycle makes the stream available for others. Nothing of the request and its
// response stays reachable meanwhile.
func (ss *serverStream) recycle() {
	x := &ss.exchange
	x.Request.Header.Reset()
	x.Request = exchange.Request{Header: x.Request.Header}
	x.Response.Reset()
	x.Conn, x.Interim = nil, nil
	srv := ss.conn.srv
	ss.conn, ss.l = nil, nil
	srv.streams.Put(ss)
}

// requestFailed converts an error of receiving the request to an exchange error.
func (ss *serverStream) requestFailed(err error) *exchange.Error {
	failure := &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultClient, Wrote: true, Err: err}
	reset, wasReset := errors.AsType[resetError](err)
	reason, malformed := errors.AsType[codec.Reason](err)
	switch {
	case errors.Is(err, exchange.ErrTimeout):
		failure.Timeout, failure.Status = true, codec.ReasonBodyTimeout.Status()
	case errors.Is(err, exchange.ErrInterrupted), errors.Is(err, errEnded):
		failure.Fault = exchange.FaultGateway
	case reason == codec.ReasonMemory:
		failure.Fault, failure.Err, failure.Status = exchange.FaultGateway, reason, 503
	case malformed:
		failure.Err, failure.Status = reason, 400
	case wasReset:
		failure.Err = errors.Join(exchange.ErrClientGone, reset)
	default:
		failure.Err = errors.Join(exchange.ErrClientGone, err)
	}
	return failure
}

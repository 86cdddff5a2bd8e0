package simulation

import (
	"cmp"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
)

// codec simulates a client connection, which carries one request at a time.
type codec struct {
	exchange exchange.Exchange
	conn     exchange.Conn
	request  *Request
	body     exchange.BytesBody
	stop     chan struct{} // 1-buffered
}

var (
	_ exchange.Interim     = (*codec)(nil)
	_ exchange.Interrupter = (*codec)(nil)
	_ forward.Upstream     = (*transport)(nil)
)

// WriteInterim implements [exchange.Interim]. It is how a transport finds the request.
func (c *codec) WriteInterim(int, *exchange.Fields) error { return nil }

// Interrupt implements [exchange.Interrupter].
func (c *codec) Interrupt() {
	select {
	case c.stop <- struct{}{}:
	default: // it has been interrupted already
	}
}

var clientAddress = netip.MustParseAddrPort("192.0.2.1:1024")

// Serve implements [Router].
func (f *grayfed) Serve(r *Request) {
	e := f.edges[r.Zone]
	c := e.newCodec()
	c.request = r
	x := &c.exchange
	x.Start = time.Now()
	c.setRequest(r)
	x.Begin(&c.conn)
	x.Interim = c
	leaves := time.AfterFunc(time.Until(r.Deadline), func() { x.Cancel(exchange.ErrClientGone) })
	e.gateway.Serve(x)
	stayed := leaves.Stop()
	x.CloseResponse()
	if !stayed {
		e.gateway.Done(x, &exchange.Error{Phase: exchange.PhaseRespond, Fault: exchange.FaultClient, Err: exchange.ErrClientGone})
		x.Release()
		return // a cancellation may still be in progress, so c is not reused
	}
	r.Status = x.Response.Status
	e.gateway.Done(x, nil)
	x.Release()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.idle = append(e.idle, c)
}

func (e *edge) newCodec() *codec {
	e.mu.Lock()
	defer e.mu.Unlock()
	if last := len(e.idle) - 1; last >= 0 {
		c := e.idle[last]
		e.idle = e.idle[:last]
		return c
	}
	return &codec{conn: exchange.Conn{ID: 1, Remote: clientAddress}, stop: make(chan struct{}, 1)}
}

func (c *codec) setRequest(r *Request) {
	header := c.exchange.Request.Header
	header.Reset()
	if r.User != "" {
		header.Add("Cookie", "session="+r.User)
	}
	if r.Tag != "" {
		header.Add("X-Release-Tag", r.Tag)
	}
	c.exchange.Request = exchange.Request{Method: r.Method, Authority: "example.com", Path: r.Path, Proto: exchange.HTTP11, Header: header}
	if r.Method == post {
		const order = "article=1"
		c.body.Set([]byte(order))
		c.exchange.Request.Body, c.exchange.Request.ContentLength = &c.body, int64(len(order))
	}
}

// transport simulates the HTTP/1 transport to an instance, including its errors.
type transport struct {
	pool     *pool
	settings *Grayfed

	mu     sync.Mutex
	open   int  // mu
	closed bool // mu
}

// Close implements [forward.Upstream].
func (t *transport) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	return nil
}

// acquire counts one more connection in use.
func (t *transport) acquire() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
	case t.open >= t.settings.MaxConnections:
		return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrPoolExhausted}
	}
	t.open++
	return nil
}

func (t *transport) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open--
}

// RoundTrip implements [exchange.Transport].
func (t *transport) RoundTrip(x *exchange.Exchange) error {
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	c := x.Interim.(*codec)
	if cause := x.Await(c); cause != nil {
		return exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	a := attempt{connect: cmp.Or(x.Timeouts.Connect, t.settings.ConnectTimeout), until: x.Deadline, stop: c.stop, fresh: x.NewConn}
	if head := time.Now().Add(x.Timeouts.Head); x.Timeouts.Head > 0 && (a.until.IsZero() || head.Before(a.until)) {
		a.until = head
	}
	out := t.pool.send(c.request, a)
	_ = x.Await(nil) // it fails for a non-nil argument only
	select {
	case <-c.stop: // discard an interrupt that came too late
	default:
	}
	if out.failure == failureNone {
		x.Response.Status = out.status
		return nil
	}
	return out.asError(x)
}

var errFailed = errors.New("the attempt failed")

func (o *outcome) asError(x *exchange.Exchange) error {
	phase := exchange.PhaseConnect
	if o.wrote {
		phase = exchange.PhaseAwait
	}
	if o.failure == failureInterrupted {
		return exchange.Cancelled(x.Cause(), phase, o.wrote)
	}
	e := &exchange.Error{
		Phase: phase, Fault: exchange.FaultUpstream, Timeout: o.failure == failureConnectTimeout || o.failure == failureTimeout,
		Wrote: o.wrote, Reused: o.reused, RetrySame: o.reused, Err: errFailed,
	}
	if o.failure == failureTimeout && !o.wrote {
		e.Fault = exchange.FaultGateway // the request had no time left to connect
	}
	return e
}

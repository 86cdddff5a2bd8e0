package forward

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// claimUpstream waits for its answer as a transport does, until the exchange is
// cancelled or it is told to answer. It is no protocol: it makes the window of
// the race as wide as can be.
type claimUpstream struct {
	answers chan struct{}
}

type Interruption chan struct{}

// Interrupt implements [exchange.Interrupter].
func (i Interruption) Interrupt() {
	select {
	case i <- struct{}{}:
	default:
	}
}

func (u *claimUpstream) RoundTrip(x *exchange.Exchange) error {
	w := make(Interruption, 1)
	if err := x.Await(w); err != nil {
		return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultGateway, Wrote: true, Err: err}
	}
	select {
	case <-w:
		_ = x.Await(nil)
		return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultGateway, Wrote: true, Err: x.Cause()}
	case <-u.answers:
		_ = x.Await(nil)
		x.Response.Status = 200
		return nil
	}
}

func (u *claimUpstream) Close() error { return nil }

// A cancellation for a lost zone must hit the exchange that waits, or none:
// never the next one that uses the same state. Requests answer and begin again
// while all that wait are moved again and again; each must be answered 200, and
// none may end with a cancellation in it.
func TestMovingRacesWithAnswers(t *testing.T) {
	const workers, enough = 4, 5000
	upstream := &claimUpstream{answers: make(chan struct{})}
	f, prepare := newForwarder(t, upstream)
	stop := make(chan struct{})
	var background, serving sync.WaitGroup
	background.Go(func() {
		for n := 0; ; n++ {
			for range n % 16 {
				runtime.Gosched() // so that moves come first, at times
			}
			select {
			case <-stop:
				return
			case upstream.answers <- struct{}{}:
			}
		}
	})
	background.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			for _, lost := range []*zone{f.zone("az1"), f.zone("az2")} {
				f.active.reroute(exchange.ErrZoneDead, func(e *endpoint) bool { return e.zone.Load() == lost }, func(*Request) bool { return true })
			}
			// What is claimed and given back goes on as if nothing had been.
			f.active.reroute(exchange.ErrUnreachable, func(*endpoint) bool { return true }, func(*Request) bool { return false })
			runtime.Gosched()
		}
	})
	var moved, answered atomic.Int64
	deadline := time.Now().Add(20 * time.Second)
	for range workers {
		serving.Go(func() {
			x := new(exchange.Exchange)
			c := f.NewRequest(x)
			for (moved.Load() < enough || answered.Load() < enough) && time.Now().Before(deadline) {
				prepare(c)
				serve(c)
				if x.Response.Status != 200 || x.Cause() != nil {
					t.Errorf("status %d, cause %v", x.Response.Status, x.Cause())
				}
				moved.Add(int64(c.Retries))
				answered.Add(1)
				finish(c)
				if c.awaitedEndpoint.Load() != nil {
					t.Error("still waits")
				}
			}
		})
	}
	serving.Wait()
	close(stop)
	background.Wait()
	if moved.Load() < enough {
		t.Errorf("only %d requests were moved: the race was not run", moved.Load())
	}
}

// claimed is a request that somebody has claimed while it waits, and where it
// waits.
func claimed(t *testing.T, upstream *claimUpstream) (c *Request, at *endpoint, served chan Reason) {
	t.Helper()
	f, prepare := newForwarder(t, upstream)
	c, served = f.NewRequest(new(exchange.Exchange)), make(chan Reason, 1)
	prepare(c)
	go func() { served <- serve(c) }()
	for c.awaitedEndpoint.Load() == nil && len(served) == 0 {
		runtime.Gosched()
	}
	at = c.awaitedEndpoint.Load()
	if !c.awaitedEndpoint.CompareAndSwap(at, &f.active.claimed) {
		t.Fatal("not claimed")
	}
	return c, at, served
}

// The same race held still: whoever moves a request has claimed it, the answer
// comes, and only then comes the cancellation.
func TestAnswerWaitsForAClaim(t *testing.T) {
	upstream := &claimUpstream{answers: make(chan struct{})}
	c, first, served := claimed(t, upstream)
	x := c.x
	upstream.answers <- struct{}{}
	for range 1000 {
		runtime.Gosched()
	}
	if c.awaitedEndpoint.Load() != &c.f.active.claimed {
		t.Error("the request went on while it was claimed")
	}
	x.Cancel(exchange.ErrZoneDead)
	c.awaitedEndpoint.Store(nil)
	upstream.answers <- struct{}{} // of the second attempt
	<-served
	if x.Response.Status != 200 || x.Cause() != nil || c.Retries != 1 || c.at.endpoint.Runtime == federation.Runtime(first) {
		t.Errorf("status %d, cause %v, %d retries", x.Response.Status, x.Cause(), c.Retries)
	}
	finish(c)
}

// Whoever has claimed a request may give it back: its answer is good.
func TestAnswerOutlivesAClaim(t *testing.T) {
	upstream := &claimUpstream{answers: make(chan struct{})}
	c, first, served := claimed(t, upstream)
	x := c.x
	upstream.answers <- struct{}{}
	for range 1000 {
		runtime.Gosched()
	}
	c.awaitedEndpoint.Store(first)
	select {
	case <-served:
	case upstream.answers <- struct{}{}: // of a second attempt
		<-served
	}
	if x.Response.Status != 200 || c.Retries != 0 || c.awaitedEndpoint.Load() != nil {
		t.Errorf("status %d, %d retries, waits at %p", x.Response.Status, c.Retries, c.awaitedEndpoint.Load())
	}
	finish(c)
}

// A client that went before its request was moved stays gone.
func TestMovedTooLate(t *testing.T) {
	upstream := &claimUpstream{answers: make(chan struct{}, 1)}
	c, _, served := claimed(t, upstream)
	x := c.x
	x.Cancel(exchange.ErrClientGone)
	x.Cancel(exchange.ErrZoneDead)
	upstream.answers <- struct{}{} // for an attempt that must not be made
	c.awaitedEndpoint.Store(nil)
	if <-served != ClientGone || c.Retries != 0 {
		t.Errorf("status %d, %d retries", x.Response.Status, c.Retries)
	}
	finish(c)
}

// A request is not moved without its body, which the transport has pulled.
func TestMovedAfterUpload(t *testing.T) {
	upstream := &claimUpstream{answers: make(chan struct{}, 1)}
	c, _, served := claimed(t, upstream)
	x := c.x
	body := new(exchange.BytesBody)
	body.Set([]byte("hello"))
	x.Request.Body = body
	_, _ = body.Next()
	x.Cancel(exchange.ErrZoneDead)
	upstream.answers <- struct{}{} // for an attempt that must not be made
	c.awaitedEndpoint.Store(nil)
	if <-served != Interrupted || c.Retries != 0 {
		t.Errorf("status %d, %d retries", x.Response.Status, c.Retries)
	}
	finish(c)
}

// States of exchanges that are gone are not kept.
func TestWaitingForgetsTheDead(t *testing.T) {
	f, prepare := newForwarder(t, new(claimUpstream))
	for range 5000 {
		x := new(exchange.Exchange)
		c := f.NewRequest(x)
		prepare(c)
		finish(c)
		if len(f.active.requests)%1000 == 999 {
			runtime.GC()
		}
	}
	if n := len(f.active.requests); n > 3000 {
		t.Errorf("%d states are listed", n)
	}
}

// A tunnel that was made while its request was moved is not kept beside the
// one that the client gets.
func TestMovedTunnelCloses(t *testing.T) {
	upstream := new(tunnelUpstream)
	f, prepare := newForwarder(t, upstream)
	x := new(exchange.Exchange)
	c := f.NewRequest(x)
	prepare(c)
	x.Request.Upgrade = "chat"
	upstream.lose = func() {
		e := c.awaitedEndpoint.Load()
		if e == nil || !c.awaitedEndpoint.CompareAndSwap(e, &f.active.claimed) {
			t.Error("the request does not wait")
		}
		x.Cancel(exchange.ErrZoneDead)
		c.awaitedEndpoint.Store(nil)
	}
	serve(c)
	if len(upstream.tunnels) != 2 || upstream.tunnels[0].closed != 1 || upstream.tunnels[1].closed != 0 || x.Response.Tunnel != upstream.tunnels[1] {
		t.Errorf("%d tunnels, the first closed %d times", len(upstream.tunnels), upstream.tunnels[0].closed)
	}
	finish(c)
}

// tunnelUpstream switches at once; of the first exchange it lets the zone be
// lost in the same moment.
type tunnelUpstream struct {
	lose    func()
	tunnels []*countedTunnel
}

// countedTunnel knows whether it was closed.
type countedTunnel struct {
	exchange.Tunnel
	closed int
}

func (t *countedTunnel) Close() error { t.closed++; return nil }

func (u *tunnelUpstream) RoundTrip(x *exchange.Exchange) error {
	tunnel := &countedTunnel{}
	u.tunnels = append(u.tunnels, tunnel)
	x.Response.Status, x.Response.Upgrade, x.Response.Tunnel = 101, x.Request.Upgrade, tunnel
	if len(u.tunnels) == 1 {
		u.lose()
	}
	return nil
}

func (*tunnelUpstream) Close() error { return nil }

package edge

import (
	"context"
	"errors"
	"sync"
	"time"
)

// stopMargin is the time for stopping components, in addition to the time for clients.
const stopMargin = 15 * time.Second

// leavesWithin returns how long a stopping edge may continue to accept connections.
func (e *Edge) leavesWithin() time.Duration {
	delay := e.bootstrap.Shutdown.Delay
	if e.failover == nil {
		return delay
	}
	return max(delay, e.failover.LeavesWithin())
}

// stopsWithin returns how long a stop may take.
func (e *Edge) stopsWithin() time.Duration {
	return e.leavesWithin() + e.bootstrap.Shutdown.DrainTimeout + stopMargin
}

// leave serves clients until load balancers have seen /readyz fail and DNS no longer names this
// edge. Meanwhile it closes keep-alive connections gradually, so that few are left in the end.
func (e *Edge) leave(served bool) {
	s := e.bootstrap.Shutdown
	if !served {
		s.Delay = 0 // load balancers send no clients here yet
	}
	e.log.Info("edge is stopping; a second signal ends it at once",
		"edge", e.self.ID, "serves_clients_for", s.Delay.String(), "drain_timeout", s.DrainTimeout.String())
	delay := time.After(s.Delay)
	if period := e.leavesWithin(); period > 0 {
		e.data.codec1.CloseGradually(period)
		e.data.codec2.CloseGradually(period)
	}
	if e.failover != nil {
		e.failover.Leave()
	}
	<-delay
}

// drainer ends a codec's connections.
type drainer interface{ Drain(context.Context) error }

// drain waits until all listeners report on ended that their last connection is gone. It
// cuts the requests that last longer than the settings say.
func (e *Edge) drain(ended <-chan error, listeners int) error {
	ctx, cancel := context.WithCancel(context.Background())
	limit := time.AfterFunc(e.bootstrap.Shutdown.DrainTimeout, func() {
		if n := e.requests(); n > 0 {
			e.log.Warn("requests did not end within shutdown.drain_timeout, cutting them", "edge", e.self.ID, "requests", n)
		}
		cancel()
	})
	defer limit.Stop()
	e.log.Info("edge accepts no more connections and lets requests end", "edge", e.self.ID,
		"requests", e.requests(), "drain_timeout", e.bootstrap.Shutdown.DrainTimeout.String())
	codecs := []drainer{e.data.codec1, e.data.codec2}
	for _, codec := range e.data.redirects {
		codecs = append(codecs, codec)
	}
	if e.peer.codec != nil {
		codecs = append(codecs, e.peer.codec)
	}
	var draining sync.WaitGroup
	for _, codec := range codecs {
		draining.Go(func() {
			// A listener may still give a connection to a codec that had none.
			_ = codec.Drain(ctx)
			<-ctx.Done()
			_ = codec.Drain(ctx)
		})
	}
	var errs []error
	for range listeners {
		errs = append(errs, <-ended)
	}
	cancel()
	draining.Wait()
	return errors.Join(errs...)
}

// requests returns how many requests are in flight, tunnels included.
func (e *Edge) requests() int {
	one := e.data.codec1.Stats()
	n := one.Active + one.Tunnels + e.data.codec2.Stats().Streams
	if e.peer.codec != nil {
		n += e.peer.codec.Stats().Streams
	}
	return n
}

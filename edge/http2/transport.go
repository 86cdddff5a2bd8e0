package http2

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Transport carries exchanges to one endpoint, many on each connection.
type Transport struct {
	options  codec.TransportOptions
	link     linkOptions
	eng      *codec.Engine
	rejected codec.Rejections

	// trailers carries the requests with trailers, one on each connection. It is
	// nil in that transport itself.
	//
	// Trailers may arrive after the endpoint has answered and forgotten the stream.
	// Some servers, Go's among them, then end the whole connection.
	trailers *Transport

	responded *atomic.Int64 // engine time of the last response, 0 before the first

	ctx    context.Context // cancelled by Close, which aborts dials
	cancel context.CancelFunc
	dials  sync.WaitGroup

	mu              sync.Mutex
	conns           []*upstreamConn   // mu; connections that accept exchanges
	queue           []*queuedExchange // mu; exchanges that wait for a slot, in order
	connecting      int               // mu; connections being opened
	sockets         int               // mu; all connections, including those being opened and those that take no more exchanges
	expected        int               // mu; exchanges that a new connection is expected to take: as many as the last one
	failureReported bool              // mu; since the last attempt to connect, an exchange has returned that the endpoint cannot be reached
	inFlight        int               // mu; exchanges that have a slot
	closed          bool              // mu
}

var _ exchange.Transport = (*Transport)(nil)

// NewTransport returns a transport to one endpoint. The caller must close it.
func NewTransport(options codec.TransportOptions) (*Transport, error) {
	if err := options.Complete(90*time.Second, 32<<10, math.MaxInt); err != nil {
		return nil, err
	}
	if options.TLS != nil {
		options.TLS.NextProtos = []string{"h2"} // Complete has cloned it
	}
	t := newPool(options)
	options.MaxConns, options.MaxStreamsPerConn = max(options.MaxConns/4, 1), 1
	t.trailers = newPool(options)
	t.trailers.link.counts, t.trailers.responded = &t.rejected, t.responded
	return t, nil
}

// newPool returns a transport without another one for requests with trailers.
func newPool(options codec.TransportOptions) *Transport {
	t := &Transport{options: options, eng: options.Engine, responded: new(atomic.Int64)}
	t.link = linkOptions{
		client: true, counts: &t.rejected,
		headerBytes: options.MaxHeadBytes, fields: options.MaxFields,
		streams: options.MaxStreamsPerConn, window: options.StreamWindow,
		headTimeout: options.WriteTimeout, bodyTimeout: options.WriteTimeout, writeTimeout: options.WriteTimeout,
	}
	t.expected = options.MaxStreamsPerConn
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Close closes the connections without exchanges, and the others when their
// exchanges end. RoundTrip fails from now on.
func (t *Transport) Close() error {
	t.close()
	t.trailers.close()
	return nil
}

func (t *Transport) close() {
	t.mu.Lock()
	t.closed = true
	for _, w := range t.queue {
		w.resolve(nil, errClosed())
	}
	conns := t.conns
	t.conns, t.queue = nil, nil
	var unused []*upstreamConn
	for _, c := range conns {
		c.retired = true
		if c.reserved == 0 {
			unused = append(unused, c)
		}
	}
	t.mu.Unlock()
	t.cancel()
	t.dials.Wait()
	for _, c := range unused {
		c.closeUnused()
	}
	for _, c := range unused {
		<-c.done
	}
}

// Stats returns the current statistics.
func (t *Transport) Stats() codec.TransportStats {
	var stats codec.TransportStats
	t.count(&stats)
	t.trailers.count(&stats)
	return stats
}

// count adds the connections and exchanges to stats.
func (t *Transport) count(stats *codec.TransportStats) {
	t.mu.Lock()
	defer t.mu.Unlock()
	stats.Open += t.sockets
	stats.InFlight += t.inFlight
	for _, c := range t.conns {
		if c.reserved == 0 {
			stats.Idle++
		}
	}
}

// maxRetries bounds how often an exchange is tried on another connection after
// its connection ended without taking it.
const maxRetries = 2

// RoundTrip implements [exchange.Transport].
func (t *Transport) RoundTrip(x *exchange.Exchange) error {
	if x.Request.Trailer != "" {
		t = t.trailers
	}
	for n := 0; ; n++ {
		c, failure := t.get(x)
		if failure != nil {
			return failure
		}
		ur := t.newRequest(c, x)
		if failure = ur.roundTrip(); failure == nil {
			return nil
		}
		ur.finish()
		if n == maxRetries || failure.Wrote || failure.Fault != exchange.FaultUpstream || failure.Timeout {
			return failure
		}
	}
}

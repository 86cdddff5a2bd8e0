package http2

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestGivenUpRequestsCostNobodyElse: answers to many requests that were given up
// arrive late, all at once. The connection continues for the others.
func TestGivenUpRequestsCostNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{})
		var serving sync.WaitGroup
		defer serving.Wait()
		given := make(chan struct{}, 1)
		serving.Go(func() {
			origin := acceptRaw(t, listener)
			var reset []uint32
			for e := origin.next(); !e.closed; e = origin.next() {
				switch e.kind {
				case http2.FrameHeaders:
					if e.fields["x-last"] == "" {
						given <- struct{}{}
						continue
					}
					for _, stream := range reset {
						origin.headers(stream, false, ":status", "200")
						origin.check(origin.framer.WriteData(stream, false, []byte("late")))
						origin.headers(stream, true, "x-trailer", "late")
						origin.check(origin.framer.WriteRSTStream(stream, http2.ErrCodeNo))
					}
					origin.headers(e.stream, true, ":status", "204")
				case http2.FrameRSTStream:
					reset = append(reset, e.stream)
				default:
				}
			}
		})
		for range 2 * budgetMax {
			x := request("GET", nil, 0)
			go func() { <-given; x.Cancel(exchange.ErrClientGone) }()
			if failure := exchange.AsError(transport.RoundTrip(x)); failure == nil || failure.Fault != exchange.FaultClient {
				t.Fatalf("got %v", failure)
			}
			end(x)
		}
		x := request("GET", nil, 0)
		x.Request.Header.Add("X-Last", "yes")
		if err := transport.RoundTrip(x); err != nil {
			t.Error(err)
		}
		end(x)
		_ = transport.Close()
	})
}

// TestEndpointThatStopsReading: its windows are large, and the system's buffers
// full. Requests still end when their time is up, or their client leaves.
func TestEndpointThatStopsReading(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		engine := newStillEngine(t)
		transport, listener := newTransport(t, codec.TransportOptions{Engine: engine, WriteTimeout: time.Hour})
		full := make(chan struct{})
		var serving sync.WaitGroup
		serving.Go(func() {
			origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 256 << 20})
			origin.check(origin.framer.WriteWindowUpdate(0, 256<<20))
			origin.await(http2.FrameHeaders)
			<-full
		})
		x := request("POST", new(torrent), -1)
		if !leaves {
			x.Deadline = time.Now().Add(time.Minute)
		}
		ended := make(chan *exchange.Error, 1)
		go func() { ended <- exchange.AsError(transport.RoundTrip(x)) }()
		awaitStuckWrite(t, transport.first(t))
		if leaves {
			x.Cancel(exchange.ErrClientGone)
		} else {
			skip(engine, 2*time.Minute)
		}
		failure := <-ended // the test's own time-out tells when it hangs
		if failure == nil || leaves != (failure.Fault == exchange.FaultClient) {
			t.Errorf("client leaves %v: %v", leaves, failure)
		}
		end(x)
		close(full)
		serving.Wait()
		_ = listener.Close()
	}
}

// torrent is a body that always has more.
type torrent struct{ stopped atomic.Bool }

func (b *torrent) Next() ([]byte, error) {
	if b.stopped.Load() {
		return nil, &exchange.Error{Fault: exchange.FaultGateway, Err: exchange.ErrInterrupted}
	}
	return make([]byte, maxFrame), nil
}

func (b *torrent) Buffered() ([]byte, bool)  { return nil, false }
func (b *torrent) Trailer() *exchange.Fields { return nil }
func (b *torrent) Close() error              { return nil }
func (b *torrent) StopPulls(stop bool)       { b.stopped.Store(stop) }

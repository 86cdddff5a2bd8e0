package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/exchange"
)

const (
	// eventKeepAlive is the interval of keepalive comments in a stream.
	eventKeepAlive = 15 * time.Second
	// eventBatch is how many events are written at once.
	eventBatch = 64
	// listedEvents is how many events a list has at most.
	listedEvents = 1000
	// maxSubscribers limits the open streams. It is far below the connection limit.
	maxSubscribers = 64
)

// getEvents streams server-sent events until the client disconnects or the server shuts down. A
// client that only accepts JSON gets the latest events as a list.
func (s *Server) getEvents(r *request) (any, error) {
	events := s.opts.Events
	if r.Header.Get("Accept") == api.ContentTypeJSON {
		return api.Events{Events: events.latest(listedEvents)}, nil
	}
	r.response.header.Set("Content-Type", api.ContentTypeEvents)
	if r.Method == http.MethodHead {
		return nil, nil
	}
	if events.subscribers.Add(1) > maxSubscribers {
		events.subscribers.Add(-1)
		return nil, problem(http.StatusServiceUnavailable, api.ProblemSubscribers, "Too Many Subscribers",
			fmt.Sprintf("%d event streams are open, which is the limit", maxSubscribers))
	}
	stream := &eventStream{
		events: events, gone: r.Context().Done(), stopping: s.stopping, keepAlive: time.NewTicker(s.keepAlive),
		cursor: events.last(),
		first:  []byte("retry: 1000\n\n"), // a browser that lost the stream tries again after a second
	}
	if id := r.Header.Get("Last-Event-ID"); id != "" {
		if cursor, ok := events.resume(id); ok {
			stream.cursor = cursor
		} else {
			missed := events.missedEvent(stream.cursor, "the edge has restarted since that event: read the state again")
			stream.first = appendEvent(stream.first, &missed)
		}
	}
	return stream, nil
}

// eventStream is the response to one subscriber.
type eventStream struct {
	events         *Events
	gone, stopping <-chan struct{} // closed when the reader has gone, or the server stops
	keepAlive      *time.Ticker    // nil once the stream is closed
	cursor         uint64          // of the last event that was sent
	first          []byte          // sent before any event; nil: sent
}

var _ exchange.Body = (*eventStream)(nil)

// Next implements [exchange.Body]. It waits for events.
func (s *eventStream) Next() ([]byte, error) {
	if first := s.first; first != nil {
		s.first = nil
		return first, nil
	}
	for {
		batch, cursor, published := s.events.after(s.cursor, eventBatch)
		if s.cursor = cursor; len(batch) > 0 {
			var text []byte
			for n := range batch {
				text = appendEvent(text, &batch[n])
			}
			return text, nil
		}
		select {
		case <-s.gone:
			return nil, io.EOF
		case <-s.stopping:
			return nil, io.EOF
		case <-published:
		case <-s.keepAlive.C:
			return []byte(": alive\n\n"), nil
		}
	}
}

func appendEvent(text []byte, event *api.Event) []byte {
	data, _ := json.Marshal(event) // an event always encodes
	return fmt.Appendf(text, "id: %s\nevent: %s\ndata: %s\n\n", event.ID, event.Type, data)
}

// Buffered implements [exchange.Body].
func (s *eventStream) Buffered() ([]byte, bool) { return nil, false }

// Trailer implements [exchange.Body]; there is none.
func (s *eventStream) Trailer() *exchange.Fields { return nil }

// Close implements [exchange.Body].
func (s *eventStream) Close() error {
	if s.keepAlive != nil {
		s.keepAlive.Stop()
		s.keepAlive = nil
		s.events.subscribers.Add(-1)
	}
	return nil
}

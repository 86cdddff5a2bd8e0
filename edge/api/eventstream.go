package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"mime"
	"net/http"
	"time"
)

const (
	// maxEvent bounds an event, in bytes, and a line of the stream.
	maxEvent = 1 << 20
	// eventSilence is how long a stream may be silent. Edges send a keepalive every 15 s.
	eventSilence = 45 * time.Second
)

// errSilent ends a stream after eventSilence.
var errSilent = errors.New("the edge has stopped sending keepalives")

// LatestEvents returns up to 1,000 events that the edge has kept, the oldest first.
func (c *Client) LatestEvents(ctx context.Context) (*Events, error) {
	return get[Events](ctx, c, "/v1/events")
}

// Events yields the events after the one with the given id, or all new ones if after is empty. It
// ends when ctx ends, or after yielding an error (see [Client]). [EventMissed] marks a gap.
func (c *Client) Events(ctx context.Context, after string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		stream, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		silence := time.AfterFunc(eventSilence, func() { cancel(errSilent) })
		defer silence.Stop()
		err := c.events(stream, after, func() { silence.Reset(eventSilence) }, func(e Event) bool { return yield(e, nil) })
		if err != nil && ctx.Err() == nil {
			yield(Event{}, err)
		}
	}
}

// events calls found for each event. It returns nil when found returns false.
func (c *Client) events(ctx context.Context, after string, alive func(), found func(Event) bool) error {
	request, err := c.request(ctx, http.MethodGet, "/v1/events", nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", ContentTypeEvents)
	if after != "" {
		request.Header.Set("Last-Event-ID", after)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return c.failed(ctx, request, err)
	}
	defer func() { _ = response.Body.Close() }() // its error does not matter
	kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	if response.StatusCode != http.StatusOK || kind != ContentTypeEvents {
		data, err := io.ReadAll(io.LimitReader(response.Body, MaxBody))
		if err != nil {
			return c.failed(ctx, request, err)
		}
		return fmt.Errorf("GET %s: %w", request.URL, readProblem(response, data))
	}
	err = readEvents(response.Body, alive, found)
	if err != nil && context.Cause(ctx) != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return &UnreachableError{URL: c.opts.URL, Timeout: c.opts.Timeout, Err: fmt.Errorf("event stream interrupted: %w", err)}
	}
	return nil
}

// readEvents parses the data fields of server-sent events (HTML standard, 9.2.6).
func readEvents(stream io.Reader, alive func(), found func(Event) bool) error {
	lines := bufio.NewScanner(stream)
	lines.Buffer(nil, maxEvent)
	var data []byte
	for lines.Scan() {
		alive()
		line := lines.Bytes()
		if value, ok := bytes.CutPrefix(line, []byte("data:")); ok {
			data = append(data, bytes.TrimPrefix(value, []byte(" "))...)
			if len(data) > maxEvent {
				return fmt.Errorf("an event of more than %d bytes", maxEvent)
			}
			continue
		}
		if len(line) > 0 || len(data) == 0 {
			continue // a comment, or a field that the data repeats
		}
		var e Event
		if err := json.Unmarshal(data, &e); err != nil {
			return fmt.Errorf("malformed event: %w", err)
		}
		data = data[:0]
		if !found(e) {
			return nil
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return io.EOF // an edge that shuts down ends the stream
}

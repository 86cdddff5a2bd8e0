package wire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// ReasonExpired is the [EndedError.Reason] of a preview whose time is over.
const ReasonExpired = "expired"

// Subprotocol names this version of the tunnel in the WebSocket handshake.
const Subprotocol = "preview.v1.grayfed"

const (
	// DefaultSilence is how long one side may hear nothing before it gives the tunnel up. Each side
	// sends five keepalives in that time, which also keeps NATs and load balancers from dropping it.
	DefaultSilence = 15 * time.Second
	// farewell limits the wait for the other side to confirm the end.
	farewell = time.Second
	// maxGreeting limits the first message, in bytes.
	maxGreeting = 16 << 10
)

// ErrSilent means that nothing has arrived for too long.
var ErrSilent = errors.New("the connection is silent")

// EndedError means that the other side has ended the tunnel on purpose.
type EndedError struct{ Reason string }

func (e *EndedError) Error() string { return e.Reason }

// WebSocket is a tunnel in binary messages. Every proxy and load balancer lets a WebSocket pass.
//
// Any byte counts as a sign of life. A ping would not do: on a slow link its answer waits behind a download.
type WebSocket struct {
	conn    *websocket.Conn
	ctx     context.Context // its cause is why the tunnel has ended
	cancel  context.CancelCauseFunc
	silence time.Duration
	watch   *time.Timer
	message io.Reader // nil between messages
	sender  sync.WaitGroup
}

// NewWebSocket takes over a connection, and starts its keepalives. The caller must close it.
func NewWebSocket(conn *websocket.Conn, silence time.Duration) *WebSocket {
	conn.SetReadLimit(-1) // messages are not buffered
	w := &WebSocket{conn: conn, silence: silence}
	w.ctx, w.cancel = context.WithCancelCause(context.Background())
	w.watch = time.AfterFunc(silence, func() { w.cancel(ErrSilent) })
	w.sender.Go(w.keepAlive)
	return w
}

func (w *WebSocket) keepAlive() {
	for ticks := time.Tick(w.silence / 5); ; {
		select {
		case <-w.ctx.Done():
			return
		case <-ticks:
			_, _ = w.Write(nil) // Read notices a failure
		}
	}
}

// Greet sends the first message, as JSON.
func (w *WebSocket) Greet(value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return w.conn.Write(w.ctx, websocket.MessageText, data)
}

// ReadGreeting receives what the other side has passed to Greet.
func (w *WebSocket) ReadGreeting(into any) error {
	for {
		kind, message, err := w.conn.Reader(w.ctx)
		if err != nil {
			return w.fail(err)
		}
		data, err := io.ReadAll(io.LimitReader(message, maxGreeting))
		if err != nil {
			return w.fail(err)
		}
		if kind == websocket.MessageText || len(data) > 0 { // else it is a keepalive
			return json.Unmarshal(data, into)
		}
	}
}

// Read implements [io.Reader].
func (w *WebSocket) Read(p []byte) (n int, err error) {
	for n == 0 && len(p) > 0 {
		if w.message == nil {
			if _, w.message, err = w.conn.Reader(w.ctx); err != nil {
				return 0, w.fail(err)
			}
		}
		if n, err = w.message.Read(p); err == io.EOF { //nolint:errorlint // a wrapped one is the end of the connection
			w.message = nil
		} else if err != nil {
			return 0, w.fail(err)
		}
		w.watch.Reset(w.silence)
	}
	return n, nil
}

// Write implements [io.Writer].
func (w *WebSocket) Write(p []byte) (int, error) {
	if err := w.conn.Write(w.ctx, websocket.MessageBinary, p); err != nil {
		select { // the caller would close the tunnel before Read has found out why it ended
		case <-w.ctx.Done():
		case <-time.After(farewell):
		}
		return 0, err
	}
	return len(p), nil
}

// fail ends the tunnel because of a read error, and returns the first reason for its end.
func (w *WebSocket) fail(err error) error {
	if closed, ok := errors.AsType[websocket.CloseError](err); ok && closed.Code == websocket.StatusNormalClosure {
		w.cancel(&EndedError{closed.Reason})
	}
	w.cancel(fmt.Errorf("the connection broke: %v", err)) //nolint:errorlint // it must not count as io.EOF
	return w.Err()
}

// Err returns why the tunnel has ended, or nil.
func (w *WebSocket) Err() error { return context.Cause(w.ctx) }

// End tells the other side why the tunnel ends, in up to 123 bytes, and closes it.
func (w *WebSocket) End(reason string) {
	limit := time.AfterFunc(farewell, func() { _ = w.Close() })
	defer limit.Stop()
	_ = w.conn.Close(websocket.StatusNormalClosure, reason) // the other side may be gone
	_ = w.Close()
}

// Close ends the tunnel at once.
func (w *WebSocket) Close() error {
	w.cancel(errors.New("the connection was closed"))
	w.watch.Stop()
	_ = w.conn.CloseNow() // it may be closed already
	w.sender.Wait()
	return nil
}

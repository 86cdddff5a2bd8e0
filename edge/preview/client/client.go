// Package client is the laptop's side of a preview: it opens the tunnel to an edge, and joins the
// edge's connections to one local address.
package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/time/rate"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/preview/wire"
)

// Tunnel is an open preview.
type Tunnel struct {
	api.PreviewLink
	socket *wire.WebSocket
}

// Open starts a preview. The caller must then call Run.
func Open(ctx context.Context, edge *api.Client, request api.PreviewRequest) (*Tunnel, error) {
	t := new(Tunnel)
	err := edge.OpenPreview(ctx, request, func(ctx context.Context, client *http.Client, url string, header http.Header) (*http.Response, error) {
		conn, response, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: client, HTTPHeader: header, Subprotocols: []string{wire.Subprotocol}})
		if err == nil {
			t.socket = wire.NewWebSocket(conn, wire.DefaultSilence)
		}
		return response, err
	})
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = t.socket.Close() })()
	if err := t.socket.ReadGreeting(&t.PreviewLink); err != nil {
		_ = t.socket.Close()
		return nil, fmt.Errorf("receive the link from %s: %w", edge.URL(), err)
	}
	return t, nil
}

// ErrExpired means that the preview has lasted as long as it was meant to.
var ErrExpired = errors.New("the preview has expired")

// Run serves the edge's connections from address, and from nowhere else. If ctx ends, it ends the
// preview and returns nil. Otherwise it returns why the preview has ended.
func (t *Tunnel) Run(ctx context.Context, address string, log *slog.Logger) error {
	var ending sync.WaitGroup
	defer ending.Wait()
	served := make(chan struct{})
	defer close(served)
	ending.Go(func() {
		select {
		case <-ctx.Done():
			t.socket.End("")
		case <-served:
		}
	})
	warning := rate.Sometimes{Interval: 5 * time.Second}
	wire.Serve(t.socket, func(ctx context.Context) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil && ctx.Err() == nil {
			warning.Do(func() { log.Warn("program accepts no connection, so a request gets 502", "error", err) })
		}
		return conn, err
	})
	switch ended, byEdge := errors.AsType[*wire.EndedError](t.socket.Err()); {
	case ctx.Err() != nil:
		return nil
	case byEdge && ended.Reason == wire.ReasonExpired:
		return ErrExpired
	case byEdge:
		return fmt.Errorf("edge %s has ended the preview: %w", t.Edge, ended)
	}
	return fmt.Errorf("the preview has ended, because the network or edge %s failed, or the token was revoked: %w", t.Edge, t.socket.Err())
}

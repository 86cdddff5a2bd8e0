package preview

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/time/rate"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/preview/wire"
	"github.com/grayfed/grayfed/federation"
)

// defaultDuration applies if the owner names none, unless preview.max_duration is shorter.
const defaultDuration = 2 * time.Hour

// startBurst is how many previews a token may start before it is limited to one a second. Each
// start goes to all edges, and into their events.
const startBurst = 30

// ending is why a preview has ended, as logs, events and metrics name it.
type ending string

func (e ending) Error() string { return string(e) }

const (
	errClosed   ending = "closed" // by the command
	errExpired  ending = wire.ReasonExpired
	errLost     ending = "lost" // the connection, or the token
	errStopping ending = "stopping"
)

// Open starts a preview, and turns the request into its tunnel. The caller has authorized it.
// client describes who asks, and token is the same for all requests with one token. Errors are an
// [*api.Problem] or [federation.FieldErrors].
func (m *Manager) Open(w http.ResponseWriter, r *http.Request, request api.PreviewRequest, client, token string) error {
	a, err := m.describe(request, client, token)
	if err != nil {
		return err
	}
	link, err := m.link(a.Preview)
	if err != nil {
		return err
	}
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{wire.Subprotocol}})
	if err == nil && conn.Subprotocol() != wire.Subprotocol {
		err = errors.Join(errors.New("the subprotocol is missing"), conn.CloseNow())
	}
	if err != nil {
		return problem(http.StatusBadRequest, api.ProblemBlank, "this needs a WebSocket with the subprotocol %s; a proxy in between must pass upgrades on: %v", wire.Subprotocol, err)
	}
	if err := m.start(a, link, conn); err != nil {
		_ = conn.CloseNow() // the response has not been sent yet
		return err
	}
	return nil
}

func problem(status int, kind api.ProblemType, format string, args ...any) *api.Problem {
	return &api.Problem{Type: kind, Title: http.StatusText(status), Status: status, Detail: fmt.Sprintf(format, args...)}
}

// describe checks a request, and returns the preview that it asks for.
func (m *Manager) describe(r api.PreviewRequest, client, token string) (a announced, err error) {
	limit := m.opts.Bootstrap.Preview.MaxDuration
	if !m.opts.Bootstrap.Preview.Enabled {
		return a, problem(http.StatusForbidden, api.ProblemPreview, "previews are off at edge %s; preview.enabled in edge.yaml turns them on", m.opts.Bootstrap.ID)
	}
	if err := m.opts.Ready(); err != nil {
		return a, problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "%v", err)
	}
	now, duration := time.Now().UTC(), cmp.Or(r.For, min(defaultDuration, limit))
	a = announced{Token: token, Key: make([]byte, ed25519.SeedSize), Preview: api.Preview{
		Name: namePrefix + strings.ToLower(rand.Text()[:12]), Service: r.Service, Protocol: cmp.Or(r.Protocol, federation.HTTP1),
		Owner: r.Owner, Client: client, Edge: m.opts.Bootstrap.ID, Started: now, Expires: now.Add(duration),
	}}
	_, _ = rand.Read(a.Key) // it never fails
	wrong := a.validate()
	if duration < time.Second || duration > limit {
		wrong.Add("for", duration.String(), fmt.Sprintf("1s to %s (preview.max_duration)", limit))
	}
	return a, wrong.Err()
}

// start adds a preview of this edge unless a limit is reached, and serves its tunnel.
func (m *Manager) start(a announced, link api.PreviewLink, conn *websocket.Conn) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	ofToken := 0
	for _, other := range m.all {
		if other.Token == a.Token {
			ofToken++
		}
	}
	maps.DeleteFunc(m.starts, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= startBurst })
	if m.starts[a.Token] == nil {
		m.starts[a.Token] = rate.NewLimiter(1, startBurst)
	}
	switch limits := m.opts.Bootstrap.Preview; {
	case m.stopping:
		return problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "the edge is stopping")
	case len(m.all) >= limits.MaxTotal:
		return problem(http.StatusForbidden, api.ProblemLimit, "%d previews are open, which is the limit (preview.max_total); grayfed get releases lists them", len(m.all))
	case ofToken >= limits.MaxPerToken:
		return problem(http.StatusForbidden, api.ProblemLimit, "this token has %d previews, which is the limit (preview.max_per_token); grayfed get releases lists them", ofToken)
	case !m.starts[a.Token].Allow():
		return problem(http.StatusTooManyRequests, api.ProblemBlank, "this token starts previews too often; one a second is allowed")
	}
	var dialer *wire.Dialer // set before connected is closed
	connected := make(chan struct{})
	p, err := m.add(a, func(ctx context.Context, p *preview) (net.Conn, error) {
		select {
		case <-connected:
			return dialer.Dial(), nil
		case <-p.ctx.Done():
			return nil, context.Cause(p.ctx)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
	if err != nil {
		return err
	}
	m.running.Go(func() { m.serve(p, link, conn, func(d *wire.Dialer) { dialer = d; close(connected) }) })
	return nil
}

// serve holds the tunnel of a preview until that ends.
func (m *Manager) serve(p *preview, link api.PreviewLink, conn *websocket.Conn, connected func(*wire.Dialer)) {
	log := m.opts.Log.With("preview", p.Name, "service", p.Service, "owner", p.Owner, "client", p.Client)
	log.Info("preview started", "expires", p.Expires)
	m.metrics.open.Inc()
	m.publish(api.EventPreviewStarted, p, "until "+p.Expires.Format(time.RFC3339))
	expiry := time.AfterFunc(p.Expires.Sub(p.Started), func() { p.end(errExpired) })
	defer expiry.Stop()
	m.spread(p.ctx) // before anybody has the link

	socket := wire.NewWebSocket(conn, m.silence)
	abandon := context.AfterFunc(p.ctx, func() { _ = socket.Close() }) // the laptop may read nothing
	var dialer *wire.Dialer
	err := socket.Greet(link)
	if err == nil {
		dialer, err = wire.NewDialer(socket)
	}
	if abandon(); err == nil {
		defer dialer.Close()
		connected(dialer)
		select {
		case <-p.ctx.Done():
		case <-dialer.Done():
		}
	}
	if _, closed := errors.AsType[*wire.EndedError](socket.Err()); closed {
		p.end(errClosed)
	}
	p.end(errLost)

	reason := context.Cause(p.ctx)
	m.remove(p, reason.Error())
	m.announce()
	m.metrics.open.Dec()
	m.metrics.ended.WithLabelValues(reason.Error()).Inc()
	if errors.Is(reason, errLost) {
		log = log.With("error", cmp.Or(socket.Err(), err))
	}
	log.Info("preview ended", "reason", reason, "lasted", time.Since(p.Started).Round(time.Second).String())
	socket.End(reason.Error())
}

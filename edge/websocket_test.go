package edge

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// lastingTotal bounds requests of the routes for what lasts, which may be silent for
// longer. A busy machine stands still for less.
const lastingTotal = 4 * time.Second

const lastingDocuments = `
apiVersion: grayfed/v1
kind: Service
metadata: { name: chat }
spec: { baseline: { version: v1 } }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-beta }
spec: { services: { chat: { version: v2-beta } }, fallback: strict }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: chat }
spec: { path: "/chat/**", upstream: chat, timeouts: { request: 4s, idle: 8s } }
`

// chat answers WebSockets with its name and then with what it hears.
func chat(name string) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/chat/hangs" {
			<-r.Context().Done()
			return
		}
		var upgrader websocket.Upgrader
		conn, err := upgrader.Upgrade(rw, r, nil)
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		for err = conn.WriteMessage(websocket.TextMessage, []byte(name)); err == nil; {
			var kind int
			var data []byte
			if kind, data, err = conn.ReadMessage(); err == nil {
				err = conn.WriteMessage(kind, data)
			}
		}
	}
}

// talk is a WebSocket, whatever carries it.
type talk interface {
	say(text string) error
	hear() (string, error) // the next message; an error when it is over
	Close() error
}

// talk1 is one over HTTP/1.
type talk1 struct{ *websocket.Conn }

func (c talk1) say(text string) error { return c.WriteMessage(websocket.TextMessage, []byte(text)) }

func (c talk1) hear() (string, error) {
	if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}
	_, data, err := c.ReadMessage()
	return string(data), err
}

// talk2 is one on stream 1 of an HTTP/2 connection (RFC 8441), with messages of
// up to 125 bytes.
type talk2 struct {
	*raw2
	rest bytes.Buffer
}

func (c *talk2) say(text string) error {
	if err := c.nc.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	message := append([]byte{0x81, 0x80 | byte(len(text)), 0, 0, 0, 0}, text...) // masked with zeros
	return c.framer.WriteData(1, false, message)
}

func (c *talk2) hear() (string, error) {
	if err := c.nc.SetDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}
	for {
		if b := c.rest.Bytes(); len(b) >= 2 && len(b) >= 2+int(b[1]) {
			return string(c.rest.Next(2 + int(b[1]))[2:]), nil
		}
		frame, err := c.framer.ReadFrame()
		if err != nil {
			return "", err
		}
		switch frame := frame.(type) {
		case *http2.DataFrame:
			c.rest.Write(frame.Data())
			if n := uint32(len(frame.Data())); n > 0 {
				_ = c.framer.WriteWindowUpdate(0, n) // shows by reading
				_ = c.framer.WriteWindowUpdate(1, n)
			}
			if frame.StreamEnded() {
				return "", io.EOF
			}
		case *http2.RSTStreamFrame:
			return "", errors.New(frame.ErrCode.String())
		}
	}
}

func (c *talk2) Close() error { return c.nc.Close() }

// dialTalk begins a WebSocket; kind is one of talkKinds.
func (h *hostile) dialTalk(kind, tag string) (talk, error) {
	h.t.Helper()
	if kind == "h2c" || kind == "h2" {
		return h.dialTalk2(kind == "h2", tag)
	}
	header := http.Header{}
	if tag != "" {
		header.Set("X-Release-Tag", tag)
	}
	dialer := websocket.Dialer{TLSClientConfig: &tls.Config{RootCAs: h.ca.pool}, HandshakeTimeout: patience}
	conn, response, err := dialer.Dial(map[string]string{"ws": "ws://" + h.plain, "wss": "wss://" + h.secure}[kind]+"/chat/room", header)
	if err != nil {
		if response != nil {
			err = errors.New(response.Status)
			_ = response.Body.Close()
		}
		return nil, err
	}
	return talk1{conn}, nil
}

func (h *hostile) dialTalk2(secure bool, tag string) (talk, error) {
	c := &talk2{raw2: h.dial2(secure)}
	fields := []string{
		":method", "CONNECT", ":protocol", "websocket", ":scheme", "http", ":authority", "a.test", ":path", "/chat/room",
		"sec-websocket-version", "13",
	}
	if tag != "" {
		fields = append(fields, "x-release-tag", tag)
	}
	if err := c.headers(1, false, fields...); err != nil {
		return nil, err
	}
	for {
		frame, err := c.framer.ReadFrame()
		if err != nil {
			return nil, err
		}
		if frame, ok := frame.(*http2.HeadersFrame); ok {
			fields, err := c.dec.DecodeFull(frame.HeaderBlockFragment())
			if err != nil {
				return nil, err
			}
			if fields[0].Value != "200" {
				_ = c.Close()
				return nil, errors.New(fields[0].Value)
			}
			return c, nil
		}
	}
}

var talkKinds = []string{"ws", "wss", "h2c", "h2"}

// newLasting runs an edge before two versions of a chat.
func newLasting(t testing.TB, drain time.Duration) *hostile {
	t.Helper()
	h := &hostile{whole: startWhole(t, lastingDocuments, func(p *config.Bootstrap) {
		p.Shutdown.DrainTimeout = drain
		p.Health.OutlierDetection.GatewayFailures, p.Health.OutlierDetection.ConnectFailures = 1, 1
	})}
	for _, version := range []string{"v1", "v2-beta"} {
		h.register("chat", version, h.ca.serve(t, federation.HTTP1, chat(version)), federation.HTTP1)
	}
	return h
}

// outlast opens a WebSocket of each kind for each tag, to the release that the tag
// names, and talks over all of them for longer than requests may take.
func (h *hostile) outlast(t *testing.T, kinds ...string) (all []talk) {
	t.Helper()
	for _, kind := range kinds {
		for tag, want := range map[string]string{"": "v1", "v2-beta": "v2-beta"} {
			c, err := h.dialTalk(kind, tag)
			if err != nil {
				t.Fatalf("%s with tag %q: %v", kind, tag, err)
			}
			t.Cleanup(func() { _ = c.Close() })
			if name, err := c.hear(); err != nil || name != want {
				t.Errorf("%s with tag %q: greeted with %q, %v", kind, tag, name, err)
			}
			all = append(all, c)
		}
	}
	for begin, n := time.Now(), 0; time.Since(begin) < lastingTotal*5/4; n++ {
		text := fmt.Sprint("message ", n)
		for i, c := range all {
			if err := c.say(text); err != nil {
				t.Fatal(err)
			}
			if heard, err := c.hear(); heard != text {
				t.Fatalf("%s: said %q, heard %q, %v, after %s", kinds[i/2], text, heard, err, time.Since(begin))
			}
		}
	}
	return all
}

// TestWebSocket goes through each way in, to the release that the tag names. It
// lasts longer than requests may, and ends when it has been silent.
func TestWebSocket(t *testing.T) {
	h := newLasting(t, 30*time.Second)
	for i, c := range h.outlast(t, talkKinds...) {
		if heard, err := c.hear(); err == nil || errorIsTimeout(err) {
			t.Errorf("%s, silent for long: heard %q, %v", talkKinds[i/2], heard, err)
		}
	}
	// The twin: what is no WebSocket has to end.
	response, err := http.Get(h.url("/chat/hangs"))
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.StatusCode != http.StatusGatewayTimeout {
		t.Errorf("a request that takes too long got %s", response.Status)
	}
}

func errorIsTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}

// TestWebSocketsDrain has WebSockets at an endpoint that drains, and then at an
// edge that stops: they go on for the drain timeout, and end then.
func TestWebSocketsDrain(t *testing.T) {
	const drain = 4 * time.Second
	h := newLasting(t, drain)
	open := func() (all []talk) {
		for _, kind := range talkKinds {
			c, err := h.dialTalk(kind, "v2-beta")
			if err != nil {
				t.Fatal(err)
			}
			if name, err := c.hear(); name != "v2-beta" {
				t.Fatalf("%q, %v", name, err)
			}
			all = append(all, c)
		}
		return all
	}
	goOn := func(all []talk, began time.Time) {
		t.Helper()
		for n, c := range all {
			err := c.say("still")
			heard := ""
			if err == nil {
				heard, err = c.hear()
			}
			// A busy machine may get here when the drain timeout is over.
			if took := time.Since(began); heard != "still" && took < drain {
				t.Errorf("%s: heard %q, %v, after %s of draining", talkKinds[n], heard, err, took)
			}
		}
	}
	// It talks on: silence would end it too.
	untilOver := func(all []talk) {
		for n, c := range all {
			for {
				if err := c.say("on"); err != nil {
					break
				}
				if _, err := c.hear(); err != nil {
					if errorIsTimeout(err) {
						t.Errorf("%s continues", talkKinds[n])
					}
					break
				}
			}
			_ = c.Close()
		}
	}
	here, began := open(), time.Now()
	key := federation.Key{Service: "chat", ID: "chatv2-beta"}
	write(t, "drain", func() error {
		_, err := h.api.Update(t.Context(), key, federation.InstanceUpdate{Draining: new(true)}, api.WriteOptions{})
		return err
	})
	eventually(t, "nothing new", func() error {
		c, err := h.dialTalk("ws", "v2-beta")
		if err == nil {
			_ = c.Close()
			return errors.New("a draining endpoint gets more")
		}
		if !strings.HasPrefix(err.Error(), "503") {
			t.Fatal(err)
		}
		return nil
	})
	goOn(here, began)
	untilOver(here)

	h.register("chat", "v2-beta", h.ca.serve(t, federation.HTTP1, chat("v2-beta")), federation.HTTP1)
	eventually(t, "it is back", func() error {
		c, err := h.dialTalk("ws", "v2-beta")
		if err == nil {
			err = c.Close()
		}
		return err
	})
	here, began = open(), time.Now()
	stopped := make(chan struct{})
	go func() {
		h.stop()
		close(stopped)
	}()
	eventually(t, "the edge stops", func() error {
		if h.edge.notReady() == nil {
			return errors.New("still ready")
		}
		return nil
	})
	goOn(here, began)
	untilOver(here)
	<-stopped
}

// TestEventStream reads events while the response continues, for longer than the time for
// its head.
func TestEventStream(t *testing.T) {
	t.Parallel()
	w := startWhole(t, `
- { id: one, path: "/one/**", upstream: one, timeouts: { request: 4s, idle: 30s } }
- { id: two, path: "/two/**", upstream: two, timeouts: { request: 4s, idle: 30s } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: one } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: two } }
`, nil)
	var next sync.Map // by path: a channel that asks for the next event
	events := func(rw http.ResponseWriter, r *http.Request) {
		more, _ := next.Load(r.URL.Path)
		asked, _ := more.(chan struct{})
		rw.Header().Set("Content-Type", "text/event-stream")
		for range 3 {
			_, _ = io.WriteString(rw, "data: x\n\n")
			_ = http.NewResponseController(rw).Flush() // the client sees it
			select {
			case <-asked:
			case <-r.Context().Done():
				return
			}
		}
	}
	h1, h2c := func(p *http.Protocols) { p.SetHTTP1(true) }, func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }
	w.register("one", "", w.ca.serve(t, federation.HTTP1, events), federation.HTTP1)
	w.register("two", "", w.ca.serve(t, federation.H2C, events), federation.H2C)
	h2 := func(p *http.Protocols) { p.SetHTTP2(true) }
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	type stream struct {
		name  string
		asked chan struct{}
		body  io.Reader
	}
	var all []stream
	for name, c := range map[string]struct {
		protocols func(*http.Protocols)
		url       string
	}{
		"http/1.1": {h1, "http://" + w.plain}, "h2c": {h2c, "http://" + w.plain},
		"https": {h1, "https://" + w.secure}, "h2": {h2, "https://" + w.secure},
	} {
		for _, service := range []string{"one", "two"} {
			client := w.client(c.protocols)
			path := "/" + service + "/" + name
			s := stream{name: name + " to " + service, asked: make(chan struct{})}
			next.Store(path, s.asked)
			s.body = get(ctx, t, client, c.url+path)
			all = append(all, s)
		}
	}
	time.Sleep(lastingTotal * 5 / 4) // the streams outlast requests
	event := make([]byte, len("data: x\n\n"))
	for _, s := range all {
		for n := range 3 {
			// The origin waits until this one is here.
			if _, err := io.ReadFull(s.body, event); err != nil {
				t.Fatalf("%s: event %d: %v", s.name, n, err)
			}
			select {
			case s.asked <- struct{}{}:
			case <-ctx.Done():
				t.Fatalf("%s: the origin's answer was given up", s.name)
			}
		}
		if n, err := s.body.Read(event); n != 0 || err != io.EOF {
			t.Errorf("%s: after the last event: %d bytes, %v", s.name, n, err)
		}
	}
}

// get returns the body of an answer, which may go on.
func get(ctx context.Context, t testing.TB, client *http.Client, url string) io.Reader {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = response.Body.Close() })
	return response.Body
}

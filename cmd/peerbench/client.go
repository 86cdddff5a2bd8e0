package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"
)

const requestTimeout = 15 * time.Second

// target says where and how clients connect to a server.
type target struct {
	protocol
	certificate
	Address string
}

// client sends one request at a time over one connection. Unlike http.Client, it never
// repeats a request, which would hide failures.
type client struct {
	target
	dialer net.Dialer
	header http.Header // sent with every request
	conn   connection
	direct bool // use a directConn
	dials  int
}

// newClient returns a client for cleartext HTTP/1.1 that is suitable for measuring latency.
func newClient(address string) *client {
	return &client{target: target{Address: address}, direct: true}
}

type connection interface {
	http.RoundTripper
	io.Closer
}

// directConn writes and reads in the caller's goroutine. http.ClientConn hands each request
// to two other goroutines, and on a busy machine their scheduling would count as latency.
type directConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c directConn) RoundTrip(r *http.Request) (*http.Response, error) {
	deadline, _ := r.Context().Deadline()
	var text bytes.Buffer // for a single write
	if err := errors.Join(c.SetDeadline(deadline), r.Write(&text)); err != nil {
		return nil, err
	}
	if _, err := text.WriteTo(c); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.reader, r)
}

func (c *client) dial(ctx context.Context) (connection, error) {
	if c.direct {
		conn, err := c.dialer.DialContext(ctx, "tcp4", c.Address)
		return directConn{conn, bufio.NewReader(conn)}, err
	}
	transport := &http.Transport{
		Protocols: c.only(), DialContext: c.dialer.DialContext, DisableCompression: true,
		// The load generators negotiate X25519 too.
		TLSClientConfig: &tls.Config{RootCAs: c.roots, ServerName: loadHost, CurvePreferences: []tls.CurveID{tls.X25519}},
	}
	return transport.NewClientConn(ctx, c.Scheme(), c.Address)
}

// response is an HTTP response with its body read.
type response struct {
	status int
	header http.Header
	body   []byte
}

// do sends a request with a release tag, unless tag is empty. It connects if necessary, and
// closes the connection after an error.
func (c *client) do(ctx context.Context, method, path, tag string) (_ response, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if c.conn == nil {
		conn, err := c.dial(ctx)
		if err != nil {
			return response{}, err
		}
		c.conn = conn
		c.dials++
	}
	var content io.Reader
	if method == http.MethodPost {
		content = strings.NewReader(`{"name":"x"}`)
	}
	request, err := http.NewRequestWithContext(ctx, method, c.Scheme()+"://"+loadHost+path, content)
	if err != nil {
		return response{}, err
	}
	maps.Copy(request.Header, c.header)
	request.Header.Set("User-Agent", "") // omits it
	if tag != "" {
		request.Header.Set(tagHeader, tag)
	}
	r, err := c.conn.RoundTrip(request)
	if err != nil {
		c.close()
		return response{}, err
	}
	body, err := io.ReadAll(r.Body)
	if err = errors.Join(err, r.Body.Close(), c.check(r)); err != nil || r.Close {
		c.close()
	}
	return response{r.StatusCode, r.Header, body}, err
}

// connected reports whether the server has kept the connection open. A direct client cannot know.
func (c *client) connected() bool {
	conn, ok := c.conn.(*http.ClientConn)
	return ok && conn.Err() == nil
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// expectBody returns an error unless a GET request gets the origins' usual response.
func (c *client) expectBody(ctx context.Context, path, tag string) error {
	r, err := c.do(ctx, http.MethodGet, path, tag)
	if err == nil && (r.status != http.StatusOK || len(r.body) != bodySize) {
		err = fmt.Errorf("GET %s: status %d with %d bytes, want 200 with %d", path, r.status, len(r.body), bodySize)
	}
	return err
}

func (c *client) echo(ctx context.Context, path, tag string) (e echo, err error) {
	r, err := c.do(ctx, http.MethodGet, path+echoQuery, tag)
	if err == nil && (r.status != http.StatusOK || json.Unmarshal(r.body, &e) != nil) {
		err = fmt.Errorf("GET %s with tag %q: status %d without an origin's echo: %.200s", path, tag, r.status, r.body)
	}
	return e, err
}

// verify returns an error if a proxy skips a part of the job, which would make it look cheap.
func verify(ctx context.Context, proxy target, path string) error {
	c := client{target: proxy, header: http.Header{ // the proxy must replace these
		"X-Forwarded-For": {"203.0.113.9"}, "X-Forwarded-Proto": {"gopher"}, "X-Forwarded-Host": {"forged.test"}, "X-Real-Ip": {"203.0.113.9"},
	}}
	defer c.close()
	ids := make(map[string]bool)
	for _, tag := range []string{"", canaryRelease, "another"} {
		e, err := c.echo(ctx, path, tag)
		if err != nil {
			return err
		}
		if err := e.check(proxy.Scheme(), tag); err != nil {
			return err
		}
		id := e.Headers["x-request-id"][0]
		if ids[id] {
			return fmt.Errorf("two requests got the same X-Request-ID %q", id)
		}
		ids[id] = true
	}
	if c.dials > 1 {
		return errors.New("the proxy does not keep the client's connection alive")
	}
	return c.expectBody(ctx, path, canaryRelease)
}

// check returns an error if a request reached the wrong origin or had the wrong headers.
func (e echo) check(scheme, tag string) error {
	if (e.Release == canaryRelease) != (tag == canaryRelease) {
		return fmt.Errorf("a request with tag %q reached release %q", tag, e.Release)
	}
	for name, want := range map[string]string{
		"host":              loadHost,
		"x-forwarded-for":   "127.0.0.1",
		"x-forwarded-proto": scheme,
		"x-forwarded-host":  loadHost,
		"x-real-ip":         "127.0.0.1",
		tagHeader:           tag,
	} {
		if got := e.Headers[name]; want != "" && (len(got) != 1 || got[0] != want) {
			return fmt.Errorf("header %s reached the origin as %q, want exactly %q", name, got, want)
		}
	}
	if got := e.Headers["x-request-id"]; len(got) != 1 || len(got[0]) < 16 {
		return fmt.Errorf("header x-request-id reached the origin as %q, want one value of at least 16 characters", got)
	}
	return nil
}

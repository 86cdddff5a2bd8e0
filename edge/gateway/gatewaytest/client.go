package gatewaytest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Client is a raw connection to the rig.
type Client struct {
	net.Conn
	T      testing.TB
	Reader *bufio.Reader
}

// Dial opens a connection.
func (r *Rig) Dial() *Client {
	r.T.Helper()
	nc, err := r.Network.Dial(context.Background(), "tcp", r.Address)
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(20 * time.Second))
	return &Client{Conn: nc, T: r.T, Reader: bufio.NewReader(nc)}
}

// Send writes raw text.
func (c *Client) Send(text string) {
	c.T.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		c.T.Fatalf("send: %v", err)
	}
}

// Response is a response read whole.
type Response struct {
	*http.Response
	Text string
}

// Receive reads one response.
func (c *Client) Receive(method string) Response {
	c.T.Helper()
	response, err := http.ReadResponse(c.Reader, &http.Request{Method: method})
	if err != nil {
		c.T.Fatalf("response: %v", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		c.T.Fatalf("response body: %v", err)
	}
	return Response{response, string(body)}
}

// Ask sends one request and returns the response. fields are header lines.
func (r *Rig) Ask(method, path string, fields ...string) Response {
	r.T.Helper()
	c := r.Dial()
	defer c.Close()
	return c.Ask(method, path, fields...)
}

// Ask sends one request and returns the response. fields are header lines.
func (c *Client) Ask(method, path string, fields ...string) Response {
	c.T.Helper()
	lines := ""
	for _, field := range fields {
		lines += field + "\r\n"
	}
	c.Send(method + " " + path + " HTTP/1.1\r\nHost: users.test\r\n" + lines + "\r\n")
	return c.Receive(method)
}

// Expect fails unless the answer has this status and contains text.
func (a Response) Expect(t testing.TB, status int, text string) {
	t.Helper()
	if a.StatusCode != status || !strings.Contains(a.Text, text) {
		t.Fatalf("got %d %q, want %d with %q", a.StatusCode, a.Text, status, text)
	}
}

// Eventually waits for something another goroutine does.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("never: %s", what)
		}
	}
}

// Header lines that many tests send.
const (
	Tagged  = "x-release-tag: v2-beta"
	Explain = "x-gray-explain: 1"
)

// Request is what a test sends.
type Request struct {
	Method, Tag, Body string
	Stream            bool // the body, of unknown length, never comes
}

// Send sends a request on a new connection.
func (r *Rig) Send(q Request) Response {
	r.T.Helper()
	c := r.Dial()
	defer c.Close()
	head := q.Method + " /users/1 HTTP/1.1\r\nHost: users.test\r\nx-gray-explain: 1\r\n"
	if q.Tag != "" {
		head += "x-release-tag: " + q.Tag + "\r\n"
	}
	switch {
	case q.Stream:
		head, q.Body = head+"Transfer-Encoding: chunked\r\n", ""
	case q.Body != "":
		head += fmt.Sprintf("Content-Length: %d\r\n", len(q.Body))
	}
	c.Send(head + "\r\n" + q.Body)
	return c.Receive(q.Method)
}

// Problem checks a problem document and returns its reason.
func (a Response) Problem(t testing.TB) (reason string) {
	t.Helper()
	var doc struct {
		Type, Title, Detail, Reason string
		Status                      int
	}
	if err := json.Unmarshal([]byte(a.Text), &doc); err != nil {
		t.Fatalf("%q is no document: %v", a.Text, err)
	}
	if got := a.Header.Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("content type %q", got)
	}
	if doc.Status != a.StatusCode || doc.Type != "about:blank" || doc.Title == "" || doc.Detail == "" {
		t.Errorf("document %+v with status %d", doc, a.StatusCode)
	}
	return doc.Reason
}

// Field returns the values of a field in a request head, joined by "|".
func Field(head, name string) string {
	var values []string
	for line := range strings.SplitSeq(head, "\r\n") {
		if got, value, ok := strings.Cut(line, ": "); ok && strings.EqualFold(got, name) {
			values = append(values, value)
		}
	}
	return strings.Join(values, "|")
}

package chaos

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
)

const (
	postBody  = `{"name":"drill"}`
	maxReason = 200 // bytes kept of the reason for a failure
)

// client sends requests to the edges of a target.
type client struct {
	target   *Target
	timeout  time.Duration
	pools    []*connPool    // by edge
	tlsPools []*connPool    // by edge; nil for an edge without a TLS listener
	requests map[job][]byte // encoded in advance
	dns      *resolvers     // nil if the target has no DNS
}

var _ sender = (*client)(nil)

func newClient(l *Load, t *Target) (c *client, err error) {
	c = &client{target: t, timeout: l.Timeout, requests: make(map[job][]byte)}
	open := func(edge int, tls bool, address string) *connPool {
		if address == "" {
			return nil
		}
		u, invalid := url.Parse(address)
		if err = cmp.Or(err, invalid); err != nil {
			return nil
		}
		pool := newConnPool(u, t.Roots, l.Reconnect)
		for class := range class(classCount) {
			for _, post := range []bool{false, true} {
				c.requests[job{edge, tls, class, post}] = t.Request.encode(pool.address, class, post)
			}
		}
		return pool
	}
	for n, e := range t.Edges {
		c.pools, c.tlsPools = append(c.pools, open(n, false, e.Data)), append(c.tlsPools, open(n, true, e.TLS))
	}
	if err == nil && t.hasDNS() {
		c.dns, err = newResolvers(t)
	}
	return c, err
}

// encode returns the bytes of a request to address.
func (r *Request) encode(address string, class class, post bool) []byte {
	head := fmt.Sprintf("%s HTTP/1.1\r\nHost: %s\r\n", r.Path, cmp.Or(r.Host, address))
	if class != untagged {
		head += "x-release-tag: " + r.release(class).Tag + "\r\n"
	}
	if post {
		return fmt.Appendf(nil, "POST %sContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", head, len(postBody), postBody)
	}
	return []byte("GET " + head + "\r\n")
}

func (c *client) send(ctx context.Context, j job, o *outcome) {
	if o.byDNS() {
		begun := time.Now()
		edge, err := c.dns.next(ctx)
		o.resolved = time.Since(begun)
		if err != nil {
			o.fail("dns: " + err.Error())
			return
		}
		o.entry = edge
	}
	pool := c.pools[o.entry]
	if j.tls {
		pool = c.tlsPools[o.entry]
	}
	request := c.requests[job{o.entry, j.tls, j.class, j.post}]
	if o.user > 0 { // the header follows the request line
		request = bytes.Replace(request, []byte("\r\n"), []byte("\r\n"+fault.UserHeader+": "+userKey(o.user)+"\r\n"), 1)
	}
	answer, err := pool.roundTrip(ctx, request, !j.post, c.timeout)
	if err != nil {
		o.fail(describeError(err))
		return
	}
	if answer.status != http.StatusOK {
		o.fail(describeStatus(&answer))
		return
	}
	version, zone := c.target.Request.responder(&answer)
	if version == "" {
		o.fail("response without a version")
		return
	}
	o.zone = c.target.zone(zone)
	o.answeredBy(version, &c.target.Request)
}

// responder returns the version and zone of the instance that answered.
func (r *Request) responder(answer *response) (version, zone string) {
	var body struct{ Version, Zone string }
	if r.VersionHeader == "" || r.ZoneHeader == "" {
		_ = json.Unmarshal(answer.body, &body) // invalid JSON leaves both empty
	}
	if r.VersionHeader != "" {
		body.Version = answer.header.Get(r.VersionHeader)
	}
	if r.ZoneHeader != "" {
		body.Zone = answer.header.Get(r.ZoneHeader)
	}
	return body.Version, body.Zone
}

func (c *client) close() {
	for _, pool := range slices.Concat(c.pools, c.tlsPools) {
		if pool != nil {
			pool.close()
		}
	}
}

// describeStatus summarizes an error response, without details that vary between
// requests.
func describeStatus(answer *response) string {
	var problem struct{ Detail, Reason string }
	text := fmt.Sprintf("answered %d", answer.status)
	if json.Unmarshal(answer.body, &problem) == nil && problem.Detail != "" {
		text += " " + problem.Detail
		if problem.Reason != "" {
			text += " (" + problem.Reason + ")"
		}
	}
	return text[:min(len(text), maxReason)]
}

// describeError summarizes a network error, without details that vary between requests.
func describeError(err error) string {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "TLS handshake: the certificate has expired" // without the current time
	}
	dialed := ""
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		dialed = "connect: "
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return dialed + "connection refused"
	case errors.Is(err, syscall.ECONNRESET):
		return dialed + "connection reset"
	case errors.Is(err, syscall.EPIPE):
		return dialed + "connection closed"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return dialed + "no route"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return dialed + "timeout"
	case errors.Is(err, context.Canceled):
		return dialed + "interrupted by the end of the drill"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return dialed + "connection closed before the answer"
	}
	text := err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok {
		text = op.Op + ": " + op.Err.Error()
	}
	return text[:min(len(text), maxReason)]
}

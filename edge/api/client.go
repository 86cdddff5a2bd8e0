package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// maxResponse limits a response, in bytes: several times the largest supported list of instances.
const maxResponse = 256 << 20

// ClientOptions configure a [Client].
type ClientOptions struct {
	// URL is the address of the edge's admin listener, such as "http://127.0.0.1:9081".
	URL string
	// Token is the bearer token, if any. Off loopback it requires https.
	Token string
	// TokenFile replaces Token. It is read for each call, so the token can be rotated.
	TokenFile string
	// CAFile has the CAs of edges as PEM, and is read for each connection. Defaults to the
	// system's CAs.
	CAFile string
	// Timeout limits a whole call, or the wait for the start of an event stream. Defaults to 10 s.
	Timeout time.Duration
	// WriteTimeout limits calls that change an instance, which wait for etcd. Defaults to Timeout.
	WriteTimeout time.Duration
}

func (o *ClientOptions) validate() (*url.URL, error) {
	u, err := url.Parse(o.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" ||
		u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("edge URL: found %s, allowed http://host:port or https://host:port", federation.Quote(o.URL))
	}
	if (o.Token != "" || o.TokenFile != "") && u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
		return nil, fmt.Errorf("edge URL %s: tokens are sent over https only, except to loopback addresses", o.URL)
	}
	if o.Timeout < 0 || o.WriteTimeout < 0 {
		return nil, fmt.Errorf("timeouts are %s and %s, allowed from 0", o.Timeout, o.WriteTimeout)
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host}, nil
}

// ReadToken returns the token that a file holds.
func ReadToken(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(text))
	if token == "" || strings.ContainsAny(token, " \t\r\n") {
		return "", fmt.Errorf("%s: found %d bytes, allowed one token on one line", file, len(text))
	}
	return token, nil
}

// Client calls the API of one edge. It is safe for concurrent use, and neither follows redirects
// nor retries.
//
// If the edge responds with an error, the returned error wraps a [*Problem]. If the edge cannot be
// reached or times out, it is an [*UnreachableError]. If ctx ends, it wraps ctx's error.
type Client struct {
	opts ClientOptions // with defaults
	http *http.Client
}

// NewClient checks the options; it does not connect.
func NewClient(o ClientOptions) (*Client, error) {
	base, err := o.validate()
	if err != nil {
		return nil, err
	}
	if o.TokenFile != "" {
		if o.Token, err = ReadToken(o.TokenFile); err != nil {
			return nil, fmt.Errorf("read the token: %w", err)
		}
	}
	var trust *tls.Config
	if o.CAFile != "" {
		if trust, err = verifyingConfig(o.CAFile, base.Hostname()); err != nil {
			return nil, fmt.Errorf("read the CA: %w", err)
		}
	}
	o.URL, o.Timeout = base.String(), cmp.Or(o.Timeout, 10*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, o.Timeout)
	return &Client{
		opts: o,
		http: &http.Client{
			Transport: &http.Transport{
				Proxy:                 http.ProxyFromEnvironment,
				DialContext:           (&net.Dialer{Timeout: min(o.Timeout, 5*time.Second)}).DialContext,
				TLSClientConfig:       trust,
				TLSHandshakeTimeout:   min(o.Timeout, 5*time.Second),
				ResponseHeaderTimeout: max(o.Timeout, o.WriteTimeout),
				MaxIdleConnsPerHost:   4,
				IdleConnTimeout:       30 * time.Second,
			},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}, nil
}

// URL returns the URL of the edge.
func (c *Client) URL() string { return c.opts.URL }

// Close closes idle connections. The client can still be used.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// WriteOptions are the preconditions of a write.
type WriteOptions struct {
	// IfMatch, unless 0, is the revision that the instance must have. A mismatch gets status 412.
	IfMatch int64
}

// Federation returns the edge's view of the federation.
func (c *Client) Federation(ctx context.Context) (*Federation, error) {
	return get[Federation](ctx, c, "/v1/federation")
}

// Services lists the services.
func (c *Client) Services(ctx context.Context) (*Services, error) {
	return get[Services](ctx, c, "/v1/services")
}

// Instances lists the instances of a service. The list of an unknown service is empty.
func (c *Client) Instances(ctx context.Context, service string) (*Instances, error) {
	return get[Instances](ctx, c, "/v1/services/"+url.PathEscape(service)+"/instances")
}

// Instance returns one instance. Status 404: it is not registered.
func (c *Client) Instance(ctx context.Context, key federation.Key) (*Instance, error) {
	return get[Instance](ctx, c, instancePath(key))
}

// Register creates or replaces an instance and returns it as stored. The error is [ProblemOwned]
// if another edge owns a live instance with this id.
func (c *Client) Register(ctx context.Context, key federation.Key, r Registration, o WriteOptions) (*Instance, error) {
	return call[Instance](ctx, c, http.MethodPut, instancePath(key), r, o)
}

// Deregister removes an instance. Status 404: it is not there. When etcd does not answer,
// the edge queues the removal: the instance stays registered until then.
func (c *Client) Deregister(ctx context.Context, key federation.Key, o WriteOptions) (queued bool, err error) {
	answer, err := call[Deregistration](ctx, c, http.MethodDelete, instancePath(key), nil, o)
	return answer != nil && answer.Queued, err
}

// Heartbeat renews an instance's TTL, at any edge. It returns the edge's view of the instance, or
// nil if the edge does not see it yet. After status 404 the instance must register again.
func (c *Client) Heartbeat(ctx context.Context, key federation.Key) (*Instance, error) {
	return call[Instance](ctx, c, http.MethodPost, instancePath(key)+"/heartbeat", nil, WriteOptions{})
}

// Update drains an instance, changes its weight or reports its failure, and returns what
// was stored.
func (c *Client) Update(ctx context.Context, key federation.Key, u federation.InstanceUpdate, o WriteOptions) (*Instance, error) {
	return call[Instance](ctx, c, http.MethodPatch, instancePath(key), u, o)
}

// Routes lists the active routes.
func (c *Client) Routes(ctx context.Context) (*Routes, error) {
	return get[Routes](ctx, c, "/v1/routes")
}

// Config returns the settings below a key ("listen.timeouts") or those of a document
// ("Route/api-v1-users"); all for "".
func (c *Client) Config(ctx context.Context, key string) (*Config, error) {
	return get[Config](ctx, c, "/v1/config?key="+url.QueryEscape(key))
}

// Explain returns how the edge would route a request.
func (c *Client) Explain(ctx context.Context, r ExplainRequest) (*Explanation, error) {
	return call[Explanation](ctx, c, http.MethodPost, "/v1/explain", r, WriteOptions{})
}

// Ready returns nil if the edge is ready, else an error with the reason.
func (c *Client) Ready(ctx context.Context) error {
	_, err := c.do(ctx, http.MethodGet, "/readyz", nil, WriteOptions{})
	return err
}

func instancePath(key federation.Key) string {
	return "/v1/services/" + url.PathEscape(key.Service) + "/instances/" + url.PathEscape(key.ID)
}

func get[T any](ctx context.Context, c *Client, path string) (*T, error) {
	return call[T](ctx, c, http.MethodGet, path, nil, WriteOptions{})
}

func call[T any](ctx context.Context, c *Client, method, path string, body any, o WriteOptions) (*T, error) {
	data, err := c.do(ctx, method, path, body, o)
	if err != nil {
		return nil, err
	}
	if len(data) == 0 && method != http.MethodGet && body == nil {
		return nil, nil // only heartbeats and deletions may be answered without content
	}
	answer := new(T)
	if err := json.Unmarshal(data, answer); err != nil {
		return nil, fmt.Errorf("%s %s%s: invalid response: %w", method, c.opts.URL, path, err)
	}
	return answer, nil
}

// do sends a request and returns the body of a successful response.
func (c *Client) do(ctx context.Context, method, path string, body any, o WriteOptions) ([]byte, error) {
	var content io.Reader
	contentType := ContentTypeJSON
	if body != nil {
		var data []byte
		var err error
		if p, ok := body.(Proposal); ok && p.Files != nil {
			data, contentType, err = p.form()
		} else {
			data, err = json.Marshal(body)
		}
		if err != nil {
			return nil, fmt.Errorf("%s %s%s: encode the body: %w", method, c.opts.URL, path, err)
		}
		content = bytes.NewReader(data)
	}
	limited, cancel := context.WithTimeout(ctx, c.timeoutOf(method))
	defer cancel()
	request, err := c.request(limited, method, path, content)
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", contentType)
	}
	if o.IfMatch != 0 {
		request.Header.Set("If-Match", `"`+strconv.FormatInt(o.IfMatch, 10)+`"`)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, c.failed(ctx, request, err)
	}
	defer func() { _ = response.Body.Close() }() // its error does not matter
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, c.failed(ctx, request, err)
	case len(data) > maxResponse:
		return nil, fmt.Errorf("%s %s: the response is longer than %d MiB", method, request.URL, maxResponse>>20)
	case response.StatusCode >= 300:
		return nil, fmt.Errorf("%s %s: %w", method, request.URL, readProblem(response, data))
	}
	return data, nil
}

func (c *Client) request(ctx context.Context, method, path string, body io.Reader) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.opts.URL+path, body)
	if err != nil {
		return nil, fmt.Errorf("%s %s%s: %w", method, c.opts.URL, path, err)
	}
	request.Header.Set("Accept", ContentTypeJSON)
	token := c.opts.Token
	if c.opts.TokenFile != "" {
		if next, err := ReadToken(c.opts.TokenFile); err == nil { // else it is being replaced
			token = next
		}
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return request, nil
}

// failed returns ctx's error if ctx has ended, else an [*UnreachableError].
func (c *Client) failed(ctx context.Context, request *http.Request, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s %s: %w", request.Method, request.URL, ctx.Err())
	}
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // its text would name the URL again
	}
	return &UnreachableError{URL: c.opts.URL, Timeout: c.timeoutOf(request.Method), Err: err}
}

func (c *Client) timeoutOf(method string) time.Duration {
	switch method {
	case http.MethodPut, http.MethodPatch, http.MethodDelete:
		return c.opts.WriteTimeout
	}
	return c.opts.Timeout
}

// readProblem returns the problem document of a response, or creates one if it has none.
func readProblem(response *http.Response, data []byte) *Problem {
	kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	p := new(Problem)
	if kind == ContentTypeProblem && json.Unmarshal(data, p) == nil && p.Status == response.StatusCode {
		return p
	}
	text := strings.TrimSpace(string(data[:min(len(data), 200)]))
	return &Problem{
		Type:   ProblemBlank,
		Title:  http.StatusText(response.StatusCode),
		Status: response.StatusCode,
		Detail: "the response is not from grayfed's API; is this the URL of an admin listener? Its body begins with " + federation.Quote(text),
	}
}

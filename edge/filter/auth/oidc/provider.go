package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	discoveryPath     = "/.well-known/openid-configuration"
	discoveryInterval = time.Hour
	// A discovery that has failed is repeated after a delay that doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = time.Second, 15 * time.Second

	callTimeout = 10 * time.Second
	maxResponse = 256 << 10
)

var (
	errRefused      = errors.New("the provider has refused")
	errUndiscovered = errors.New("the provider's endpoints are not known yet")
)

// provider is the connection to an OpenID provider. It keeps the last good discovery document.
type provider struct {
	issuer, authenticator string
	client                *http.Client
	log                   *slog.Logger
	metrics               *metrics

	current atomic.Pointer[endpoints]
	tried   chan struct{} // closed after the first discovery, good or not
}

// endpoints is the part of a discovery document that the edge uses.
type endpoints struct {
	Issuer        string   `json:"issuer"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	Revocation    string   `json:"revocation_endpoint"`
	EndSession    string   `json:"end_session_endpoint"`
	AuthMethods   []string `json:"token_endpoint_auth_methods_supported"`
	SendsIssuer   bool     `json:"authorization_response_iss_parameter_supported"`
}

var _ filter.Task = (*provider)(nil)

func newProvider(env auth.Env, o Options) (*provider, error) {
	client, err := env.HTTPClient(o.CA)
	return &provider{
		issuer: o.Issuer, authenticator: env.Name, client: client, log: env.Log.With("authenticator", env.Name), tried: make(chan struct{}),
		metrics: filter.Singleton(env.Host, func() *metrics { return newMetrics(env.Registerer) }),
	}, err
}

// Run implements [filter.Task].
func (p *provider) Run(ctx context.Context) {
	defer p.client.CloseIdleConnections()
	err := p.discover(ctx)
	close(p.tried)
	retry := wait.Backoff{First: firstRetry, Max: lastRetry}
	for ctx.Err() == nil {
		p.record("discovery", err)
		delay := wait.Jitter(discoveryInterval)
		if err != nil {
			delay = retry.Next()
		} else {
			retry.Reset()
		}
		if wait.Sleep(ctx, delay) {
			err = p.discover(ctx)
		}
	}
}

func (p *provider) discover(ctx context.Context) error {
	request, err := http.NewRequest(http.MethodGet, strings.TrimSuffix(p.issuer, "/")+discoveryPath, nil)
	if err != nil {
		return err
	}
	e := new(endpoints)
	if err := p.call(ctx, request, e); err != nil {
		return err
	}
	if e.Issuer != p.issuer {
		return fmt.Errorf("the provider calls itself %s, but issuer is %q", federation.Quote(e.Issuer), p.issuer)
	}
	if e.Authorization == "" || e.Token == "" {
		return errors.New("the discovery document lacks authorization_endpoint or token_endpoint")
	}
	for _, endpoint := range []string{e.Authorization, e.Token, e.Revocation, e.EndSession} {
		if endpoint != "" && (!filter.MayFollow(p.issuer, endpoint) || strings.ContainsFunc(endpoint, isNotVisible)) {
			return fmt.Errorf("the endpoint %s is not an https URL", federation.Quote(endpoint))
		}
	}
	p.current.Store(e)
	return nil
}

// endpoints returns the last good discovery document. It waits for the first attempt to get one.
func (p *provider) endpoints(ctx context.Context) (*endpoints, error) {
	wait.For(ctx, p.tried)
	if e := p.current.Load(); e != nil {
		return e, nil
	}
	return nil, errUndiscovered
}

// record counts a call. It warns unless the call has succeeded, or has failed because of one user.
func (p *provider) record(purpose string, err error) {
	outcome := "ok"
	if errors.Is(err, errRefused) && (purpose == "login" || purpose == "refresh") {
		outcome = "rejected"
	} else if err != nil {
		outcome = "failed"
		p.log.Warn("a call to the OpenID provider has failed", "purpose", purpose, "issuer", p.issuer, "error", err)
	}
	p.metrics.calls.WithLabelValues(p.authenticator, purpose, outcome).Inc()
}

// call sends a request once, and decodes the answer into result unless that is nil. The error is
// errRefused if asking again would not help this user.
func (p *provider) call(ctx context.Context, request *http.Request, result any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request.Header.Set("Accept", "application/json")
	switch status, body, err := filter.Fetch(p.client, request.WithContext(ctx), maxResponse); {
	case err != nil:
		return err
	case status != http.StatusOK:
		return statusError(status, body)
	case result != nil && json.Unmarshal(body, result) != nil: // its error may quote a token
		return fmt.Errorf("%s did not answer with the expected JSON", request.URL)
	}
	return nil
}

// statusError interprets an error response (RFC 6749, section 5.2). Providers disagree on the code
// for a bad token, so this lists the codes that say nothing about the token.
func statusError(status int, body []byte) error {
	var answer struct {
		Code        string `json:"error"`
		Description string `json:"error_description"`
	}
	_ = json.Unmarshal(body, &answer) // any other body leaves both empty
	text := fmt.Sprintf("status %d, error %.40q, description %.200q", status, answer.Code, answer.Description)
	neutral := []string{"", "invalid_client", "unauthorized_client", "server_error", "temporarily_unavailable"}
	if status < http.StatusBadRequest || status > http.StatusForbidden || slices.Contains(neutral, answer.Code) {
		return errors.New(text)
	}
	return fmt.Errorf("%w: %s", errRefused, text)
}

// withQuery adds parameters to an endpoint, which may have some already.
func withQuery(endpoint string, query url.Values) string {
	if strings.Contains(endpoint, "?") {
		return endpoint + "&" + query.Encode()
	}
	return endpoint + "?" + query.Encode()
}

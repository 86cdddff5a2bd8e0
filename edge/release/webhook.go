package release

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// call is one webhook at one moment of a release.
type call struct {
	rollout.Webhook
	event   rollout.WebhookEvent
	percent float64 // of the step that ends or begins

	passed  bool
	tries   int
	retryAt time.Time
}

// maxRetryDelay is the longest time between two calls of a webhook that does not agree.
const maxRetryDelay = 30 * time.Second

// webhooks returns the calls that the next step needs, in their order.
func (l *leader) webhooks() (calls []*call) {
	add := func(event rollout.WebhookEvent, percent float64) {
		for _, hook := range l.spec.Webhooks {
			if percent > 0 && slices.Contains(hook.When, event) {
				calls = append(calls, &call{Webhook: hook, event: event, percent: percent})
			}
		}
	}
	add(rollout.AfterStep, l.state.Latest().Percent)
	add(rollout.BeforeStep, l.spec.PercentAfter(l.state.Latest().Percent))
	return calls
}

// webhookBody is the body of a webhook.
type webhookBody struct {
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"`
	Data      struct {
		Release  string                         `json:"release"`
		Services map[string]federation.Selector `json:"services"`
		Step     int                            `json:"step"`
		Percent  float64                        `json:"percent"`
		Analysis []rollout.Verdict              `json:"analysis"`
	} `json:"data"`
}

// call calls a webhook if that is due, and reports whether it has agreed.
func (l *leader) call(ctx context.Context, c *call) bool {
	if c.passed || time.Now().Before(c.retryAt) {
		return c.passed
	}
	body := webhookBody{Type: "release." + string(c.event), Timestamp: l.opts.Now().UTC()}
	d := &body.Data
	d.Release, d.Services, d.Step, d.Percent = l.spec.Name, l.spec.Services, l.spec.StepAt(c.percent), c.percent
	d.Analysis = notNil(l.facts(l.view.Load(), l.spec).Verdicts)
	data, _ := json.Marshal(body) // all numbers are finite
	// Every edge gives the same call the same id, so a receiver can tell a repetition.
	id := fmt.Sprintf("msg_%x", sha256.Sum256(fmt.Append(nil, l.spec.Name, "/", l.run.measured.UnixNano(), "/", c.Name, "/", c.event, "/", c.percent)))[:36]
	timestamp := strconv.FormatInt(body.Timestamp.Unix(), 10)
	status, _, err := l.post(ctx, c.URL, http.Header{
		"Content-Type": {"application/json"}, "Webhook-Id": {id}, "Webhook-Timestamp": {timestamp},
		"Webhook-Signature": {sign(l.secret(c.Secret), id+"."+timestamp+"."+string(data))},
	}, string(data), c.Timeout)

	result := rollout.CheckResult{Name: c.Name, Outcome: rollout.CheckHold, Detail: fmt.Sprintf("%s %s: status %d", c.event, formatPercent(c.percent), status)}
	if err != nil {
		result.Detail = fmt.Sprintf("%s %s: %s", c.event, formatPercent(c.percent), err)
	} else if c.passed = status/100 == 2; c.passed {
		result.Outcome = rollout.CheckPass
	}
	l.setResult(ctx, result)
	c.retryAt, c.tries = time.Now().Add(min(time.Second<<c.tries, maxRetryDelay)), min(c.tries+1, 8)
	return c.passed
}

// sign returns the signature of Standard Webhooks. A secret that begins with whsec_ is in base64.
func sign(secret, content string) string {
	key := []byte(secret)
	if encoded, ok := strings.CutPrefix(secret, "whsec_"); ok {
		if decoded, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			key = decoded
		}
	}
	mac := hmac.New(sha256.New, key)
	_, _ = io.WriteString(mac, content) // never fails
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// maxResponse is how much of an answer is read, in bytes.
const maxResponse = 1 << 20

// post sends a request to a URL from a document. It connects only to addresses that an upstream may have,
// and follows no redirect. Errors do not repeat the URL, which may contain a token.
func (m *Manager) post(ctx context.Context, target string, header http.Header, body string, timeout time.Duration) (status int, response []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target, strings.NewReader(body))
	if err != nil {
		return 0, nil, errors.New("the URL is invalid")
	}
	request.Header = header
	request.Header.Set("User-Agent", "grayfed")
	dialer := net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		if reason := m.opts.Catalog.DenyAddress(m.opts.Bootstrap.Zone, address); reason != "" {
			return errors.New("the address is denied: " + reason)
		}
		return nil
	}}
	transport := &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: m.opts.TLS(request.URL.Hostname()), DisableKeepAlives: true}
	answer, err := transport.RoundTrip(request)
	if err == nil {
		response, err = io.ReadAll(io.LimitReader(answer.Body, maxResponse))
		status, _ = answer.StatusCode, answer.Body.Close()
	}
	_, isNetwork := errors.AsType[*net.OpError](err)
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("no answer within %s", timeout)
	case err != nil && !isNetwork && !isCertificate && !strings.Contains(err.Error(), "x509"):
		err = errors.New("the connection broke, or the answer is not HTTP") // the error may quote what another kind of server has sent
	}
	return status, response, err
}

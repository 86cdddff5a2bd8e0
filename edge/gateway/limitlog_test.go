package gateway_test

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// TestTimeoutsNameTheirSetting: who sees a timeout is told which setting to change, in the
// response, the access log and the log.
func TestTimeoutsNameTheirSetting(t *testing.T) {
	const get, post = "GET / HTTP/1.1\r\nHost: users.test\r\n\r\n", "POST / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n"
	stops := func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nfirst")
		_, _ = io.Copy(io.Discard, nc)
		return false
	}
	for name, test := range map[string]struct {
		change  func(*gateway.Route)
		request string
		rest    string // sent a moment later
		script  func(*Origin, net.Conn, string) bool
		want    string
	}{
		"request":         {func(r *gateway.Route) { r.RequestTimeout = time.Second }, get, "", Hang, "timeouts.request of 1s"},
		"response header": {func(r *gateway.Route) { r.Timeouts.Head = time.Second }, get, "", Hang, "timeouts.response_header of 1s"},
		"per try":         {func(r *gateway.Route) { r.PerTry, r.Timeouts.Head = time.Second, 2*time.Second }, get, "", Hang, "timeouts.per_try of 1s"},
		"upload":          {func(r *gateway.Route) { r.RequestTimeout = time.Second }, post, "0\r\n\r\n", Hang, "timeouts.request of 1s"},
		"body":            {func(r *gateway.Route) { r.Timeouts.Idle = time.Second }, get, "", stops, "timeouts.idle of 1s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				r := NewRigOn(t, new(Network), func(o *Options) {
					Patient(t)(o)
					o.Log = slog.New(slog.NewTextHandler(&log, nil))
				})
				config := UsersConfig(federation.Strict)
				config.Routes[0].Retries = 0
				test.change(&config.Routes[0])
				r.Configure(config)
				r.Stage(Backend{"a", "az1", "v1", test.script})
				c := r.Dial()
				c.Send(test.request)
				if test.rest != "" {
					time.Sleep(100 * time.Millisecond)
					c.Send(test.rest)
				}
				response, err := http.ReadResponse(c.Reader, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				body, _ := io.ReadAll(response.Body)
				if response.StatusCode != http.StatusOK && !strings.Contains(string(body), "("+test.want+")") {
					t.Errorf("the client is told %d %s", response.StatusCode, body)
				}
				time.Sleep(time.Second)
				if text := r.Log.String(); !strings.Contains(text, "("+test.want+")") {
					t.Errorf("the access log has %s", text)
				}
				r.Gateway.LogLimits(time.Now())
				if text := log.String(); !strings.Contains(text, `limit="`+test.want+`" route=users service=users requests=1`) {
					t.Errorf("the log has %s", text)
				}
			})
		})
	}
}

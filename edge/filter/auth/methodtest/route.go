// Package methodtest runs a protected route between real codecs, for the tests of methods.
package methodtest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/federation"
)

// Any returns the settings of a route that accepts each of the methods. They are named m0, m1 and so on.
func Any(methods ...auth.MethodConfig) (o auth.Options) {
	for i, method := range methods {
		name := fmt.Sprint("m", i)
		o.Any, o.Authenticators = append(o.Any, name), append(o.Authenticators, &auth.Authenticator{Name: name, Method: method})
	}
	return o
}

// NewRig returns a gateway whose only route has these filters. Its access log has the query. Its upstream
// answers with the target, the header, the body and the trailer that it got; [gatewaytest.Field] reads that.
func NewRig(t testing.TB, filters ...filter.Config) *gatewaytest.Rig {
	t.Helper()
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("X-Upstream", "yes")
		fmt.Fprintf(w, "Target: %s\r\n", r.RequestURI)
		_ = r.Header.Write(w)
		_ = r.Trailer.Write(w)
		fmt.Fprintf(w, "Body: %s\r\n", body)
	}))
	t.Cleanup(upstream.Close)
	log := new(gatewaytest.LogBuffer)
	accessLog, err := observe.NewAccessLog(observe.AccessLogOptions{Output: log, Query: true})
	if err != nil {
		t.Fatal(err)
	}
	rig := gatewaytest.NewRig(t, func(o *gatewaytest.Options) { o.Gateway.AccessLog = accessLog })
	rig.Log = log
	rig.Run(accessLog.Run)
	config := gatewaytest.UsersConfig(federation.Strict)
	config.Routes[0].Filters = filters
	rig.Configure(config)
	rig.Register(gatewaytest.Instance("a", "az1", "v1", upstream.Listener.Addr().String()))
	return rig
}

// Expect fails unless text, such as the answer of the rig's upstream, has these fields. Each is
// "Name: value". Repeated values are joined by "|", and an empty one means that the field is absent.
func Expect(t testing.TB, text string, fields ...string) {
	t.Helper()
	for _, field := range fields {
		name, want, _ := strings.Cut(field, ": ")
		if got := gatewaytest.Field(text, name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

// Logged waits until the access log has a text.
func Logged(rig *gatewaytest.Rig, text string) {
	rig.T.Helper()
	gatewaytest.Eventually(rig.T, "logged "+text, func() bool { return strings.Contains(rig.Log.String(), text) })
}

// Build returns a method outside a route.
func Build(t testing.TB, config auth.MethodConfig) auth.Method {
	t.Helper()
	method, err := config.Build(Env())
	if err != nil {
		t.Fatal(err)
	}
	return method
}

// Env returns an environment whose host never runs.
func Env() auth.Env { return auth.Env{Host: filter.NewHost(filter.HostOptions{}), Name: "m0"} }

// Rejected fails unless building a method fails with this text, and returns the whole error.
func Rejected(t testing.TB, config auth.MethodConfig, text string) string {
	t.Helper()
	_, err := config.Build(Env())
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q", err, text)
	}
	return fmt.Sprint(err)
}

// Request returns a request from a client's address. Each field is "Name: value".
func Request(client string, fields ...string) *filter.Request {
	r := &filter.Request{Exchange: gatewaytest.NewExchange(), Client: client, Authority: "users.test", Path: "/"}
	r.Request = exchange.Request{Method: http.MethodGet, Scheme: "http", Authority: r.Authority, Path: r.Path}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, ": ")
		r.Request.Header.Add(name, value)
	}
	return r
}

// Secret returns a secret that is loaded.
func Secret(value string) filter.Secret {
	return filter.Secret{Name: "secret", Value: value, Loaded: true}
}

package auth_test

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

var encode = base64.RawURLEncoding.EncodeToString

func keyOf(name string) []byte { return []byte(strings.Repeat(name, 32)) }

// token returns a JWT of an authenticator from [authenticator]. claims are members of a JSON object.
func token(name, claims string) string {
	signed := encode([]byte(`{"alg":"HS256"}`)) + "." + encode(fmt.Appendf(nil, `{"exp":%d,%s}`, time.Now().Add(time.Hour).Unix(), claims))
	mac := hmac.New(sha256.New, keyOf(name))
	mac.Write([]byte(signed))
	return signed + "." + encode(mac.Sum(nil))
}

func bearer(name, claims string) string { return "Authorization: Bearer " + token(name, claims) }

// authenticator returns an item of a list of documents. settings and spec are further keys.
func authenticator(name, settings, spec string) string {
	return fmt.Sprintf("- {apiVersion: grayfed/v1, kind: Authenticator, metadata: {name: %s}, spec: {jwt: {any_issuer: true, any_audience: true, jwks_file: %[1]s, %s}, %s}}\n", name, settings, spec)
}

type rig struct {
	*Rig
	metrics *prometheus.Registry
	log     LogBuffer // of the process
	// change may edit each route after it has been read.
	change func(*gateway.Route)
}

// newRig serves documents. The services users and other answer with the header and trailer that they get.
func newRig(t *testing.T, documents string) *rig {
	t.Helper()
	r := &rig{metrics: prometheus.NewRegistry()}
	r.Rig = NewRig(t, func(o *Options) {
		o.Gateway.Host = filter.NewHost(filter.HostOptions{Registerer: r.metrics, Log: slog.New(slog.NewTextHandler(&r.log, nil))})
	})
	r.configure(documents)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		_, _ = io.Copy(io.Discard, request.Body)
		_, _ = request.Header.Write(w), request.Trailer.Write(w)
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	users, other := Instance("u", "az1", "v1", listener.Addr().String()), Instance("o", "az1", "v1", listener.Addr().String())
	other.Service = "other"
	r.Register(users, other)
	return r
}

func (r *rig) configure(documents string) {
	r.T.Helper()
	for _, service := range []string{"users", "other"} {
		documents += "- {apiVersion: grayfed/v1, kind: Service, metadata: {name: " + service + "}}\n"
	}
	docs, err := config.ParseDocuments([]config.File{{Name: "test.yaml", Data: []byte(documents)}})
	if err == nil {
		docs, err = docs.WithSecrets(func(_, name string) (string, error) {
			return `{"keys":[{"kty":"oct","k":"` + encode(keyOf(name)) + `"}]}`, nil
		}, nil)
	}
	if err != nil {
		r.T.Fatal(err)
	}
	c := gateway.Config{Services: docs.Services}
	for _, route := range docs.Routes {
		c.Routes = append(c.Routes, gateway.Route{Route: route.Route, Forwarding: route.Forwarding(), Filters: docs.Filters(route), Access: route.Access()})
	}
	for i := 0; r.change != nil && i < len(c.Routes); i++ {
		r.change(&c.Routes[i])
	}
	r.Configure(c)
}

// upstreamHeader returns what the service has received, with names in lower case and dashes.
func upstreamHeader(t *testing.T, a Response) map[string][]string {
	t.Helper()
	a.Expect(t, 200, "")
	header := make(map[string][]string)
	for lines := bufio.NewScanner(strings.NewReader(a.Text)); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), ": ")
		name = strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(name))
		header[name] = append(header[name], value)
	}
	return header
}

func (r *rig) awaitLog(text string) {
	r.T.Helper()
	Eventually(r.T, "the access log has "+text, func() bool { return strings.Contains(r.Log.String(), text) })
}

package external

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// maxCheckResponse leaves room for a denial's body, headers and metadata.
const maxCheckResponse = 256 << 10

// originalHeaders are those from which one service or another learns what the client has asked for.
// A client that could set one would have another request judged than it makes.
var originalHeaders = []string{
	"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Method", "X-Forwarded-Port", "X-Forwarded-Prefix", "X-Forwarded-Proto",
	"X-Forwarded-Uri", "X-Forwarded-Client-Cert", "X-Original-Method", "X-Original-URI", "X-Original-URL", "X-Real-IP", "Forwarded",
}

func (m *method) sends(name string) bool {
	return slices.ContainsFunc(m.RequestHeaders, func(chosen string) bool { return chosen == "*" || exchange.EqualFold(chosen, name) })
}

// sentHeaders yields the headers that the service gets. The strings are views into the request.
func (m *method) sentHeaders(r *filter.Request, body *heldBody) iter.Seq2[string, string] {
	// The host is the one that was routed, and the client is one address: some load balancers pass on what clients claim.
	own := [][2]string{
		{"X-Request-ID", r.ID}, {"X-Forwarded-For", r.Client}, {"X-Real-IP", r.Client}, {"X-Forwarded-Proto", scheme(r)}, {"X-Forwarded-Host", r.Authority},
	}
	if m.Protocol == forwardAuth {
		own = append(own, [][2]string{
			{"X-Forwarded-Method", r.Request.Method}, {"X-Forwarded-Uri", target(r)}, // Traefik
			{"X-Original-Method", r.Request.Method}, {"X-Original-URI", target(r)}, {"X-Original-URL", scheme(r) + "://" + r.Authority + target(r)}, // nginx
		}...)
	}
	if body != nil {
		own = append(own, [2]string{"X-Envoy-Auth-Partial-Body", strconv.FormatBool(body.partial)})
	}
	return func(yield func(string, string) bool) {
		for _, f := range r.Request.Header.All() {
			isChosen := m.sends(f.Name) || body != nil && hasPrefix(f.Name, "Content-")
			isOwn := f.ID == exchange.FieldXRequestID || has(originalHeaders, f.Name) || hasPrefix(f.Name, "X-Envoy-")
			if isChosen && !isOwn && !yield(f.Name, f.Value) {
				return
			}
		}
		for _, f := range own {
			if !yield(f[0], f[1]) {
				return
			}
		}
	}
}

// target returns the normalised path, which the route has matched, with the query.
func target(r *filter.Request) string {
	if r.Request.HasQuery {
		return r.Path + "?" + r.Request.Query
	}
	return r.Path
}

// scheme returns the scheme that the client has used, also behind a trusted proxy.
func scheme(r *filter.Request) string {
	forwarded, _ := r.Request.Header.Get(exchange.FieldXForwardedProto)
	return cmp.Or(forwarded, r.Request.Scheme)
}

// askHTTP copies all strings of the request, because net/http may use them after a timeout.
func (m *method) askHTTP(ctx context.Context, r *filter.Request, body *heldBody) (*verdict, error) {
	var content []byte
	if body != nil {
		content = body.shown
	}
	request := m.newRequest(ctx, http.MethodGet, content)
	if m.Protocol == envoyHTTP || body != nil {
		request.Method = strings.Clone(r.Request.Method)
	}
	if m.Protocol == envoyHTTP {
		request.Host, request.URL.RawQuery = strings.Clone(r.Authority), strings.Clone(r.Request.Query)
		request.URL.Opaque = strings.Clone(strings.TrimSuffix(m.service.EscapedPath(), "/") + r.Path)
	}
	for name, value := range m.sentHeaders(r, body) {
		request.Header.Add(strings.Clone(name), strings.Clone(value))
	}
	if cookies := request.Header["Cookie"]; len(cookies) > 1 { // HTTP/2 splits them
		request.Header.Set("Cookie", strings.Join(cookies, "; "))
	}
	response, answer, err := m.roundTrip(request, maxDenial) //nolint:bodyclose // roundTrip closes it
	if err != nil {
		return nil, err
	} else if response.StatusCode >= http.StatusInternalServerError {
		return nil, fmt.Errorf("it answered %d", response.StatusCode)
	}
	var headers []edit
	for _, name := range slices.Sorted(maps.Keys(response.Header)) {
		for _, value := range response.Header[name] {
			headers = append(headers, edit{name: name, value: value, action: add})
		}
	}
	// Envoy takes only 200 for consent. Its services may use 204 to answer a preflight.
	if response.StatusCode != http.StatusOK && (m.Protocol == envoyHTTP || response.StatusCode/100 != 2) {
		return &verdict{status: response.StatusCode, response: headers, body: answer}, nil
	}
	v := &verdict{allowed: true}
	for _, e := range headers {
		if has(m.UpstreamHeaders, e.name) {
			v.request = append(v.request, e)
		}
		if has(m.ClientHeaders, e.name) {
			v.response = append(v.response, e)
		}
	}
	for name := range strings.SplitSeq(strings.Join(response.Header.Values("X-Envoy-Auth-Headers-To-Remove"), ","), ",") {
		if name = strings.TrimSpace(name); name != "" {
			v.request = append(v.request, edit{name: name, action: remove})
		}
	}
	v.claimHeaders(m.ClaimsFromHeaders, headers)
	return v, nil
}

// askGRPC makes a unary call: one message in each direction, each after a flag and its length.
func (m *method) askGRPC(ctx context.Context, r *filter.Request, body *heldBody) (*verdict, error) {
	question := m.checkRequest(r, body)
	request := m.newRequest(ctx, http.MethodPost, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(question))), question...))
	request.URL.Path = "/envoy.service.auth.v3.Authorization/Check"
	deadline, _ := ctx.Deadline()
	request.Header.Set("Content-Type", "application/grpc")
	request.Header.Set("Te", "trailers")
	request.Header.Set("Grpc-Timeout", strconv.FormatInt(max(time.Until(deadline).Milliseconds(), 1), 10)+"m")
	response, answer, err := m.roundTrip(request, maxCheckResponse)
	if err != nil {
		return nil, err
	}
	field := func(name string) string { return cmp.Or(response.Trailer.Get(name), response.Header.Get(name)) }
	switch {
	case len(answer) > maxCheckResponse:
		return nil, fmt.Errorf("the CheckResponse has more than %d bytes", maxCheckResponse)
	case response.StatusCode != http.StatusOK || field("Grpc-Status") != "0":
		return nil, fmt.Errorf("it answered %d with the gRPC status %.10q and the message %.200q", response.StatusCode, field("Grpc-Status"), field("Grpc-Message"))
	case len(answer) < 5 || answer[0] != 0 || int64(binary.BigEndian.Uint32(answer[1:])) != int64(len(answer)-5):
		return nil, errors.New("its answer is not one uncompressed message")
	}
	v, err := parseCheckResponse(answer[5:])
	if err == nil && v.allowed {
		v.claimHeaders(m.ClaimsFromHeaders, v.request)
	}
	return v, err
}

func (m *method) newRequest(ctx context.Context, method string, body []byte) *http.Request {
	request, _ := http.NewRequestWithContext(ctx, method, "", bytes.NewReader(body)) // all arguments are valid
	request.URL = new(m.service)
	// Neither field is sent. The first lets net/http try again if an idle connection was closed.
	request.Header = http.Header{"Idempotency-Key": nil, "User-Agent": nil}
	return request
}

// roundTrip follows no redirect. It reads one byte more than limit, if there is one.
func (m *method) roundTrip(request *http.Request, limit int64) (*http.Response, []byte, error) {
	response, err := m.transport.RoundTrip(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, limit+1))
	return response, body, err
}

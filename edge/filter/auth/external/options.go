package external

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// The protocols.
const (
	forwardAuth = "forward_auth"
	envoyHTTP   = "envoy_http"
	envoyGRPC   = "envoy_grpc"
)

// Options are the settings of external.
type Options struct {
	URL      string `key:"url" required:"a URL" doc:"The authorization service; with envoy_http its path is a prefix, and with envoy_grpc it has none."`
	Protocol string `key:"protocol" words:"forward_auth,envoy_http,envoy_grpc" default:"forward_auth" doc:"How the service is asked: as by Traefik and nginx, or as by Envoy's ext_authz over HTTP or gRPC."`

	CA                filter.Secret `key:"ca" otherwise:"the system's CAs" doc:"Secret with the CA certificates of the service."`
	ClientCertificate filter.Secret `key:"client_certificate" doc:"Secret with the certificate and the key that the edge shows to the service."`
	AllowCleartext    bool          `key:"allow_cleartext" doc:"Allows an http URL off loopback, although the network can then read credentials and forge answers."`
	Timeout           time.Duration `key:"timeout" default:"2s" min:"10ms" max:"20s" doc:"Longest wait for an answer, including the wait for a free call."`
	MaxCalls          int           `key:"max_calls" default:"1024" min:"1" max:"16384" doc:"Most calls to the service that one edge has in flight."`

	RequestHeaders    []string          `key:"request_headers" otherwise:"Authorization, Cookie, Accept, Origin, User-Agent and X-Requested-With; all with envoy_grpc" doc:"Headers of the request that the service gets; * stands for all."`
	UpstreamHeaders   []string          `key:"upstream_headers" doc:"Headers that the upstream gets from the service, and never from a client."`
	ClientHeaders     []string          `key:"client_headers" doc:"Headers of an HTTP service's consent that the client gets, such as Set-Cookie."`
	ClaimsFromHeaders map[string]string `key:"claims_from_headers" item:"The header that has this claim." doc:"Claims that are taken from the headers of the service's consent."`
	ContextExtensions map[string]string `key:"context_extensions" item:"The value." doc:"Names and values that a gRPC service gets with each request."`

	MaxBodyBytes int  `key:"max_body_bytes" default:"0" min:"0" max:"1048576" doc:"Size of the largest request body that the service gets; 0 sends none."`
	PartialBody  bool `key:"partial_body" doc:"Sends the beginning of a larger body, instead of answering 413."`
}

var _ auth.MethodConfig = Options{}

// Build implements [auth.MethodConfig].
func (o Options) Build(env auth.Env) (auth.Method, error) {
	client, err := env.HTTPClient(o.CA)
	wrong, _ := errors.AsType[federation.FieldErrors](err)
	service := o.checkURL(&wrong)
	o.checkHeaders(&wrong)
	if o.PartialBody && o.MaxBodyBytes == 0 {
		wrong.Add("partial_body", "partial_body without max_body_bytes", "both or neither")
	}
	if o.ContextExtensions != nil && o.Protocol != envoyGRPC {
		wrong.Add("context_extensions", "context_extensions with "+o.Protocol, "only with protocol: envoy_grpc")
	}
	var certificates []tls.Certificate
	if pem := []byte(o.ClientCertificate.Value); o.ClientCertificate.Loaded {
		pair, err := tls.X509KeyPair(pem, pem)
		if certificates = append(certificates, pair); err != nil {
			wrong.Add("client_certificate", "something else in "+federation.Quote(o.ClientCertificate.Name), "a certificate and its key in PEM")
		}
	}
	if len(wrong) > 0 {
		return nil, wrong
	}

	transport := client.Transport.(*http.Transport)
	transport.TLSClientConfig.Certificates, transport.DisableCompression, transport.MaxIdleConnsPerHost = certificates, true, o.MaxCalls
	if o.Protocol == envoyGRPC {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetHTTP2(true)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	if o.RequestHeaders == nil && o.Protocol == envoyGRPC {
		o.RequestHeaders = []string{"*"}
	} else if o.RequestHeaders == nil {
		o.RequestHeaders = []string{"Authorization", "Cookie", "Accept", "Origin", "User-Agent", "X-Requested-With"}
	}
	return &method{Options: o, service: *service, transport: transport, calls: make(chan struct{}, o.MaxCalls)}, nil
}

func (o *Options) checkURL(wrong *federation.FieldErrors) *url.URL {
	u, err := url.Parse(o.URL)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.Fragment != "":
		wrong.Add("url", "an invalid URL", "an http or https URL without user and fragment")
	case !o.AllowCleartext && !filter.IsSecureURL(o.URL):
		wrong.Add("url", federation.Quote(o.URL), filter.SecureURLRule+"; or set allow_cleartext")
	case o.Protocol != forwardAuth && u.RawQuery != "":
		wrong.Add("url", federation.Quote(o.URL), "no query with "+o.Protocol)
	case o.Protocol == envoyGRPC && strings.Trim(u.Path, "/") != "":
		wrong.Add("url", federation.Quote(o.URL), "no path with envoy_grpc")
	}
	return u
}

func (o *Options) checkHeaders(wrong *federation.FieldErrors) {
	check := func(key string, names []string, rule func(string) string) {
		for i, name := range names {
			if allowed := rule(name); allowed != "" {
				wrong.Add(fmt.Sprintf("%s[%d]", key, i), federation.Quote(name), allowed)
			}
		}
	}
	isName := func(name string) string {
		if !codec.IsToken(name) || strings.Contains(name, "*") {
			return "the whole name of a header"
		}
		return ""
	}
	isSettable := func(name string) string { return cmp.Or(isName(name), filter.HeaderRule(name)) }
	check("upstream_headers", o.UpstreamHeaders, isSettable)
	check("client_headers", o.ClientHeaders, isSettable)
	if !slices.Equal(o.RequestHeaders, []string{"*"}) {
		check("request_headers", o.RequestHeaders, isName)
	}
	for _, claim := range slices.Sorted(maps.Keys(o.ClaimsFromHeaders)) {
		if header := o.ClaimsFromHeaders[claim]; isName(header) != "" {
			wrong.Add(filter.FieldOf("claims_from_headers", claim), federation.Quote(header), isName(header))
		}
	}
	if o.ClientHeaders != nil && o.Protocol == envoyGRPC {
		wrong.Add("client_headers", "client_headers with envoy_grpc", "only with HTTP; a gRPC service uses response_headers_to_add")
	}
}

package introspection

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// Options are the settings of introspection.
type Options struct {
	URL          string        `key:"url" required:"a URL" doc:"The introspection endpoint, with TLS unless it is on loopback."`
	CA           filter.Secret `key:"ca" otherwise:"the system's CAs" doc:"Secret with the CA certificates of the endpoint."`
	ClientID     string        `key:"client_id" doc:"The edge's name at the authorization server; needed unless client_auth is bearer."`
	ClientSecret filter.Secret `key:"client_secret" required:"the name of a secret" doc:"Secret with the edge's password or token at the authorization server."`
	ClientAuth   string        `key:"client_auth" words:"basic,post,bearer" default:"basic" doc:"How the secret is sent: by HTTP basic, in the form, or as a bearer token."`

	Issuer       string   `key:"issuer" otherwise:"iss is not checked" doc:"Value that iss must have in the answer."`
	Audiences    []string `key:"audiences" doc:"Values of which aud must have one; needed unless any_audience is set."`
	AnyAudience  bool     `key:"any_audience" doc:"Accepts every aud, and none, so also the tokens that the issuer made for others."`
	AllowUntyped bool     `key:"allow_untyped" doc:"Accepts answers that name no type of token, for servers that never call a refresh token active."`
	StripToken   bool     `key:"strip_token" doc:"Removes the token from the request that the upstream gets."`

	CacheTTL time.Duration `key:"cache_ttl" default:"30s" min:"0s" max:"1h" doc:"How long a token is accepted without asking again, and so after its revocation."`
	CacheMiB int           `key:"cache_mib" default:"64" min:"1" max:"4096" doc:"Most memory for valid tokens, in MiB."`
	Timeout  time.Duration `key:"timeout" default:"5s" min:"10ms" max:"20s" doc:"Longest wait for an answer, including the wait for a free call."`
	MaxCalls int           `key:"max_calls" default:"64" min:"1" max:"1024" doc:"Most calls to the endpoint that one edge has in flight."`
}

var _ auth.MethodConfig = Options{}

// Build implements [auth.MethodConfig].
func (o Options) Build(env auth.Env) (auth.Method, error) {
	client, err := env.HTTPClient(o.CA)
	wrong, _ := errors.AsType[federation.FieldErrors](err)
	if !filter.IsSecureURL(o.URL) {
		wrong.Add("url", federation.Quote(o.URL), filter.SecureURLRule)
	}
	if o.ClientID == "" && o.ClientAuth != "bearer" {
		wrong.Add("client_id", "no client_id", "the edge's name at the authorization server")
	}
	secret := strings.TrimRight(o.ClientSecret.Value, "\r\n")
	if o.ClientSecret.Loaded && (secret == "" || strings.ContainsAny(secret, "\r\n")) {
		wrong.Add("client_secret", "something else in "+federation.Quote(o.ClientSecret.Name), "one line")
	}
	if o.AnyAudience == (len(o.Audiences) > 0) || slices.Contains(o.Audiences, "") {
		wrong.Add("audiences", "no audience, or audiences with any_audience", "the values of aud that mean this API, or any_audience: true")
	}
	return &method{
		Options: o, secret: secret, client: client, queue: auth.NewQueue(o.MaxCalls),
		valid: auth.NewCache[auth.Result](o.CacheMiB << 20), invalid: auth.NewCache[auth.Result](4 << 20),
	}, wrong.Err()
}

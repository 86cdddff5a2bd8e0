package cors

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// Options are the keys of a route's cors. Their names are those of the Gateway API's CORS filter.
//
// Envoy sends no max age by default, so browsers repeat a preflight after 5 s. The default here
// saves those round trips, and a removed permission still ends within minutes.
type Options struct {
	AllowOrigins     []string      `key:"allow_origins" required:"a list of origins" doc:"Origins whose pages may read responses: https://app.example.com, https://*.example.com for all subdomains, or * for any."`
	AllowMethods     []string      `key:"allow_methods" default:"[GET, HEAD, POST]" doc:"Methods that preflights are granted, or * for any."`
	AllowHeaders     []string      `key:"allow_headers" default:"[content-type, x-release-tag]" doc:"Request headers that preflights are granted, or * for any."`
	ExposeHeaders    []string      `key:"expose_headers" doc:"Response headers that pages may read in addition to the safelisted ones, or * for all."`
	AllowCredentials bool          `key:"allow_credentials" doc:"Lets pages read the responses to requests with cookies or client certificates."`
	MaxAge           time.Duration `key:"max_age" default:"10m" max:"24h" doc:"How long a browser may cache the answer to a preflight."`
}

var _ filter.Config = Options{}

const wildcard = "*"

// originSyntax is an origin as browsers send it, with an optional wildcard for subdomains.
var originSyntax = regexp.MustCompile(`^[a-z][a-z0-9+.-]*://((\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:]+\])(:[1-9][0-9]{0,4})?$`)

// defaultPort matches the ports that browsers omit.
var defaultPort = regexp.MustCompile(`^(http:.*:80|https:.*:443)$`)

// Compile implements [filter.Config]. The error is a [federation.FieldErrors].
func (o Options) Compile(filter.Route, []filter.Filter) (filter.Filter, error) {
	var wrong federation.FieldErrors
	check := func(key string, list []string, valid func(string) bool, allowed string) {
		for i, item := range list {
			if !valid(item) {
				wrong = append(wrong, federation.FieldError{Field: fmt.Sprintf("%s[%d]", key, i), Found: federation.Quote(item), Allowed: allowed})
			}
		}
	}
	if len(o.AllowOrigins) == 0 {
		wrong = append(wrong, federation.FieldError{Field: "allow_origins", Found: "an empty list", Allowed: "at least one origin"})
	}
	check("allow_origins", o.AllowOrigins, func(s string) bool {
		return s == wildcard || originSyntax.MatchString(s) && !defaultPort.MatchString(s)
	},
		"*, or an origin like https://app.example.com or https://*.example.com: in lower case, without a path or a default port")
	check("allow_methods", o.AllowMethods, func(s string) bool { return codec.IsToken(s) && s == strings.ToUpper(s) }, "*, or one method in upper case")
	check("allow_headers", o.AllowHeaders, codec.IsToken, "*, or one header name")
	check("expose_headers", o.ExposeHeaders, codec.IsToken, "*, or one header name")
	if o.AllowCredentials {
		named := func(s string) bool { return s != wildcard }
		check("allow_origins", o.AllowOrigins, named, "named origins: with allow_credentials, * would let every site read the data of signed-in users")
		check("expose_headers", o.ExposeHeaders, named, "named headers: with allow_credentials, browsers ignore *")
	}
	if len(wrong) > 0 {
		return nil, wrong
	}
	return &policy{
		Options: o, anyOrigin: slices.Contains(o.AllowOrigins, wildcard),
		expose: strings.Join(o.ExposeHeaders, ", "), maxAge: strconv.Itoa(int(o.MaxAge.Seconds())),
	}, nil
}

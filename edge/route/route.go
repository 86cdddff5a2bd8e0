// Package route decides where a request goes: which route it matches, which
// release lane of the route's service it takes, and in which order the lane's
// endpoints are tried. It is pure: snapshots, the time and random numbers are
// arguments.
package route

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// Limits of a route. They bound a table's memory and matching time by the number of routes.
const (
	MaxPathLength   = 2048 // bytes of a path pattern
	MaxSegments     = 64   // segments of a path pattern
	MaxRegexLength  = 512  // bytes of one regular expression
	MaxRegexSize    = 1100 // of one expression with its repetitions written out (Envoy: program size 100)
	MaxMatchers     = 16   // header matchers, and query matchers, of a route
	MaxMatchLength  = 1024 // bytes of an exact value
	MaxMethods      = 32   // methods of a route
	MaxMethodLength = 32   // bytes of a method
	MaxPriority     = 1_000_000
	maxMatchName    = 128
	maxHostLength   = 253
)

// TagMode says whose release tags count on a route.
type TagMode uint8

// The tag modes.
const (
	// TagsAny accepts the tag of any request: the zero value and the default.
	TagsAny TagMode = iota
	// TagsTrusted accepts tags of requests from trusted peers only.
	TagsTrusted
)

// String returns the word used in documents: "any" or "trusted".
func (m TagMode) String() string {
	switch m {
	case TagsAny:
		return "any"
	case TagsTrusted:
		return "trusted"
	default:
		return "unknown"
	}
}

// Route describes a set of requests and names the service that answers them.
type Route struct {
	// ID names the route in logs, metrics and errors; see
	// [federation.ValidName].
	ID string
	// Host is "" or "*" for any host; an exact name or IP address
	// ("api.example.com", "[2001:db8::1]"); or "*.example.com" for every name
	// below example.com at any depth, but not example.com itself. Letter case
	// and a final dot are ignored. It never holds a port.
	Host string
	// Path is a pattern of segments separated by "/":
	//
	//	""                      any path, also the "*" of OPTIONS
	//	/users                  exactly this; "/users/" is another path
	//	/users/{name}           one segment that is not empty
	//	/users/{id:[0-9]+}      one segment that the expression matches whole
	//	/files/{n}.{ext:[a-z]+} variables within a segment
	//	/api/v1/users/**        /api/v1/users itself and everything below it
	//
	// Expressions are RE2 as package regexp has it, at most MaxRegexLength
	// bytes, never matching beyond their segment. Literals may be written
	// decoded; patterns meet paths in the normal form of [NormalisePath], so
	// an expression sees "%20" where the path has an encoded space.
	Path string
	// Methods are in upper case, as in RFC 9110. Empty means every method. GET does not include
	// HEAD.
	Methods []string
	// Headers and Query must all match.
	Headers []Match
	Query   []Match
	// Priority decides between routes that match the same request, higher
	// first; -MaxPriority to MaxPriority. See [NewTable] for what decides
	// between equal ones.
	Priority int
	// Service answers the requests; the table does not look at it.
	Service string
	Tags    TagMode
	// Explain lets a request ask for the x-gray-decision response header.
	Explain bool
	// Preview lets the tag of a preview send the request to a laptop.
	Preview bool `json:",omitempty"`
}

// Match is a condition on one header field or one query parameter. Exactly
// one of Exact, Regex and Present is set.
type Match struct {
	// Name is the field's name, in any letter case, or the parameter's name,
	// decoded and case-sensitive. Where it occurs more than once in a request
	// the first occurrence counts.
	Name string
	// Exact is the value, compared byte by byte (parameters: after decoding).
	Exact string
	// Regex is an RE2 expression that must match the value whole.
	Regex string
	// Present requires the name to be there with any value (true), or to be absent (false).
	Present *bool
}

// Validate returns nil or a [federation.FieldErrors] with everything that is
// wrong with the route. Fields are named "path", "methods[1]",
// "headers[0].regex".
func (r *Route) Validate() error {
	_, err := r.Compile()
	return err
}

// Compiled is a valid route, ready to be inserted into any number of tables. It is immutable.
type Compiled struct {
	*Route
	conditions
	host     string
	wildcard bool
	pattern  *pattern
	// anyRequest makes the route match by host and path alone, at its usual rank. See [Protection].
	anyRequest bool
}

// Compile returns the compiled route, or the error of [Route.Validate]. The route must not
// change afterwards.
func (r *Route) Compile() (c *Compiled, err error) {
	var wrong federation.FieldErrors
	c = &Compiled{Route: r}
	if !federation.ValidName(r.ID) {
		wrong.Add("id", federation.Quote(r.ID), "1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
	}
	if !c.parseHost() {
		wrong.Add("host", federation.Quote(r.Host), `a host name without port ("api.example.com", non-ASCII names in their xn-- form), "*.example.com", an IP address or "*"`)
	}
	if c.pattern, err = parsePattern(r.Path); err != nil {
		wrong.Add("path", federation.Quote(r.Path), err.Error())
	}
	if len(r.Methods) > MaxMethods {
		wrong.Add("methods", strconv.Itoa(len(r.Methods))+" methods", "at most "+strconv.Itoa(MaxMethods))
	}
	for i, method := range r.Methods {
		if !validMethod(method) {
			wrong.Add(fmt.Sprintf("methods[%d]", i), federation.Quote(method), "a method in upper case, like GET, but not CONNECT")
		}
	}
	c.headers = compileMatches(&wrong, "headers", r.Headers)
	c.query = compileMatches(&wrong, "query", r.Query)
	if r.Priority < -MaxPriority || r.Priority > MaxPriority {
		wrong.Add("priority", strconv.Itoa(r.Priority), fmt.Sprintf("%d to %d", -MaxPriority, MaxPriority))
	}
	if r.Tags > TagsTrusted {
		wrong.Add("tags", strconv.Itoa(int(r.Tags)), "any or trusted")
	}
	return c, wrong.Err()
}

// compileMatches compiles the matchers of a field, which is "headers" or "query".
func compileMatches(wrong *federation.FieldErrors, field string, matches []Match) (compiled []matcher) {
	if len(matches) > MaxMatchers {
		wrong.Add(field, strconv.Itoa(len(matches))+" matchers", "at most "+strconv.Itoa(MaxMatchers))
		return nil
	}
	for i, m := range matches {
		at := fmt.Sprintf("%s[%d]", field, i)
		if field == "headers" && !tokenPattern.MatchString(m.Name) || m.Name == "" || len(m.Name) > maxMatchName {
			wrong.Add(at+".name", federation.Quote(m.Name), fmt.Sprintf("a name of 1 to %d bytes", maxMatchName))
		}
		if set := oneIf(m.Exact != "") + oneIf(m.Regex != "") + oneIf(m.Present != nil); set != 1 {
			wrong.Add(at, strconv.Itoa(set)+" conditions", "one of exact, regex and present")
		}
		if len(m.Exact) > MaxMatchLength {
			wrong.Add(at+".exact", federation.Quote(m.Exact), fmt.Sprintf("at most %d bytes", MaxMatchLength))
		}
		c, err := newMatcher(m, field == "headers")
		if err != nil {
			wrong.Add(at+".regex", federation.Quote(m.Regex), err.Error())
		}
		compiled = append(compiled, c)
	}
	return compiled
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

var (
	hostPattern  = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*$`)
	tokenPattern = regexp.MustCompile("^[\\w!#$%&'*+.^`|~-]+$") // RFC 9110, section 5.6.2
)

// parseHost sets host, in lower case and empty for any host, and wildcard. It reports whether Host is valid.
func (c *Compiled) parseHost() bool {
	if c.Host == "" || c.Host == "*" {
		return true
	}
	c.host, c.wildcard = strings.CutPrefix(strings.ToLower(c.Host), "*.")
	if c.Host[0] == '[' {
		inner, closed := strings.CutSuffix(c.Host[1:], "]")
		addr, err := netip.ParseAddr(inner)
		return closed && err == nil && addr.Is6() && addr.Zone() == ""
	}
	c.host = strings.TrimSuffix(c.host, ".")
	return len(c.host) <= maxHostLength && hostPattern.MatchString(c.host)
}

func validMethod(method string) bool {
	return tokenPattern.MatchString(method) && len(method) <= MaxMethodLength && method == strings.ToUpper(method) && method != "CONNECT"
}

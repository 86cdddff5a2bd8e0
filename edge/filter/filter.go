// Package filter defines how a policy takes part in a request. Each policy is a package below
// this one. README.md has their order, and shows how to add one.
package filter

// Config is a policy's settings on one route.
type Config interface {
	// Compile returns the filter for a route. It must not change anything, because the new
	// configuration may still be rejected. It also validates documents, so it must expect
	// missing and invalid values. previous are the route's filters in the last configuration:
	// a filter with state can find itself there and continue.
	Compile(route Route, previous []Filter) (Filter, error)
}

// Route is what a filter is compiled for.
type Route struct {
	ID, Service string
	Workspace   string
	Edge, Zone  string
	Host        *Host
}

// Filter is a compiled policy. Many requests use it at once. It may also implement the
// interfaces below; a hook that it does not implement costs nothing.
type Filter interface {
	// Request runs before the release decision. It may change the request, wrap its [Body],
	// and [Request.Wait]. A reply ends the request: later filters' Request does not run.
	Request(*Request) *LocalReply
}

// DecisionFilter is a filter that needs to know the release.
type DecisionFilter interface {
	// Decided is like Request, but runs after the release decision, once for all attempts.
	Decided(*Request) *LocalReply
}

// ResponseFilter is a filter that sees responses.
type ResponseFilter interface {
	// Response runs in reverse order, before the first byte goes to the client. It may
	// change the header and wrap the [Body] or tunnel. It also runs for local replies, even
	// if this filter's Request did not. Only the 500 after a panic skips it.
	Response(*Request)
}

// DoneFilter is a filter that must know when a request ends.
type DoneFilter interface {
	// Done runs exactly once, in reverse order, after the response, stream or tunnel has
	// ended. It runs even if this filter's Request did not, and after a panic.
	Done(*Request)
}

// PreflightFilter is a filter that answers CORS preflights.
type PreflightFilter interface {
	// AnswersPreflights promises that Request replies whenever [Request.PreflightMethod] is
	// set. The route then gets the preflights for its methods, even if OPTIONS is not among them.
	AnswersPreflights()
}

// IdentityFilter is a filter that tells the upstream who the client is.
type IdentityFilter interface {
	// IdentityHeaders returns the headers that it may set, and those in which it reads credentials. The gateway
	// removes the first kind from clients' requests before any filter runs, on the workspace's routes to the same
	// service, and on all routes to it if the workspace owns it. It spares a route's own headers of the second kind.
	IdentityHeaders() (sets, reads []string)
}

// LocalReply is a response from the edge itself. It is never modified, so a filter can
// return the same value for all requests. Header fields go into [Request.ReplyHeader].
type LocalReply struct {
	Status int
	// Reason identifies the reply for programs and logs, such as "rate-limited".
	Reason string
	// Detail explains it to people. If it is set, the body is a problem document (RFC 9457).
	// Otherwise there is no body. gRPC clients get a status with this message instead.
	Detail string
	// Body replaces the problem document if it is not nil. Its Content-Type goes into [Request.ReplyHeader].
	Body []byte
}

// The replies for a cancelled request. Only logs and metrics see 499, which is nginx's number.
var (
	ClientGone  = &LocalReply{Status: 499, Reason: "client-gone", Detail: "the client went away"}
	Interrupted = &LocalReply{Status: 503, Reason: "interrupted", Detail: "the edge cancelled the request"}
)

package auth

import (
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/identity"
)

// MethodConfig is the settings of one way to authenticate. Each is a package below this one.
type MethodConfig interface {
	// Build is like [filter.Config.Compile], and returns a pointer. All routes of an
	// authenticator share the method, which stays until its settings or secrets change. It may be a
	// [filter.Task] and a [filter.Sharer].
	Build(Env) (Method, error)
}

// Env is what a method is built for.
type Env struct {
	*filter.Host
	// Name and Workspace are those of the Authenticator document.
	Name, Workspace string
}

// Method checks one kind of credentials. Many requests use it at once.
type Method interface {
	// Authenticate may use [filter.Request.Wait]. It does not change the request, because other methods
	// may follow. With r.DryRun it sends nothing that has an effect.
	Authenticate(r *filter.Request) Result
	Describe() Description
}

// ForwardingMethod is a method that changes the requests that pass.
type ForwardingMethod interface {
	// Forward runs for each method of the route, after the release decision. accepted is whether this method
	// has accepted the request. A method removes its credentials here if the upstream must not get them.
	Forward(r *filter.Request, accepted bool)
}

// RespondingMethod is a method that changes responses.
type RespondingMethod interface {
	// Respond runs for each method of the route and each response, also if Authenticate has not.
	Respond(r *filter.Request)
}

// Description is what the filter must know of a method.
type Description struct {
	// Scheme is the challenge in WWW-Authenticate, such as "Bearer", or "". The filter adds the parameters.
	Scheme string
	// CredentialHeader is the header that the method reads, or "". If a request passes by a method
	// with another header, this one is removed, because nobody has checked it.
	CredentialHeader string
	// CredentialParameter is the query parameter that the method reads, or "". Neither the upstream
	// nor the access log gets it.
	CredentialParameter string
	// UpstreamHeaders are those that Forward may set. They are removed from clients' requests.
	UpstreamHeaders []string
	// SetsAnyHeader is whether Forward may also set the header of a claim. The claim then replaces it.
	SetsAnyHeader bool
}

// Outcome is a method's judgement of a request.
type Outcome uint8

// The outcomes. If no method accepts a request, the highest one decides the reply.
const (
	// Missing means that the request has no credentials of this kind: 401.
	Missing Outcome = iota
	// Invalid means that its credentials are wrong or expired: 401.
	Invalid
	// Malformed means that it has several credentials where one is allowed: 400.
	Malformed
	// Forbidden means that the client may not do this: 403.
	Forbidden
	// Unavailable means that the credentials cannot be checked now: 503. The filter logs a warning.
	Unavailable
	// Answered means that the method answers the request itself with [Result.Reply], as for the
	// callback of a login, or that the request was cancelled. No other method is tried.
	Answered
	// Accepted means that the credentials are valid.
	Accepted
)

// Result is what a method says of a request.
type Result struct {
	Outcome Outcome
	// Identity is set if the outcome is Accepted.
	Identity *identity.Identity
	// Reason is the exact reason of a refusal. Only the log gets it. It must not contain credentials.
	Reason string
	// Reply replaces the filter's reply if this result decides it, for example by a redirect to a login.
	Reply *filter.LocalReply
	// Header is added to Reply. If the outcome is Accepted, it is added to whatever response follows, and a
	// Cache-Control in it replaces the upstream's.
	Header []exchange.Field
}

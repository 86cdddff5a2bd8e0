package api

import (
	"fmt"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// ProblemType names a kind of problem, for programs.
type ProblemType string

// The problem types. ProblemBlank adds nothing to the HTTP status.
const (
	ProblemBlank        ProblemType = "about:blank"
	ProblemBody         ProblemType = "urn:grayfed:problem:body"          // 400: not JSON, or not one object; Detail has the position
	ProblemFields       ProblemType = "urn:grayfed:problem:fields"        // 422: Errors names the fields
	ProblemHeader       ProblemType = "urn:grayfed:problem:header"        // 400: Errors names the request header
	ProblemOwned        ProblemType = "urn:grayfed:problem:owned"         // 409: Owner has this live id
	ProblemConflict     ProblemType = "urn:grayfed:problem:conflict"      // 409: other writers were faster; try again
	ProblemRevision     ProblemType = "urn:grayfed:problem:revision"      // 412: If-Match names another revision
	ProblemToken        ProblemType = "urn:grayfed:problem:token"         // 401: no token, or one that the edge does not know
	ProblemRole         ProblemType = "urn:grayfed:problem:role"          // 403: the token's role does not allow the request
	ProblemLimit        ProblemType = "urn:grayfed:problem:limit"         // 403: as many instances of the service, or previews, exist as the edge allows
	ProblemPreview      ProblemType = "urn:grayfed:problem:preview"       // 403: the edge or the routes do not allow previews
	ProblemOrigin       ProblemType = "urn:grayfed:problem:origin"        // 403: sent by a web page, or with a Host that is not loopback
	ProblemUnavailable  ProblemType = "urn:grayfed:problem:unavailable"   // 503: try again after Retry-After
	ProblemNotReady     ProblemType = "urn:grayfed:problem:not-ready"     // 503: of /readyz; Detail has the reason
	ProblemNoInstance   ProblemType = "urn:grayfed:problem:no-instance"   // 404: the instance is not registered
	ProblemNoRelease    ProblemType = "urn:grayfed:problem:no-release"    // 404: no such release
	ProblemReleaseState ProblemType = "urn:grayfed:problem:release-state" // 409: the command does not fit the release's state; Detail names those that do
	ProblemRisk         ProblemType = "urn:grayfed:problem:risk"          // 409: Risks must be accepted first
	ProblemSubscribers  ProblemType = "urn:grayfed:problem:subscribers"   // 503: too many open event streams
	ProblemDocuments    ProblemType = "urn:grayfed:problem:documents"     // 422: Problems names the mistakes in documents
	ProblemChanged      ProblemType = "urn:grayfed:problem:changed"       // 409: Generation was faster, or is in progress
	ProblemReverted     ProblemType = "urn:grayfed:problem:reverted"      // 409: Generation was written and then reverted
	ProblemNothingToDo  ProblemType = "urn:grayfed:problem:nothing-to-do" // 409: there is nothing to roll back or to resolve
	ProblemHeld         ProblemType = "urn:grayfed:problem:held"          // 409: edges do not follow the workspace's pointer; resolve that first
	ProblemFolder       ProblemType = "urn:grayfed:problem:folder"        // 409: the edge reads its documents from files
	ProblemSecret       ProblemType = "urn:grayfed:problem:secret"        // 409: the secret is in use, or an edge cannot use its value
	ProblemNoGeneration ProblemType = "urn:grayfed:problem:no-generation" // 404, 410: the history does not have it, or not its bundle
	ProblemNoSecret     ProblemType = "urn:grayfed:problem:no-secret"     // 404: no such secret
	ProblemInDoubt      ProblemType = "urn:grayfed:problem:in-doubt"      // 504: etcd did not confirm a write, which may have happened
)

// Problem is an RFC 9457 problem document. The client returns it as an error.
type Problem struct {
	Type   ProblemType `json:"type"`
	Title  string      `json:"title"`
	Status int         `json:"status"`
	Detail string      `json:"detail,omitempty"`
	// Risks are those of a change that the caller has not accepted.
	Risks []Risk `json:"risks,omitempty"`
	// Instance is the path that was asked for.
	Instance string `json:"instance,omitempty"`
	// Errors lists the invalid fields of the body, the path or the header.
	Errors federation.FieldErrors `json:"errors,omitempty"`
	// Owner is the edge that owns the instance, with ProblemOwned.
	Owner string `json:"owner,omitempty"`
	// Problems lists the mistakes in documents, with ProblemDocuments.
	Problems []FileProblem `json:"problems,omitempty"`
	// Generation is the other change with ProblemChanged, and this one with ProblemReverted.
	Generation *federation.Generation `json:"generation,omitempty"`
}

var _ error = (*Problem)(nil)

// Error returns the title, the detail and the field errors on one line.
func (p *Problem) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s (%d)", p.Title, p.Status)
	if p.Detail != "" {
		b.WriteString(": " + p.Detail)
	}
	if len(p.Errors) > 0 {
		b.WriteString(": " + p.Errors.Error())
	}
	return b.String()
}

package admin

import (
	"context"
	"errors"
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// problemOf returns the problem document for an error. If the error is unexpected, internal is
// true and the document does not reveal it.
func problemOf(err error) (p *api.Problem, internal bool) {
	if known, ok := errors.AsType[*api.Problem](err); ok {
		return known, false
	}
	if fields, ok := errors.AsType[federation.FieldErrors](err); ok {
		return invalidFields(fields, "nothing was stored"), false
	}
	if owned, ok := errors.AsType[*registry.OwnedError](err); ok {
		p = problem(http.StatusConflict, api.ProblemOwned, "Instance Id Is Taken",
			"a live instance with this id is registered at edge "+owned.Owner+": deregister it first, or choose another id")
		p.Owner = owned.Owner
		return p, false
	}
	switch {
	case errors.Is(err, registry.ErrNotFound):
		return problem(http.StatusNotFound, api.ProblemNoInstance, "No Such Instance", "the instance is not registered, or has been removed"), false
	case errors.Is(err, registry.ErrPreconditionFailed):
		return problem(http.StatusPreconditionFailed, api.ProblemRevision, "Precondition Failed", err.Error()), false
	case errors.Is(err, registry.ErrConflict):
		return problem(http.StatusConflict, api.ProblemConflict, "Too Many Concurrent Writes", "others changed the instance at the same time: try again"), false
	case errors.Is(err, registry.ErrUnavailable):
		return problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Registry Unavailable", err.Error()), false
	case errors.Is(err, context.Canceled):
		// The client went away; nobody reads this.
		return problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Request Ended", "the request was cancelled"), false
	}
	return plainProblem(http.StatusInternalServerError, "see the edge's log for details"), true
}

func problem(status int, kind api.ProblemType, title, detail string) *api.Problem {
	return &api.Problem{Type: kind, Title: title, Status: status, Detail: detail}
}

// plainProblem returns a problem that has no type of its own.
func plainProblem(status int, detail string) *api.Problem {
	return problem(status, api.ProblemBlank, http.StatusText(status), detail)
}

// maxFieldErrors limits the field errors in one response.
const maxFieldErrors = 32

func invalidFields(fields federation.FieldErrors, detail string) *api.Problem {
	p := problem(http.StatusUnprocessableEntity, api.ProblemFields, "Invalid Fields", detail)
	p.Errors = fields[:min(len(fields), maxFieldErrors)]
	return p
}

func badHeader(name, found, allowed string) *api.Problem {
	p := problem(http.StatusBadRequest, api.ProblemHeader, "Invalid Request Header", "")
	p.Errors = federation.FieldErrors{{Field: name, Found: found, Allowed: allowed}}
	return p
}

package registrar

import (
	"errors"
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
)

// failure classifies errors by how to react to them.
type failure uint8

const (
	noFailure failure = iota
	noEdge            // another edge may accept the call
	owned             // another live instance has the id
	rejected          // the registration or the token is invalid
)

func classify(err error) failure {
	switch code := status(err); {
	case err == nil:
		return noFailure
	case code == http.StatusConflict:
		return owned
	case code == http.StatusRequestTimeout, code == http.StatusTooManyRequests,
		code == http.StatusPreconditionFailed: // the edge does not know the newest state yet
		return noEdge
	case code >= 400 && code < 500:
		return rejected
	}
	return noEdge
}

// status returns the HTTP status of an edge's error response, or 0 for other errors.
func status(err error) int {
	if problem, ok := errors.AsType[*api.Problem](err); ok {
		return problem.Status
	}
	return 0
}

package admin

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/exchange"
)

// serveAPI authenticates, authorizes and answers a request to the admin listener.
func (s *Server) serveAPI(r *request) (result any, err error) {
	e, allowed := s.match(r)
	if e != nil && e.heartbeat {
		defer func() { s.noteRejectedHeartbeat(r, err) }()
	}
	// Authentication comes first, so that unknown callers do not learn which paths exist.
	if e == nil || !e.public {
		if err := s.authenticate(r); err != nil {
			return nil, err
		}
		r.response.keepAlive = r.claimSlot(r.token.line)
	}
	if e == nil {
		return nil, r.notFound(allowed)
	}
	r.endpoint = e
	if err := r.authorize(); err != nil {
		return nil, err
	}
	return e.serve(s, r)
}

// serveHealth answers a request to the health listener.
func (s *Server) serveHealth(r *request) (any, error) {
	e, allowed := s.match(r)
	if e == nil {
		return nil, r.notFound(allowed)
	}
	if !e.health {
		return nil, plainProblem(http.StatusNotFound, "this listener only serves /healthz, /readyz and /v1/failover/check; the API is at admin.address")
	}
	r.endpoint = e
	return e.serve(s, r)
}

// noteRejectedHeartbeat notifies the registry if a heartbeat failed because of its token or its
// content, since the instance is not silent then. A registration can become invalid when the edge's
// settings change, or exceed the write limit.
func (s *Server) noteRejectedHeartbeat(r *request, err error) {
	if err == nil {
		return
	}
	switch p, _ := problemOf(err); p.Status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusBadRequest, http.StatusUnprocessableEntity,
		http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusTooManyRequests:
		s.opts.Registry().RejectedHeartbeat(r.key())
	}
}

var errPanicked = errors.New("the handler panicked")

// respond calls serve, turns its result or its error into the response, and counts the request.
func (s *Server) respond(r *request, serve handlerFunc) {
	w := &r.response
	var err error
	if !s.opts.OnPanic.Do(func() { err = w.setResult(serve(s, r)) }) {
		err = errPanicked
		w.body.Reset()
		clear(w.header)
	}
	w.header.Set("Cache-Control", "no-store")
	w.header.Set("X-Content-Type-Options", "nosniff")
	if err != nil {
		p, internal := problemOf(err)
		if internal {
			s.opts.Log.Error("API request failed", "method", r.Method, "path", r.URL.Path, "error", err)
		}
		w.status, p.Instance = p.Status, r.URL.EscapedPath()
		if p.Status == http.StatusServiceUnavailable || p.Status == http.StatusTooManyRequests {
			w.header.Set("Retry-After", "1")
		}
		w.header.Set("Content-Type", api.ContentTypeProblem)
		_ = json.NewEncoder(&w.body).Encode(p) // a problem always encodes
	}
	s.countRequest(r)
}

// setResult makes the result of a [handlerFunc] the body.
func (w *response) setResult(result any, err error) error {
	if err != nil || result == nil {
		return err
	}
	if w.stream, _ = result.(exchange.Body); w.stream != nil {
		return nil
	}
	w.header.Set("Content-Type", api.ContentTypeJSON)
	return json.NewEncoder(&w.body).Encode(result)
}

// notNil returns a copy of list that is encoded as [] instead of null if it is empty.
func notNil[T any](list []T) []T { return append([]T{}, list...) }

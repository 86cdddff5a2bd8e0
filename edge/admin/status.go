package admin

import (
	_ "embed" // openapi.json
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
)

//go:embed openapi.json
var openAPI string

// getHealthz answers liveness checks.
func (s *Server) getHealthz(*request) (any, error) {
	return map[string]string{"status": "ok"}, nil
}

// getReadyz answers readiness checks.
func (s *Server) getReadyz(*request) (any, error) {
	if err := s.opts.Ready(); err != nil {
		return nil, problem(http.StatusServiceUnavailable, api.ProblemNotReady, "Not Ready", err.Error())
	}
	return map[string]string{"status": "ready"}, nil
}

func (s *Server) getFailover(*request) (any, error) { return s.opts.Failover(), nil }

// maxScrapes limits concurrent scrapes, which are expensive.
const maxScrapes = 4

func (s *Server) getMetrics(r *request) (any, error) {
	s.scrape.ServeHTTP(&r.response, r.Request)
	return nil, nil
}

func (s *Server) getOpenAPI(r *request) (any, error) {
	r.response.header.Set("Content-Type", api.ContentTypeJSON)
	r.response.body.WriteString(openAPI)
	return nil, nil
}

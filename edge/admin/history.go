package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// historyLimit returns the query parameter limit.
func (r *request) historyLimit() (int, error) {
	text := cmp.Or(r.URL.Query().Get("limit"), strconv.Itoa(api.DefaultHistoryLimit))
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > api.MaxHistoryLimit {
		return 0, plainProblem(http.StatusBadRequest, fmt.Sprintf("limit: found %s, allowed 1 to %d", federation.Quote(text), api.MaxHistoryLimit))
	}
	return limit, nil
}

func (s *Server) getInstanceHistory(r *request) (any, error) {
	limit, err := r.historyLimit()
	if err != nil {
		return nil, err
	}
	if r.token.services != nil {
		// The registry serves one call at a time. A service must not fill its queue and lock operators out.
		if _, busy := s.historyReaders.LoadOrStore(r.token.hash, nil); busy {
			return nil, problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Too Many History Requests",
				"a token with the role register may have one history request in progress: try again")
		}
		defer s.historyReaders.Delete(r.token.hash)
	}
	history, err := s.opts.Registry().History(r.Context(), r.key(), limit)
	for n := range history.Changes {
		r.token.redact(&history.Changes[n].Author)
	}
	return history, err
}

package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func (s *Server) getInstanceHistory(r *request) (any, error) {
	text := cmp.Or(r.URL.Query().Get("limit"), strconv.Itoa(api.DefaultHistoryLimit))
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > api.MaxHistoryLimit {
		return nil, plainProblem(http.StatusBadRequest, fmt.Sprintf("limit: found %s, allowed 1 to %d", federation.Quote(text), api.MaxHistoryLimit))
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
	if !r.token.write || r.token.services != nil {
		// With its hash, a lesser role could guess a weak token offline.
		for n, change := range history.Changes {
			history.Changes[n].Author, _, _ = strings.Cut(change.Author, " token ")
		}
	}
	return history, err
}

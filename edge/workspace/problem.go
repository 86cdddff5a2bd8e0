package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

func problem(status int, kind api.ProblemType, title, detail string) *api.Problem {
	return &api.Problem{Type: kind, Title: title, Status: status, Detail: detail}
}

// problemOf converts the errors of documents and of the store. It returns others as they are.
func problemOf(err error) error {
	_, isProblem := errors.AsType[*api.Problem](err)
	_, isFields := errors.AsType[federation.FieldErrors](err)
	problems, invalid := errors.AsType[config.Problems](err)
	switch {
	case err == nil || isProblem || isFields || errors.Is(err, context.Canceled):
		return err
	case invalid:
		p := problem(http.StatusUnprocessableEntity, api.ProblemDocuments, "Invalid Documents", "nothing was changed: "+config.Summary(problems))
		for _, one := range problems {
			p.Problems = append(p.Problems, api.FileProblem(one))
		}
		return p
	case errors.Is(err, bundle.ErrUnusable):
		return problem(http.StatusGone, api.ProblemNoGeneration, "Bundle Cannot Be Used", err.Error())
	case errors.Is(err, bundle.ErrConflict):
		return problem(http.StatusConflict, api.ProblemConflict, "Concurrent Write", "somebody else wrote at the same time: try again")
	case errors.Is(err, bundle.ErrInDoubt):
		return problem(http.StatusGatewayTimeout, api.ProblemInDoubt, "Outcome Unknown", err.Error()+"; when etcd is back, grayfed history or grayfed get secrets shows whether it happened")
	}
	return problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Etcd Unavailable", "the edge cannot use etcd, and nothing was changed: "+err.Error())
}

func heldProblem(workspace, reason string) *api.Problem {
	return problem(http.StatusConflict, api.ProblemHeld, "Workspace Is Not Followed", "nothing was changed in workspace "+workspace+": "+reason)
}

// changedProblem says what another change has done.
func changedProblem(g *federation.Generation, advice string) *api.Problem {
	detail := "nothing was changed: the workspace has no generation; " + advice
	if g.Number != 0 {
		documents := strings.Join(g.Documents, ", ")
		if more := g.Added + g.Changed + g.Removed - len(g.Documents); more > 0 {
			documents += fmt.Sprintf(" and %d more", more)
		}
		detail = fmt.Sprintf("nothing was changed: %s wrote generation %d at %s (%s, message %q), which changes %s; %s",
			cmp.Or(g.Author, "somebody"), g.Number, g.Time.Format(time.RFC3339), g.State, g.Message, cmp.Or(documents, "no document"), advice)
	}
	p := problem(http.StatusConflict, api.ProblemChanged, "Workspace Was Changed", detail)
	if g.Number != 0 {
		p.Generation = new(*g)
	}
	return p
}

package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/federation"
)

func (s *Server) workspaces() *workspace.Manager {
	if s.opts.Workspaces == nil {
		return nil
	}
	return s.opts.Workspaces()
}

func (s *Server) errFolder() error {
	return problem(http.StatusConflict, api.ProblemFolder, "Documents Are Files",
		"edge "+s.opts.Self.ID+" reads its documents from files, so it has no workspaces; set documents: etcd in its edge.yaml")
}

// inEtcd returns a handler for edges whose documents are in etcd. It checks the names in the path.
func inEtcd(serve func(*Server, *workspace.Manager, *request) (any, error)) handlerFunc {
	return func(s *Server, r *request) (any, error) {
		for _, field := range []string{"workspace", "name"} {
			if name, ok := r.vars[field]; ok && !federation.ValidName(name) {
				return nil, federation.FieldErrors{{Field: field, Found: federation.Quote(name), Allowed: "1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit"}}
			}
		}
		if s.workspaces() == nil {
			return nil, s.errFolder()
		}
		result, err := serve(s, s.workspaces(), r)
		if p, ok := errors.AsType[*api.Problem](err); ok && p.Generation != nil {
			r.token.redact(&p.Generation.Client)
		}
		return result, err
	}
}

func getWorkspaces(_ *Server, m *workspace.Manager, r *request) (any, error) {
	all := m.Workspaces()
	for n := range all.Workspaces {
		r.token.redact(&all.Workspaces[n].Newest.Client)
	}
	return all, nil
}

// propose returns the handler of an action. With the query parameter wait, it answers when the
// change is done. The status is 202 while it is not, and 409 if it was reverted.
func propose(action api.Action) handlerFunc {
	return inEtcd(func(s *Server, m *workspace.Manager, r *request) (any, error) {
		patience, err := r.patience()
		if err != nil {
			return nil, err
		}
		outcome, err := s.propose(m, r, action)
		if err != nil || outcome.Progress == nil {
			return outcome, err
		}
		if patience > 0 {
			if later, err := m.Progress(r.Context(), r.vars["workspace"], outcome.Progress.Number, patience); err == nil {
				outcome.Progress = later
			}
		}
		p := outcome.Progress
		r.token.redact(&p.Client)
		if cancelled := action == api.ActionRollback && p.Number == outcome.Plan.Generation; p.State == federation.GenerationReverted && !cancelled {
			reverted := problem(http.StatusConflict, api.ProblemReverted, "Change Was Reverted", p.Reason)
			reverted.Generation = &p.Generation
			return nil, reverted
		}
		if !p.Done {
			r.response.status = http.StatusAccepted
		}
		return outcome, nil
	})
}

// propose keeps one large proposal of each token in memory at a time.
func (s *Server) propose(m *workspace.Manager, r *request, action api.Action) (*api.Outcome, error) {
	value, _ := s.proposers.LoadOrStore(r.token.hash, make(chan struct{}, 1))
	turn := value.(chan struct{})
	if r.ContentLength < 0 || r.ContentLength > api.MaxBody {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	proposal, err := s.readProposal(r)
	if err != nil {
		return nil, err
	}
	return m.Propose(r.Context(), r.vars["workspace"], action, proposal, r.actor)
}

// patience returns the query parameter wait.
func (r *request) patience() (time.Duration, error) {
	text := cmp.Or(r.URL.Query().Get("wait"), "0")
	patience, err := time.ParseDuration(text)
	if err != nil || patience < 0 || patience > api.MaxWait {
		return 0, plainProblem(http.StatusBadRequest, fmt.Sprintf("wait: found %s, allowed a duration up to %s", federation.Quote(text), api.MaxWait))
	}
	return patience, nil
}

func parseGeneration(text string, least int64) (int64, error) {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil || number < least {
		return 0, plainProblem(http.StatusBadRequest, fmt.Sprintf("generation: found %s, allowed a whole number, at least %d", federation.Quote(text), least))
	}
	return number, nil
}

func getHistory(_ *Server, m *workspace.Manager, r *request) (any, error) {
	limit, err := r.historyLimit()
	if err != nil {
		return nil, err
	}
	history, err := m.History(r.Context(), r.vars["workspace"], limit)
	for n := range history.Generations {
		r.token.redact(&history.Generations[n].Client)
	}
	return history, err
}

func getProgress(_ *Server, m *workspace.Manager, r *request) (any, error) {
	number, wrongNumber := parseGeneration(r.vars["generation"], 1)
	patience, wrongWait := r.patience()
	if err := cmp.Or(wrongNumber, wrongWait); err != nil {
		return nil, err
	}
	progress, err := m.Progress(r.Context(), r.vars["workspace"], number, patience)
	if err == nil {
		r.token.redact(&progress.Client)
	}
	return progress, err
}

func (s *Server) getDocuments(r *request) (any, error) {
	name := r.URL.Query().Get("workspace")
	number, err := parseGeneration(cmp.Or(r.URL.Query().Get("generation"), "0"), 0)
	var documents []config.Document
	switch m := s.workspaces(); {
	case err != nil:
	case (name != "" || number != 0) && !federation.ValidName(name):
		err = plainProblem(http.StatusBadRequest, "workspace: found "+federation.Quote(name)+", allowed the name of a workspace")
	case m != nil:
		documents, err = m.Documents(r.Context(), name, number)
	case number != 0:
		err = s.errFolder()
	default:
		documents, err = config.Split("", s.opts.Documents.Files(), nil)
	}
	texts := api.DocumentTexts{Documents: make([]api.DocumentText, len(documents))}
	for n, d := range documents {
		texts.Documents[n] = api.DocumentText{Workspace: d.Workspace, Kind: string(d.Kind), Name: d.Name, Text: d.Text}
	}
	return texts, err
}

func getSecrets(_ *Server, m *workspace.Manager, r *request) (any, error) {
	return r.redactSecrets(m.Secrets(r.vars["workspace"])), nil
}

func (r *request) redactSecrets(all api.Secrets) api.Secrets {
	for n := range all.Secrets {
		r.token.redact(&all.Secrets[n].Client)
	}
	return all
}

func putSecret(s *Server, m *workspace.Manager, r *request) (any, error) {
	var body api.SecretValue
	if err := s.decodeBody(r, api.MaxBody, &body); err != nil {
		return nil, err
	}
	secret, err := m.SetSecret(r.Context(), r.vars["workspace"], r.vars["name"], body.Value, r.actor)
	if err == nil {
		r.token.redact(&secret.Client)
	}
	return secret, err
}

func deleteSecret(_ *Server, m *workspace.Manager, r *request) (any, error) {
	r.response.status = http.StatusNoContent
	return nil, m.DeleteSecret(r.Context(), r.vars["workspace"], r.vars["name"], r.actor)
}

func postReencrypt(_ *Server, m *workspace.Manager, r *request) (any, error) {
	done, err := m.Reencrypt(r.Context(), r.vars["workspace"])
	if err != nil {
		return nil, err
	}
	return r.redactSecrets(*done), nil
}

package release

import (
	"net/http"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// SignTag returns a signed tag for a tester, and logs who has asked for it. client is the caller's address
// and token. The error is an [*api.Problem] or [federation.FieldErrors].
func (m *Manager) SignTag(spec *rollout.Spec, body api.TagRequest, client string) (*api.SignedTag, error) {
	var invalid federation.FieldErrors
	lifetime := time.Duration(body.For)
	if lifetime < time.Second || lifetime > releasetag.MaxLifetime {
		invalid.Add("for", lifetime.String(), "1s to 720h")
	}
	leave, err := releasetag.Link(body.URL, releasetag.Off)
	if err != nil && body.URL != "" {
		invalid.Add("url", federation.Quote(body.URL), "a URL with http or https, without a password")
	}
	conflict := func(detail string) error {
		return &api.Problem{Type: api.ProblemReleaseState, Title: "Cannot Sign", Status: http.StatusConflict, Detail: detail}
	}
	// The documents may have changed since the caller was authorized for spec's workspace.
	declared := m.view.Load().specs[spec.Name]
	switch {
	case invalid.Err() != nil:
		return nil, invalid.Err()
	case declared == nil || declared.Workspace != spec.Workspace:
		return nil, m.undeclared(spec.Name)
	case declared.Access != nil && !declared.Access.Signed:
		return nil, conflict("release " + spec.Name + " accepts no signed tags; add signed: true to its access")
	}
	tag, err := m.opts.TagKeys.Sign(declared.Release, time.Now().Add(lifetime))
	if err != nil {
		return nil, conflict(err.Error())
	}
	m.opts.Log.Info("release tag signed", "release", spec.Name, "expires", tag.Expires(), "client", client,
		"author", shorten(oneLine(body.Author)), "reason", shorten(oneLine(body.Reason)))
	answer := &api.SignedTag{
		Release: spec.Name, Expires: tag.Expires(), Header: tag.Header(), Query: releasetag.Parameter + "=" + tag.Token(),
		LeaveLink: leave, Restricted: declared.Access != nil,
	}
	answer.Link, _ = releasetag.Link(body.URL, tag.Token()) // empty without a URL
	return answer, nil
}

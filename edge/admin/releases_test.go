package admin

import (
	"net/http"
	"testing"

	"github.com/grayfed/grayfed/federation"
)

// The fake's releases belong to the workspace shop.
func TestReleaseCommandsNeedTheWorkspace(t *testing.T) {
	r := newWorkspaceRig(t)
	r.state.mu.Lock()
	r.state.releases = []*federation.Release{{Name: "v2", Fallback: federation.Strict}}
	r.state.mu.Unlock()
	for _, command := range []string{"start", "promote", "pause", "resume", "abort"} {
		line := "POST /v1/releases/v2/" + command
		for _, token := range []string{readToken, usersToken, diffToken, otherToken} {
			r.expect(http.StatusForbidden, token, line, "")
		}
		r.expect(http.StatusOK, shopToken, line, "")
		r.expect(http.StatusOK, writeToken, line, `{"author":"ops","reason":"why","if_generation":3}`)
		r.expect(map[bool]int{true: http.StatusOK, false: http.StatusUnprocessableEntity}[command == "abort"], writeToken, line, `{"percent":5}`)
		r.expect(http.StatusNotFound, writeToken, "POST /v1/releases/v3/"+command, "")
	}
	for _, token := range []string{readToken, usersToken, diffToken, otherToken} {
		r.expect(http.StatusForbidden, token, "POST /v1/releases/v2/tag", `{"for":"2h"}`)
	}
	r.expect(http.StatusOK, shopToken, "POST /v1/releases/v2/tag", `{"for":"2h"}`)
}

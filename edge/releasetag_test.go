package edge

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// guardedDocuments has the release r of users behind the service web, and an API key for each group.
func guardedDocuments(access string) string {
	key := func(group string) string {
		return fmt.Sprintf(`{ name: %s, hash: "sha256:%x", claims: { groups: %[1]s } }`, group, sha256.Sum256([]byte(keyOfGroup(group))))
	}
	return `- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: v1 } } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: web }, spec: {} }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: keys }, spec: { api_keys: { keys: [` + key("beta") + `, ` + key("other") + `] } } }
- { apiVersion: grayfed/v1, kind: Release, metadata: { name: r }, spec: { services: { users: { version: v2 } }, access: ` + access + ` } }
- { id: users, path: "/users/**", upstream: users, tags: trusted }
- { id: web, path: "/web/**", upstream: web, auth: { any: [keys], optional: true } }
- { id: private, path: "/private/**", upstream: users, auth: keys }
`
}

func keyOfGroup(group string) string { return group + strings.Repeat("k", 32) }

// The service web calls users through the other edge, and passes on the header that the path names.
func TestGuardedReleaseAcrossEdges(t *testing.T) {
	f := startFleet(t, 2)
	first, second := f.edges[0], f.edges[1]
	f.serve(0, "users", "v1", nil)
	f.serve(1, "users", "v2", nil)
	f.serve(0, "web", "", func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, "/web/")
		_, _ = io.WriteString(w, second.bodyOf("/users/1", name, r.Header.Get(name)))
	})
	first.apply("default", guardedDocuments("{ claims: { groups: [beta] }, signed: true }"))
	request := api.TagRequest{For: federation.Duration(time.Hour), URL: first.url("/web/baggage"), Author: "ann"}
	tag, err := first.api.SignTag(t.Context(), "r", request)
	must(t, err)
	eventually(t, "the other edge accepts the tag", second.wants("/users/1", tag.Header, "v2"))
	for _, passed := range []string{"x-release-tag", "baggage"} {
		for _, c := range [][3]string{{tag.Header, "other", "v2"}, {"r", "beta", "v2"}, {"r", "other", "v1"}} {
			if got := first.bodyOf("/web/"+passed, "x-release-tag", c[0], "x-api-key", keyOfGroup(c[1])); got != c[2] {
				t.Errorf("web passes on %s, and tag %s of group %s gets %s, want %s", passed, c[0], c[1], got, c[2])
			}
		}
	}

	jar, err := cookiejar.New(nil)
	must(t, err)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, step := range [][2]string{
		{request.URL, "v1"}, {tag.Link, "v2"}, {request.URL, "v2"}, {tag.LeaveLink, "v1"},
		{first.url("/private/1?" + tag.Query), `"status":401`}, {request.URL, "v2"}, // a link is no login, but works in front of one
	} {
		response, err := browser.Get(step[0])
		must(t, err)
		body, _ := io.ReadAll(response.Body)
		if _ = response.Body.Close(); !strings.Contains(string(body), step[1]) {
			t.Errorf("%s: got %s, want %s", step[0], body, step[1])
		}
	}

	explained, err := first.api.Explain(t.Context(), api.ExplainRequest{Path: "/web/", Tag: "r"})
	if must(t, err); explained.RejectedTag != "r" || explained.RejectedTagReason != "not-allowed" {
		t.Errorf("explained as %+v", explained)
	}
	eventually(t, "the log says who has asked for the tag", func() error {
		if log := first.log.String(); !strings.Contains(log, `"msg":"release tag signed"`) || strings.Contains(log, tag.Header[len("r,"):]) {
			return fmt.Errorf("log: %s", log)
		}
		return nil
	})

	first.apply("default", guardedDocuments("{ claims: { groups: [beta] } }"))
	eventually(t, "the other edge refuses the tag", second.wants("/users/1", tag.Header, "v1"))
	_, err = first.api.SignTag(t.Context(), "r", request)
	expectProblem(t, err, api.ProblemReleaseState, "signed: true")
}

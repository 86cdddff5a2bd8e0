package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

func TestWarningsOfUnprotectedPaths(t *testing.T) {
	const head = `
- {apiVersion: grayfed/v1, kind: Service, metadata: {name: users}}
- {apiVersion: grayfed/v1, kind: Authenticator, metadata: {name: a}, spec: {jwt: {issuer: "https://id.test", audiences: [api]}}}
`
	for _, c := range []struct{ protected, other, want string }{
		{"path: /api/**", "path: /api/health", `takes requests from the protected route "p"`},
		{"path: /api/**", "path: /**, priority: 1", `takes requests from the protected route "p"`},
		{"path: /api/**", "path: /api/health, auth: public", ""},
		{"path: /api/**", "path: /api/health, auth: a", ""},
		{"path: /api/**", "path: /**", ""},
		{"path: /api/**, methods: [POST]", "path: /**", "requests there with other methods, headers or query are refused"},
		{"path: /api/**, methods: [POST]", "path: /api/**, methods: [GET]", ""},
		{"path: /api/**, host: api.test", "path: /**", "under other host names"},
		{"path: /api/**, host: api.test", "path: /**, host: www.test", ""},
		{"path: /api/**", "path: /b, headers: {Authorization: {present: true}}", "a condition on the header authorization"},
	} {
		text := head + fmt.Sprintf("- {id: p, upstream: users, auth: a, %s}\n- {id: o, upstream: users, %s}\n", c.protected, c.other)
		docs, err := config.ParseDocuments([]config.File{{Name: "f", Data: []byte(text)}})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(docs.Warnings); (len(docs.Warnings) == 0) != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestWarningsOfAllowLists(t *testing.T) {
	for other, warns := range map[string]bool{"": true, ", auth: public": false, ", addresses: {allow: [10.0.0.0/8]}": false} {
		text := `
- {id: office, upstream: "http://a.test", headers: {x-debug: "1"}, addresses: {allow: [192.0.2.0/24]}}
- {id: rest, upstream: "http://a.test"` + other + "}"
		docs, err := config.ParseDocuments([]config.File{{Name: "f", Data: []byte(text)}})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(docs.Warnings); strings.Contains(got, "are refused") != warns {
			t.Errorf("%q: %s", other, got)
		}
	}
}

package edge

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/grayfed/grayfed/edge/api"
)

func TestAuthenticatorsInEtcd(t *testing.T) {
	f := startFleet(t, 2)
	at := f.edges[0]
	setKey := func(key string) {
		at.setSecret("shop", "keys", fmt.Sprintf(`{"name":"acme","hash":"sha256:%x"}`, sha256.Sum256([]byte(key))))
	}
	authenticator := func(query string) string {
		return "- {apiVersion: grayfed/v1, kind: Authenticator, metadata: {name: keys}, spec: {api_keys: {file: keys, query: " + query + "}}}\n"
	}
	expect := func(path string, want int) {
		t.Helper()
		for _, r := range f.edges {
			eventually(t, path, func() error {
				if status, body, _ := r.get(path, ""); status != want {
					return fmt.Errorf("got %d %s, want %d", status, body, want)
				}
				return nil
			})
		}
	}
	first, second := strings.Repeat("1", 32), strings.Repeat("2", 32)
	public := fmt.Sprintf("- {id: rest, upstream: %q}\n", f.upstream)
	protected := fmt.Sprintf("- {id: a, path: /a/**, upstream: %q, auth: keys}\n", f.upstream)
	setKey(first)
	at.apply("shop", authenticator("key")+protected+public)
	expect("/a?key="+first, 200)
	expect("/a?key="+second, 401)

	// The routes' text stays the same, but they follow the secret and the authenticator.
	setKey(second)
	expect("/a?key="+first, 401)
	expect("/a?key="+second, 200)
	at.apply("shop", authenticator("other"))
	expect("/a?key="+second, 401)
	expect("/a?other="+second, 200)

	conn, err := grpc.NewClient(strings.TrimPrefix(at.url(""), "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	if err := conn.Invoke(t.Context(), "/a/Call", new(emptypb.Empty), new(emptypb.Empty)); grpcstatus.Code(err) != codes.Unauthenticated {
		t.Errorf("a gRPC call without a key: %v", err)
	}

	expectProblem(t, at.trySecret("shop", "keys", "garbage"), api.ProblemDocuments, "line 1")
	at.refuses("blog", api.ActionApply, proposal(fmt.Sprintf("- {id: b, host: b.test, upstream: %q, auth: keys}\n", f.upstream)), api.ProblemDocuments, "of workspace shop")
	at.refuses("shop", api.ActionApply, proposal(strings.Replace(protected, ", auth: keys", "", 1)), api.ProblemRisk, "unprotected")
	pruned := proposal(public)
	pruned.Prune = true
	at.refuses("shop", api.ActionApply, pruned, api.ProblemRisk, "unprotected")
	expect("/a", 401)

	// A wider route that was open before says nothing about the paths that now fall to it.
	for _, open := range []string{"public", "{any: [keys], optional: true}"} {
		rest := authenticator("other") + strings.Replace(public, "}", ", auth: "+open+"}", 1)
		at.apply("shop", rest)
		pruned = proposal(rest)
		pruned.Prune = true
		at.refuses("shop", api.ActionApply, pruned, api.ProblemRisk, "unprotected")
	}
	at.apply("shop", strings.Replace(protected, "auth: keys", "auth: public", 1))
	expect("/a", 200)
}

package admin

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"sync"
	"testing"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

func (m *memory) History(_ context.Context, of federation.Key, _ int) (federation.InstanceHistory, error) {
	return federation.InstanceHistory{Changes: []federation.InstanceChange{{Key: of, Revision: 1}}}, nil
}

func TestHistoryByRole(t *testing.T) {
	endpoint, _ := etcdtest.Start(t)
	tokens := filepath.Join(t.TempDir(), "tokens")
	write(t, tokens, "write "+writeToken+"\nread "+readToken+"\nregister user-service "+usersToken+"\n")
	r := newRegistryRig(t, endpoint, "az1-edge", func(o *Options) { o.TokensFile = tokens })
	for _, path := range []string{"/v1/services/billing/instances/b1", u1} {
		eventually(t, func() error {
			got := r.send(http.MethodPut, path, `{"zone":"az1","address":"10.0.0.7:80","ttl":"10m"}`, "Authorization", "Bearer "+writeToken)
			if got.StatusCode > http.StatusCreated {
				return fmt.Errorf("register: %s %s", got.Status, got.body)
			}
			return nil
		})
	}
	const address = "127.0.0.1"
	named := fmt.Sprintf("%s token %.4x", address, sha256.Sum256([]byte(writeToken)))
	for _, c := range []struct {
		token, path     string
		status, changes int
		author          string
	}{
		{writeToken, "", 200, 2, named},
		{writeToken, "?limit=1", 200, 1, named},
		{writeToken, "?limit=500", 200, 2, named},
		{writeToken, "?limit=501", 400, 0, ""},
		{writeToken, "?limit=0", 400, 0, ""},
		{writeToken, "?limit=all", 400, 0, ""},
		{readToken, "", 200, 2, address},
		{readToken, "/billing/b1", 200, 1, address},
		{readToken, "/billing/none", 200, 0, ""},
		{usersToken, "/user-service", 200, 1, address},
		{usersToken, "/billing", 403, 0, ""},
		{usersToken, "/billing/b1", 403, 0, ""},
		{usersToken, "", 403, 0, ""},
		{"unknown", "", 401, 0, ""},
	} {
		got := r.send(http.MethodGet, "/v1/history/instances"+c.path, "", "Authorization", "Bearer "+c.token)
		var history federation.InstanceHistory
		if err := json.Unmarshal(got.body, &history); err != nil || got.StatusCode != c.status || len(history.Changes) != c.changes {
			t.Errorf("%+v: %s %s", c, got.Status, got.body)
		}
		for _, change := range history.Changes {
			if change.Action != "register" || change.Author != c.author || change.Edge != "az1-edge" {
				t.Errorf("%+v: %+v", c, change)
			}
		}
	}
}

// slowHistory blocks calls for the instance "slow" until they can receive from step twice.
type slowHistory struct {
	Registry
	step chan struct{}
}

func (s slowHistory) History(ctx context.Context, of federation.Key, limit int) (federation.InstanceHistory, error) {
	if of.ID == "slow" {
		<-s.step
		<-s.step
	}
	return s.Registry.History(ctx, of, limit)
}

func TestServiceCannotCrowdOutReadersOfHistory(t *testing.T) {
	tokens, step := filepath.Join(t.TempDir(), "tokens"), make(chan struct{})
	write(t, tokens, "read "+readToken+"\nregister user-service "+usersToken+"\n")
	r := newRig(t, func(o *Options) {
		slow := slowHistory{o.Registry(), step}
		o.TokensFile, o.Registry = tokens, func() Registry { return slow }
	})
	want := func(token, id string, status int) {
		if got := r.send(http.MethodGet, "/v1/history/instances/user-service/"+id, "", "Authorization", "Bearer "+token); got.StatusCode != status {
			t.Errorf("%s: %s, want %d", id, got.Status, status)
		}
	}
	var first sync.WaitGroup
	first.Go(func() { want(usersToken, "slow", http.StatusOK) })
	step <- struct{}{}
	want(usersToken, "second", http.StatusServiceUnavailable)
	want(readToken, "operator", http.StatusOK)
	step <- struct{}{}
	first.Wait()
	want(usersToken, "afterwards", http.StatusOK)
}

package lab

import (
	"testing"

	"github.com/grayfed/grayfed/edge/api"
)

// testDocumentsInEtcd checks that edges in namespaces run the sample documents from etcd, and
// share the key of the secrets.
func testDocumentsInEtcd(t *testing.T, binary string) {
	s := start(t, Options{Binary: binary, Namespaces: true, DocumentsInEtcd: true})
	client, err := s.Client("az3")
	done(t, err)
	defer client.Close()
	history, err := client.History(t.Context(), api.DefaultWorkspace, 2)
	done(t, err)
	if got := history.Generations; len(got) != 1 || got[0].Added != 4 || got[0].InProgress() {
		t.Errorf("the history is %+v, want the four sample documents", got)
	}
	_, err = client.SetSecret(t.Context(), api.DefaultWorkspace, "key", "value") // fails if an edge cannot decrypt it
	done(t, err)
}

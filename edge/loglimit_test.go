package edge

import (
	"fmt"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/logging"
	"github.com/grayfed/grayfed/federation"
)

// TestAllChangesAreLogged: the log tells who changed what, however many changes there are.
func TestAllChangesAreLogged(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	r := start(t, settings(t, "az1", etcd))
	for n := range logging.Burst + 5 {
		id := fmt.Sprintf("u%d", n)
		register(t, r.api, federation.Key{Service: "users", ID: id}, api.Registration{Zone: "az1", Address: "127.0.0.1:9999"})
		line := fmt.Sprintf(`"msg":"instance changed","instance":"users/%s","action":"register","author":"127.0.0.1"`, id)
		eventually(t, "logged", func() error {
			if !strings.Contains(r.log.String(), line) {
				return fmt.Errorf("the log lacks %s", line)
			}
			return nil
		})
	}
}

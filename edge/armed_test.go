package edge

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/failover/consul/consultest"
)

// TestStandbySaysWhetherItIsArmed: without a Consul leader it could not go into service.
func TestStandbySaysWhetherItIsArmed(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	etcd, _ := startEtcd(t)
	p1, p3 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az3", etcd)
	p3.Failover.Role = "standby"
	meet(p1, p3)
	withConsul(cluster, p1, p3)
	one, three := start(t, p1), start(t, p3)
	one.ready()
	three.ready()
	says := func(notArmed, metric string) func() error {
		return func() error {
			status, err := three.api.Failover(t.Context())
			if err != nil || status.Decision == nil || status.Decision.NotArmed != notArmed {
				return fmt.Errorf("it says %s, %w", toJSON(status), err)
			}
			response, err := http.Get("http://" + three.edge.admin.Address().String() + "/metrics")
			if err != nil {
				return err
			}
			defer func() { _ = response.Body.Close() }()
			if text, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(text), "\ngrayfed_failover_standby_armed "+metric+"\n") {
				return fmt.Errorf("the metric is not %s, %w", metric, err)
			}
			return nil
		}
	}
	eventually(t, "it is armed", says("", "1"))
	cluster.Kill(0)
	eventually(t, "it is not armed", says("no Consul leader answers", "0"))
	cluster.Restart(0)
	eventually(t, "it is armed again", says("", "1"))
}

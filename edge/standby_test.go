package edge

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	consulapi "github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover/consul/consultest"
)

// TestStandbyStartsDuringTheLoss: a standby that starts after the primaries have
// died, and etcd with them, has never met them. It goes in all the same, and not
// beside a primary that lives.
func TestStandbyStartsDuringTheLoss(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	etcd, stopEtcd := startEtcd(t)
	p1, p2, p3 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd), failoverSettings(t, "az3", etcd)
	p3.Failover.Role = "standby"
	meet(p1, p2, p3)
	withConsul(cluster, p1, p2, p3)
	one, two := startChild(t, p1), startChild(t, p2)
	one.ready()
	two.ready()
	eventually(t, "the first is in Consul", isInConsul(t, cluster, "az1-edge", 50))
	eventually(t, "the second too", isInConsul(t, cluster, "az2-edge", 50))

	two.kill()
	three := start(t, p3)
	three.ready()
	eventually(t, "one is dead by all means, one lives", func() error {
		status, err := three.api.Failover(t.Context())
		if err != nil {
			return err
		}
		for n, want := range []string{"alive", "dead"} {
			if e := status.Entries[n]; e.Consul != want || e.Gossip != want || e.Probe != want {
				return fmt.Errorf("it knows %s", toJSON(status.Entries))
			}
		}
		return nil
	})
	if status, err := three.api.Failover(t.Context()); err != nil || status.Decision.InService {
		t.Errorf("the standby is in beside a primary: %s, %v", toJSON(status), err)
	}
	three.stop()

	one.kill()
	stopEtcd()
	again := start(t, p3)
	eventually(t, "the standby stands in", again.answers(map[string]int{"203.0.113.3": 50}))
	eventually(t, "in Consul too", isInConsul(t, cluster, "az3-edge", 50))
}

// TestExpiredTokenDoesNotDisarm: the Consul agent of a primary whose token has expired cannot
// report its death. The standby goes into service all the same.
func TestExpiredTokenDoesNotDisarm(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{ACL: true})
	rules, err := os.ReadFile("../deploy/consul/edge-policy.hcl")
	if err != nil {
		t.Fatal(err)
	}
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	p2.Failover.Role = "standby"
	meet(p1, p2)
	withConsul(cluster, p1, p2)
	expiring := cluster.Token("expiring", string(rules))
	for p, token := range map[*config.Bootstrap]string{p1: expiring, p2: cluster.Token("other", string(rules))} {
		p.Consul.TokenFile = filepath.Join(t.TempDir(), "token")
		writeFile(t, p.Consul.TokenFile, token)
	}
	one, two := startChild(t, p1), start(t, p2)
	one.ready()
	two.ready()
	eventually(t, "the primary is in Consul", isInConsul(t, cluster, "az1-edge", 50))

	knows := func(consul string) func() error {
		return func() error {
			status, err := two.api.Failover(t.Context())
			if err == nil && (status.Entries[0].Consul != consul || status.Entries[0].SharePercent != 100) {
				err = fmt.Errorf("it knows %s", toJSON(status.Entries))
			}
			return err
		}
	}
	eventually(t, "the standby believes Consul", knows("alive"))

	acl := cluster.Client(0).ACL()
	self, _, err := acl.TokenReadSelf(&consulapi.QueryOptions{Token: expiring})
	if err == nil {
		_, err = acl.TokenDelete(self.AccessorID, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the standby knows that Consul cannot tell", knows("dead"))
	one.kill()
	eventually(t, "the standby stands in", two.answers(map[string]int{"203.0.113.2": 50}))
	if weight, _ := inConsul(t, cluster, "az1-edge"); weight != 50 {
		t.Errorf("Consul has heard of the death: this test proves nothing")
	}
}

package edge

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover/consul/consultest"
	"github.com/grayfed/grayfed/federation"
)

// withConsul has edges publish their entries there.
func withConsul(c *consultest.Cluster, all ...*config.Bootstrap) {
	for _, p := range all {
		p.Consul = &config.Consul{Address: c.Address(0), Service: "grayfed-gateway"}
	}
}

// inConsul reports an entry's weight in Consul when all its checks pass, else
// 0.
func inConsul(t testing.TB, c *consultest.Cluster, edge string) (weight int, registered bool) {
	t.Helper()
	entries, _, err := c.Client(0).Health().Service("grayfed-gateway", "", false, nil)
	if err != nil {
		return 0, false
	}
	for _, entry := range entries {
		if entry.Service.Meta["edge"] == edge {
			registered = true
			if entry.Checks.AggregatedStatus() == "passing" {
				weight = entry.Service.Weights.Passing
			}
		}
	}
	return weight, registered
}

func isInConsul(t testing.TB, c *consultest.Cluster, edge string, want int) func() error {
	return func() error {
		if got, registered := inConsul(t, c, edge); got != want || !registered {
			return fmt.Errorf("weight of %s in Consul is %d, registered %t, want %d", edge, got, registered, want)
		}
		return nil
	}
}

// TestFailoverByConsul: entries are in Consul, outlive a restart of the agent,
// and the standby goes in when both primaries are gone, and out again when they
// are back.
func TestFailoverByConsul(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	etcd, _ := startEtcd(t)
	p1, p2, p3 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd), failoverSettings(t, "az3", etcd)
	p2.Failover.Weight = 25
	p3.Failover.Role = "standby"
	meet(p1, p2, p3)
	withConsul(cluster, p1, p2, p3)
	one, two, three := startChild(t, p1), startChild(t, p2), start(t, p3)
	one.ready()
	two.ready()
	three.ready()
	both := map[string]int{"203.0.113.1": 50, "203.0.113.2": 25}
	eventually(t, "the first is in Consul", isInConsul(t, cluster, "az1-edge", 50))
	eventually(t, "the second too", isInConsul(t, cluster, "az2-edge", 25))
	eventually(t, "the standby is out there", isInConsul(t, cluster, "az3-edge", 0))
	eventually(t, "DNS answers", three.answers(both))

	cluster.Kill(0)
	eventually(t, "no leader", func() error {
		status, err := three.api.Failover(t.Context())
		if err == nil && (status.Consul.Leader || !status.Consul.Configured || status.Consul.Error == "") {
			err = fmt.Errorf("it says %s", toJSON(status.Consul))
		}
		return err
	})
	eventually(t, "DNS answers without Consul", three.answers(both))
	cluster.Restart(0)
	eventually(t, "registered again", isInConsul(t, cluster, "az1-edge", 50))
	eventually(t, "the leader is back", func() error {
		status, err := three.api.Failover(t.Context())
		if err == nil && (!status.Consul.Leader || status.Entries[0].Consul != "alive" || status.Entries[1].Consul != "alive") {
			err = fmt.Errorf("it says %s", toJSON(status))
		}
		return err
	})

	two.kill()
	eventually(t, "one primary is enough", three.answers(map[string]int{"203.0.113.1": 50}))
	eventually(t, "the standby is out beside a primary", func() error {
		status, err := three.api.Failover(t.Context())
		if err == nil && status.Decision.InService {
			err = fmt.Errorf("it says %s", toJSON(status))
		}
		return err
	})
	one.kill()
	eventually(t, "the standby stands in", three.answers(map[string]int{"203.0.113.3": 50}))
	eventually(t, "in Consul too", isInConsul(t, cluster, "az3-edge", 50))
	eventually(t, "it says so", func() error {
		status, err := three.api.Failover(t.Context())
		if err == nil && (!status.Decision.InService || status.Decision.Since.IsZero() || status.Role != "standby" || status.Entries[2].SharePercent != 100) {
			err = fmt.Errorf("it says %s", toJSON(status))
		}
		return err
	})
	again := startChild(t, p1)
	again.ready()
	eventually(t, "the primary is back, the standby out", three.answers(map[string]int{"203.0.113.1": 50}))
	eventually(t, "in Consul too", isInConsul(t, cluster, "az3-edge", 0))
}

// TestDrainGoesOutFirst: an edge that stops is out of Consul and of the other
// edges' answers, and still serves, before it drains; then it takes its entry
// away.
func TestDrainGoesOutFirst(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	meet(p1, p2)
	withConsul(cluster, p1, p2)
	p1.Shutdown.DrainTimeout = patience
	p1.DNS.TTL = 5 * time.Second        // for so long clients come yet
	p1.Failover.ConsecutiveChecks = 100 // an edge that stands still for twice as long goes out, and then has nothing to leave
	one, two := start(t, p1), start(t, p2)
	one.ready()
	two.ready()
	arrived, held := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/users/slow" {
			close(arrived)
			<-held
		}
		_, _ = io.WriteString(w, "whole")
	}))
	t.Cleanup(server.Close)
	t.Cleanup(release)
	register(t, one.api, federation.Key{Service: "users", ID: "slow"}, api.Registration{
		Zone: "az1", Address: strings.TrimPrefix(server.URL, "http://"), Version: "v1",
	})
	eventually(t, "served", one.wants("/users/1", "", "whole"))
	eventually(t, "the second is in", isIn(t, two.api))
	eventually(t, "both are in", two.answers(map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}))
	eventually(t, "in Consul too", isInConsul(t, cluster, "az1-edge", 50))
	answered := make(chan string, 1)
	go func() {
		status, body, _ := one.get("/users/slow", "")
		answered <- fmt.Sprint(status, " ", body)
	}()
	<-arrived
	stopped := make(chan struct{})
	go func() {
		one.stop()
		close(stopped)
	}()
	select {
	case <-one.edge.failover.Left():
	case <-time.After(patience):
		t.Fatal("it does not know that it is out")
	}
	if weight, registered := inConsul(t, cluster, "az1-edge"); weight != 0 || !registered {
		t.Errorf("it believes to be out, and Consul has it with weight %d, registered %t", weight, registered)
	}
	if status, body, _ := one.get("/users/1", ""); status != http.StatusOK {
		t.Errorf("who was sent there just before gets %d %s", status, body)
	}
	eventually(t, "out of the other's answers", two.answers(map[string]int{"203.0.113.2": 50}))
	select {
	case <-stopped:
		t.Error("stopped with a request in flight")
	default:
	}
	release()
	if got := <-answered; got != "200 whole" {
		t.Errorf("the request in flight got %s", got)
	}
	<-stopped
	eventually(t, "its entry is taken away", func() error {
		if _, registered := inConsul(t, cluster, "az1-edge"); registered {
			return errors.New("still registered")
		}
		return nil
	})
}

// TestMaintenance: operators take an edge out by Consul's maintenance mode, and every edge
// answers without it, this one too.
func TestMaintenance(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	meet(p1, p2)
	withConsul(cluster, p1, p2)
	one, two := start(t, p1), start(t, p2)
	both := map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}
	eventually(t, "both are in", two.answers(both))
	eventually(t, "in Consul too", isInConsul(t, cluster, "az1-edge", 50))
	agent := cluster.Client(0).Agent()
	if err := agent.EnableServiceMaintenance("grayfed-gateway-az1-edge", "new disks"); err != nil {
		t.Fatal(err)
	}
	for _, e := range []*running{one, two} {
		eventually(t, "it is out", e.answers(map[string]int{"203.0.113.2": 50}))
	}
	if status, err := one.api.Failover(t.Context()); err != nil || !strings.Contains(status.Decision.Reason, "maintenance") {
		t.Errorf("it says %s, %v", toJSON(status.Decision), err)
	}
	if err := agent.DisableServiceMaintenance("grayfed-gateway-az1-edge"); err != nil {
		t.Fatal(err)
	}
	for _, e := range []*running{one, two} {
		eventually(t, "it is back", e.answers(both))
	}
}

// TestConsulHoldsNothingUp: an agent that does not answer keeps no edge from
// being ready, in DNS or stopped.
func TestConsulHoldsNothingUp(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	p := failoverSettings(t, "az1", etcd)
	p.Consul = &config.Consul{Address: "http://127.0.0.1:1", Service: "grayfed-gateway"}
	e := start(t, p)
	e.ready()
	eventually(t, "in DNS", e.answers(map[string]int{"203.0.113.1": 50}))
	eventually(t, "it says so", func() error {
		status, err := e.api.Failover(t.Context())
		if err == nil && (status.Consul.Error == "" || status.Consul.Registered || status.Consul.ConfirmedMS != -1) {
			err = fmt.Errorf("it says %s", toJSON(status.Consul))
		}
		return err
	})
	e.stop()
}

// TestWhereConsulChecks: what the settings say, else the health listener, else
// the admin listener.
func TestWhereConsulChecks(t *testing.T) {
	for _, c := range []struct{ health, url, want string }{
		{"", "", "http://127.0.0.1:ADMIN/v1/failover/check"},
		{"127.0.0.3:0", "", "http://127.0.0.3:HEALTH/v1/failover/check"},
		{"0.0.0.0:0", "", "http://127.0.0.1:HEALTH/v1/failover/check"},
		{"127.0.0.3:0", "https://10.0.0.1:9081/v1/failover/check", "https://10.0.0.1:9081/v1/failover/check"},
	} {
		p := failoverSettings(t, "az1", "http://127.0.0.1:1")
		p.Consul = &config.Consul{Address: "http://127.0.0.1:1", Service: "grayfed-gateway", CheckURL: c.url}
		p.Admin.HealthAddress = c.health
		e, err := New(t.Context(), Options{Bootstrap: p, Output: io.Discard})
		if err != nil {
			t.Fatal(err)
		}
		port := func(a net.Addr) string { return strconv.Itoa(a.(*net.TCPAddr).Port) }
		want := strings.Replace(c.want, "ADMIN", port(e.admin.Address()), 1)
		if health := e.admin.HealthAddress(); health != nil {
			want = strings.Replace(want, "HEALTH", port(health), 1)
		}
		if got := e.checkURL(); got != want {
			t.Errorf("health listener %q, check_url %q: %s, want %s", c.health, c.url, got, want)
		}
		if err := e.opened.run(); err != nil {
			t.Error(err)
		}
	}
}

package edge

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/grayfed/grayfed/edge/addressguard"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// TestNothingReachesTheFederationItself registers its own ports, in many spellings and through
// every source.
func TestNothingReachesTheFederationItself(t *testing.T) {
	store, err := etcdtest.Run(t.TempDir(), func(c *embed.Config) {
		client := []url.URL{{Scheme: "http", Host: "127.0.0.1:" + freePort(t)}}
		peer := []url.URL{{Scheme: "http", Host: "127.0.0.1:" + freePort(t)}}
		c.ListenClientUrls, c.AdvertiseClientUrls, c.ListenPeerUrls, c.AdvertisePeerUrls = client, client, peer, peer
		c.InitialCluster = c.InitialClusterFromName(c.Name)
	})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	endpoint := "http://" + etcdtest.Address(store)

	// The port of an edge that tells whether anything connects.
	trap, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	reached := make(chan string, 1)
	go func() {
		for {
			conn, err := trap.Accept()
			if err != nil {
				close(reached)
				return
			}
			select {
			case reached <- conn.LocalAddr().String():
			default:
			}
			_ = conn.Close()
		}
	}()
	defer func() {
		_ = trap.Close()
		if at, any := <-reached; any {
			t.Errorf("something connected to %s", at)
		}
	}()

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	registerEdge(t, client, trap.Addr().String(), "443")

	other := settings(t, "az2", endpoint)
	other.Admin.HealthAddress = "0.0.0.0:0"
	two := start(t, other)
	two.ready()

	p := settings(t, "az1", endpoint)
	p.Registration.AllowedCIDRs = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	hidden := freePort(t) // such as etcd's --listen-client-http-urls
	p.Registration.DeniedAddresses = []string{":" + hidden, "10.7.0.0/16"}
	p.Failover, p.DNS = config.DefaultFailover(), &config.DNS{Address: "127.0.0.1:" + freePort(t), Domain: "edges.test"}
	writeFile(t, p.Documents, testDocuments+fmt.Sprintf(`
---
- { id: name, path: /name, upstream: "http://localhost:%[1]s" }
- { id: literal, path: /literal, upstream: "http://127.0.0.1:%[1]s" }
- { id: mapped, path: /mapped, upstream: "http://[::ffff:127.0.0.1]:%[1]s" }
- { id: health, path: /metrics, upstream: "http://%[2]s" }
`, portOf(trap.Addr()), "127.0.0.1:"+portOf(two.edge.admin.HealthAddress())))
	one := start(t, p)
	one.ready()

	ports := map[string]string{
		"an edge": portOf(trap.Addr()), "its admin API": portOf(one.edge.admin.Address()), "its data port": portOf(one.edge.data.mainListener().Address()),
		"its gossip": p.Gossip.Bind[len("127.0.0.1:"):], "its name server": p.DNS.Address[len("127.0.0.1:"):],
		"the other's health port": portOf(two.edge.admin.HealthAddress()), "the other's data port": portOf(two.edge.data.mainListener().Address()),
		"a port that no API names": hidden, "etcd": store.Clients[0].Addr().String()[len("127.0.0.1:"):], "etcd for peers": store.Peers[0].Addr().String()[len("127.0.0.1:"):],
	}
	var addresses []string
	hosts := []string{"127.0.0.1", "127.1.2.3", "0.0.0.0", "[::1]", "[::]", "[::ffff:127.0.0.1]", "[::FFFF:7f00:1]", "[0:0:0:0:0:ffff:127.9.9.9]", "[64:ff9b::7f00:1]", "[2002:7f00:1::]"}
	for n := range 102 {
		hosts = append(hosts, fmt.Sprintf("127.%d.%d.%d", n, 255-n, 7*n%256))
	}
	for _, port := range ports {
		for _, host := range hosts {
			addresses = append(addresses, host+":"+port)
		}
	}
	machine, err := addressguard.MachineAddresses()
	if err != nil {
		t.Fatal(err)
	}
	for _, addr := range machine { // the health port listens on all of them
		addresses = append(addresses, net.JoinHostPort(addr.String(), ports["the other's health port"]))
	}
	for _, host := range []string{"169.254.169.254", "[::ffff:a9fe:a9fe]", "[64:ff9b::169.254.169.254]", "[fd00:ec2::23]", "[fd20:ce::254]", "[fe80::1]"} {
		addresses = append(addresses, host+":80")
	}
	addresses = append(addresses, "10.7.1.1:80")

	// By the API, and by a record that somebody writes to etcd.
	var records []clientv3.Op
	for n, address := range addresses {
		key := federation.Key{Service: "users", ID: fmt.Sprintf("i%d", n)}
		if _, err := one.api.Register(t.Context(), key, api.Registration{Zone: "az1", Address: address, Version: "v1"}, api.WriteOptions{}); err == nil {
			t.Errorf("%s could be registered", address)
		}
		record, err := federation.EncodeInstance(&federation.Instance{
			Key: key, Locality: federation.Locality{Zone: "az1", Region: "east"}, Address: address, Version: "v1", Weight: 100,
			Owner: "az1-edge", Stamp: federation.Stamp{Lamport: uint64(n + 1), Origin: "az1-edge"},
		})
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, clientv3.OpPut(p.Etcd.Prefix+"v1/instances/"+key.String(), string(record)))
	}
	for some := range slices.Chunk(records, 100) {
		if _, err := client.Txn(t.Context()).Then(some...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range []*running{one, two} {
		eventually(t, "all records are known", func() error {
			if n := len(r.edge.catalog.Snapshot().Service("users").Endpoints); n != len(addresses) {
				return fmt.Errorf("%d of %d", n, len(addresses))
			}
			return nil
		})
	}
	for _, e := range one.edge.catalog.Snapshot().Service("users").Endpoints {
		if !e.Denied() {
			t.Errorf("%s is allowed", e.Address)
		}
	}
	t.Logf("%d addresses tried", len(addresses))
	for range 20 {
		if status, body, _ := one.get("/users/1", ""); status != http.StatusServiceUnavailable {
			t.Fatalf("a request got %d %s", status, body)
		}
	}
	for _, path := range []string{"/name", "/literal", "/mapped", "/metrics"} {
		if status, body, _ := one.get(path, ""); status != http.StatusServiceUnavailable {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
	list, err := one.api.Instances(t.Context(), "users")
	if err != nil || !strings.Contains(list.Instances[0].Health.Reason, "its address is denied") || list.Instances[0].Usable {
		t.Errorf("shown as %s, error %v", toJSON(list.Instances[0]), err)
	}
	if !strings.Contains(one.log.String(), `"reason":"listener of edge az9-edge"`) {
		t.Error("the log does not say why")
	}
}

// registerEdge writes the record of an edge with a listener, and a DNS entry at a port of
// 127.0.0.1. It returns the record's key.
func registerEdge(t *testing.T, etcd *clientv3.Client, listener, entryPort string) (key string) {
	t.Helper()
	key = config.DefaultBootstrap().Etcd.Prefix + "v1/edges/az9-edge"
	record := fmt.Sprintf(`{"schema":1,"id":"az9-edge","zone":"az9","incarnation":1,"listeners":"10.9.9.9:80 %s",
		"entry":{"role":"primary","addresses":["127.0.0.1"],"port":%s,"weight":1}}`, listener, entryPort)
	if _, err := etcd.Put(t.Context(), key, record); err != nil {
		t.Fatal(err)
	}
	return key
}

func portOf(address net.Addr) string {
	_, port, _ := net.SplitHostPort(address.String())
	return port
}

// TestAddressPolicyFollowsEdges: an instance gets nothing while an edge listens at its address,
// and requests again when that one is gone. The address of an edge's DNS entry may be a load
// balancer's that also leads to instances.
func TestAddressPolicyFollowsEdges(t *testing.T) {
	etcd, _ := startEtcd(t)
	one := start(t, settings(t, "az1", etcd))
	one.ready()
	server := one.instance("a", "v1")
	eventually(t, "it serves", one.wants("/users/1", "", "a"))

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{etcd}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "balancer") }))
	defer balancer.Close()
	key := registerEdge(t, client, server.Listener.Addr().String(), portOf(balancer.Listener.Addr()))
	eventually(t, "it gets nothing", func() error {
		if status, body, _ := one.get("/users/1", ""); status != http.StatusServiceUnavailable {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
	register(t, one.api, federation.Key{Service: "users", ID: "b"}, api.Registration{Zone: "az1", Address: balancer.Listener.Addr().String(), Version: "v1"})
	eventually(t, "the entry's address serves", one.wants("/users/1", "", "balancer"))
	if _, err := client.Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it serves again", one.wants("/users/1", "", "a"))
}

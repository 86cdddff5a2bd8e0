package edge

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// cable is a way to etcd that can be cut.
type cable struct {
	listener net.Listener
	ending   sync.WaitGroup

	mu    sync.Mutex
	ends  []net.Conn // mu
	isCut bool       // mu
	to    string     // mu
}

func newCable(t *testing.T, to string) *cable {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &cable{listener: listener, to: to}
	c.ending.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			c.mu.Lock()
			to := c.to
			c.mu.Unlock()
			if far, err := net.Dial("tcp", to); err != nil {
				_ = near.Close()
			} else {
				c.join(near, far)
			}
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		c.cut()
		c.ending.Wait()
	})
	return c
}

func (c *cable) join(near, far net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ends = append(c.ends, near, far)
	if c.isCut {
		_, _ = near.Close(), far.Close()
		return
	}
	for _, way := range [][2]net.Conn{{near, far}, {far, near}} {
		c.ending.Go(func() {
			_, _ = io.Copy(way[0], way[1])
			_, _ = way[0].Close(), way[1].Close()
		})
	}
}

func (c *cable) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = true
	for _, end := range c.ends {
		_ = end.Close()
	}
}

// connect leads new connections to an address, also after a cut.
func (c *cable) connect(to string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.to, c.isCut = to, false
}

// An edge that alone has lost etcd still hears its instances and knows a
// neighbour that has it; what is drained there takes no requests any more.
func TestAnEdgeAloneWithoutEtcd(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	way := newCable(t, strings.TrimPrefix(etcd, "http://"))
	first, second := settings(t, "az1", "http://"+way.listener.Addr().String()), settings(t, "az3", etcd)
	// Of another region, so that it adopts nothing by probing.
	second.Region = "south"
	first.Gossip.Peers, second.Gossip.Peers = []string{second.Gossip.Bind}, []string{first.Gossip.Bind}
	a, b := start(t, first), start(t, second)
	a.ready()
	b.ready()
	a.instance("heard", "v1")
	a.instance("silent", "v1")
	for _, edge := range []*running{a, b} {
		eventually(t, "each edge has them", func() error {
			list, err := edge.api.Instances(t.Context(), "users")
			if err == nil && len(list.Instances) != 2 {
				err = errors.New(toJSON(list))
			}
			return err
		})
	}
	way.cut()
	heard := federation.Key{Service: "users", ID: "heard"}
	owners := func() (map[string]string, error) {
		list, err := b.api.Instances(t.Context(), "users")
		owners := make(map[string]string)
		for _, i := range list.Instances {
			owners[i.ID] = i.Owner
		}
		return owners, err
	}
	eventually(t, "a heartbeat reaches an edge that has etcd", func() error {
		if _, err := a.api.Heartbeat(t.Context(), heard); err != nil {
			t.Fatalf("heartbeat at the edge without etcd: %v", err)
		}
		got, err := owners()
		if err == nil && got["heard"] != "az3-edge" {
			err = fmt.Errorf("owners %v", got)
		}
		return err
	})
	if got, err := owners(); err != nil || got["silent"] != "az1-edge" {
		t.Errorf("owners %v, %v: what nobody heard of was adopted too", got, err)
	}
	for _, id := range []string{"heard", "silent"} {
		if _, err := a.api.Update(t.Context(), federation.Key{Service: "users", ID: id}, federation.InstanceUpdate{Draining: new(true)}, api.WriteOptions{}); err != nil {
			t.Errorf("drain of %s: %v", id, err)
		}
	}
	eventually(t, "nothing is sent to what drains", func() error {
		if status, body, _ := a.get("/users/1", ""); status != http.StatusServiceUnavailable {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
}

// TestIsolatedEdge: an edge has lost etcd and all other edges, and instances still reach it. It
// sends their heartbeats on to other edges, which would remove the instances else.
func TestIsolatedEdge(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	way := newCable(t, strings.TrimPrefix(etcd, "http://"))
	first, second := settings(t, "az1", "http://"+way.listener.Addr().String()), settings(t, "az2", etcd)
	first.Gossip.Peers = []string{second.Gossip.Bind}
	first.Gossip.KeyFile = filepath.Join(t.TempDir(), "keys")
	second.Gossip.KeyFile = first.Gossip.KeyFile
	writeFile(t, first.Gossip.KeyFile, strings.Repeat("01", 32))
	a, b := start(t, first), start(t, second)
	a.ready()
	b.ready()
	a.instance("u1", "v1")
	key := federation.Key{Service: "users", ID: "u1"}
	eventually(t, "both edges have it", func() error { _, err := b.api.Instance(t.Context(), key); return err })
	way.cut()
	if _, err := a.edge.gossip.SetKeys([][]byte{[]byte("another key, which b cannot read")}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the isolated edge says so", func() error {
		_, err := a.api.Heartbeat(t.Context(), key)
		if problem, ok := errors.AsType[*api.Problem](err); !ok || problem.Status != http.StatusServiceUnavailable || !strings.Contains(problem.Detail, "isolated") {
			return fmt.Errorf("heartbeat: %w", err)
		}
		return nil
	})
	if err := a.wants("/users/1", "", "u1")(); err != nil {
		t.Errorf("the isolated edge: %v", err)
	}
	eventually(t, "the other edge takes it over", func() error {
		i, err := b.api.Heartbeat(t.Context(), key)
		if err == nil && (i == nil || i.Owner != b.edge.self.ID) {
			err = errors.New(toJSON(i))
		}
		return err
	})
	if strings.Contains(b.log.String(), `"msg":"instance changed"`) {
		t.Error("the log says that somebody has asked for it")
	}
}

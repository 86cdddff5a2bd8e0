package edge

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// TestRejectedHeartbeatsLoseNoRequests: the token of living instances is removed for several
// times their TTL. All stay in use, except one that dies, and end as they were when the token
// is back.
func TestRejectedHeartbeatsLoseNoRequests(t *testing.T) {
	t.Parallel()
	const operator, program = "operator-0123456789", "program-0123456789"
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	p.Admin.TokensFile = filepath.Join(t.TempDir(), "tokens")
	both := "write " + operator + "\nwrite " + program + "\n"
	writeFile(t, p.Admin.TokensFile, both)
	r := start(t, p)
	client := func(token string) *api.Client {
		c, err := api.NewClient(api.ClientOptions{URL: "http://" + r.edge.admin.Address().String(), Token: token})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	r.api = client(operator)
	r.ready()

	ids := []string{"u1", "u2", "u3"}
	servers := make(map[string]*httptest.Server)
	var beating sync.WaitGroup
	defer beating.Wait()
	stop := make(chan struct{})
	defer close(stop)
	for _, id := range ids {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, id) }))
		defer server.Close()
		servers[id] = server
		key := federation.Key{Service: "users", ID: id}
		ttl := federation.Duration(5 * time.Second) // a busy machine may stand still
		instance := client(program)
		write(t, "register "+id, func() error {
			_, err := instance.Register(t.Context(), key, api.Registration{
				Zone: "az1", Address: strings.TrimPrefix(server.URL, "http://"), Version: "v1", TTL: &ttl,
			}, api.WriteOptions{})
			return err
		})
		beating.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(200 * time.Millisecond):
					_, _ = instance.Heartbeat(t.Context(), key)
				}
			}
		})
	}
	// stale waits until so many instances are stale, and checks that all are there and that
	// requests succeed meanwhile.
	stale := func(want int) {
		t.Helper()
		eventually(t, fmt.Sprintf("%d stale instances", want), func() error {
			if status, body, _ := r.get("/users/1", ""); status != http.StatusOK {
				t.Fatalf("a request got %d %s", status, body)
			}
			list, err := r.api.Instances(t.Context(), "users")
			if err != nil {
				return err
			}
			found := 0
			for _, i := range list.Instances {
				if i.Stale {
					found++
				}
			}
			if len(list.Instances) != len(ids) {
				t.Fatalf("instances were removed: %s", toJSON(list))
			}
			if found != want {
				return errors.New(toJSON(list))
			}
			return nil
		})
	}
	eventually(t, "the edge knows them", func() error {
		if n := r.edge.catalog.Snapshot().Instances; n != len(ids) {
			return fmt.Errorf("%d instances", n)
		}
		if status, body, _ := r.get("/users/1", ""); status != http.StatusOK {
			return errors.New(body)
		}
		return nil
	})
	stale(0)
	writeFile(t, p.Admin.TokensFile, "write "+operator+"\n")
	stale(len(ids))
	servers["u1"].Close()
	eventually(t, "the dead one gets no requests", func() error {
		i, err := r.api.Instance(t.Context(), federation.Key{Service: "users", ID: "u1"})
		if err == nil && i.Usable {
			err = errors.New(toJSON(i))
		}
		return err
	})
	stale(len(ids))
	writeFile(t, p.Admin.TokensFile, both)
	stale(0)
	list, err := r.api.LatestEvents(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	told := make(map[api.EventType]bool)
	for _, e := range list.Events {
		told[e.Type] = true
	}
	if !told[api.EventInstanceStale] || !told[api.EventInstanceResumed] || told[api.EventInstanceExpired] {
		t.Errorf("events %v", told)
	}
}

// TestAddressOfAnotherProgram: the last instance of a service dies without a word, and a program
// of another service gets its address. That one is healthy, but requests are not for it.
func TestAddressOfAnotherProgram(t *testing.T) {
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	p.Health.Probe.Interval = 100 * time.Millisecond
	r := start(t, p)
	r.ready()
	var down atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	register := func(key federation.Key) {
		ttl := federation.Duration(5 * time.Second)
		write(t, "register "+key.String(), func() error {
			_, err := r.api.Register(t.Context(), key, api.Registration{
				Zone: "az1", Address: strings.TrimPrefix(server.URL, "http://"), Version: "v1", TTL: &ttl,
			}, api.WriteOptions{})
			return err
		})
	}
	first := federation.Key{Service: "users", ID: "u1"}
	register(first)
	down.Store(true)
	eventually(t, "the dead one is ejected", func() error {
		list, err := r.api.LatestEvents(t.Context())
		if err == nil && !slices.ContainsFunc(list.Events, func(e api.Event) bool { return e.Type == api.EventInstanceEjected }) {
			err = errors.New(toJSON(list))
		}
		return err
	})
	down.Store(false)
	register(federation.Key{Service: "billing", ID: "b1"})
	eventually(t, "the dead one is removed", func() error {
		i, err := r.api.Instance(t.Context(), first)
		if problem, ok := errors.AsType[*api.Problem](err); ok && problem.Status == http.StatusNotFound {
			return nil
		}
		return cmp.Or(err, errors.New(toJSON(i)))
	})
}

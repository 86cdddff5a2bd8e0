package consul

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul/consultest"
)

// An agent that hangs takes a registration in once it continues, whatever has
// become of who sent it. An edge that ends meanwhile leaves nothing behind.
func TestNothingIsLeftByAnAgentThatHangs(t *testing.T) {
	t.Parallel()
	cluster := consultest.Start(t, 1, consultest.Options{})
	client := cluster.Client(0)
	for _, edge := range []string{"a", "b", "c"} { // the order that the agent takes is chance
		cluster.Freeze(0)
		e := start(t, Options{Address: cluster.Address(0), Entry: entryOf(edge, failover.Primary)})
		until(t, "the registration is in flight", func() bool { return e.counters.registrations.Load() > 0 })
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			e.stop()
		}()
		select {
		case <-ended: // it did not wait
		case <-time.After(leaveTimeout + time.Second):
		}
		cluster.Thaw(0)
		<-ended
		// One that comes later has its turn after what came before.
		later := start(t, Options{Address: cluster.Address(0), Entry: entryOf("later", failover.Primary)})
		later.sees("later", 50, false)
		later.missing(edge)
		later.stop()
		if local, err := client.Agent().Services(); err != nil || local[serviceID(defaultService, edge)] != nil {
			t.Errorf("of %s the agent still holds %+v, %v", edge, local, err)
		}
	}
}

// An edge tells an agent that refuses, or that may yet take what it did not
// answer, once more that its entry is to go.
func TestLeavingIsSaidAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		unanswered bool
		refusals   int64
		least      int64
	}{
		"taken":      {least: 1},
		"refused":    {refusals: 2, least: 3},
		"unanswered": {unanswered: true, least: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var said int64
			p, err := New(Options{Address: "http://127.0.0.1:1", Entry: entryOf("a", failover.Primary)})
			if err != nil {
				t.Fatal(err)
			}
			asks(func(w http.ResponseWriter, r *http.Request) {
				if !strings.Contains(r.URL.Path, "/deregister/") {
					t.Errorf("%s: it was asked %s", name, r.URL)
				}
				if said++; said <= c.refusals {
					http.Error(w, "No cluster leader", http.StatusInternalServerError)
				}
			})(p)
			p.unanswered = c.unanswered
			_ = p.leave(t.Context())
			if said < c.least || !c.unanswered && said != c.least {
				t.Errorf("%s: said %d times, want %d", name, said, c.least)
			}
		})
	}
}

package edge

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

const testDomain = "example.test"

// failoverSettings are those of an edge with an entry, which answers DNS. Its
// clients reach it at an address of its own.
func failoverSettings(t testing.TB, zone, etcd string) *config.Bootstrap {
	t.Helper()
	p := settings(t, zone, etcd)
	p.Failover = config.DefaultFailover()
	f := p.Failover
	f.CheckInterval, f.ConsecutiveChecks, f.Hold, f.Steps, f.StepInterval = 100*time.Millisecond, 3, 100*time.Millisecond, []int{100}, 100*time.Millisecond
	f.Addresses, f.Port = []netip.Addr{netip.MustParseAddr("203.0.113." + strings.TrimPrefix(zone, "az"))}, 443
	p.DNS = &config.DNS{Address: "127.0.0.1:0", Domain: testDomain}
	p.Shutdown.DrainTimeout = 5 * time.Second
	return p
}

// meet has edges know each other.
func meet(all ...*config.Bootstrap) {
	for _, p := range all {
		for _, other := range all {
			if other != p {
				p.Gossip.Peers = append(p.Gossip.Peers, other.Gossip.Bind)
			}
		}
	}
}

// srv asks an edge's DNS for all edges: the weight of each by its address.
func (r *running) srv() (map[string]int, error) {
	query := new(wire.Msg)
	query.SetQuestion("_http._tcp.gateway."+testDomain+".", wire.TypeSRV)
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	answer, _, err := (&wire.Client{Net: "tcp", Timeout: patience}).ExchangeContext(ctx, query, r.edge.dnsServer.Address().String())
	if err != nil {
		return nil, err
	}
	if answer.Rcode == wire.RcodeSuccess && len(answer.Answer) == 0 {
		r.t.Fatalf("an empty answer: %s", answer)
	}
	weights, addresses := make(map[string]int), make(map[string]string)
	for _, record := range answer.Extra {
		if a, ok := record.(*wire.A); ok {
			addresses[a.Hdr.Name] = a.A.String()
		}
	}
	for _, record := range answer.Answer {
		if srv, ok := record.(*wire.SRV); ok {
			weights[addresses[srv.Target]] = int(srv.Weight)
		}
	}
	return weights, nil
}

// answers returns a check that DNS answers with these weights.
func (r *running) answers(want map[string]int) func() error {
	return func() error {
		got, err := r.srv()
		if err == nil && !maps.Equal(got, want) {
			status, _ := r.api.Failover(r.t.Context())
			err = fmt.Errorf("answered %v, want %v; it knows %s", got, want, toJSON(status))
		}
		return err
	}
}

// TestEntryOnceReady: an edge that is ready does not wait for its next heartbeat to say so, as
// the DNS of the first edges of a federation fails queries until then.
func TestEntryOnceReady(t *testing.T) {
	p := failoverSettings(t, "az1", "http://127.0.0.1:1")
	p.Failover.CheckInterval, p.Failover.Hold, p.Failover.StepInterval = time.Minute, time.Minute, time.Minute
	e, err := New(t.Context(), Options{Bootstrap: p, Output: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = e.failover.Run(ctx) })
	state := func(want federation.EntryState, answered int) func() error {
		return func() error {
			if p := e.failover.Snapshot(); p.Decision.State != want || len(p.Shares) != answered || p.Since.IsZero() {
				return fmt.Errorf("it is %s, and DNS answers %v", p.Decision.State, p.Shares)
			}
			return nil
		}
	}
	eventually(t, "an edge that starts is not answered", state(federation.EntryNotReady, 0))
	close(e.hasView)
	eventually(t, "one that is ready is answered", state(federation.EntryWaiting, 1))
	stop()
	running.Wait()
	if err := e.opened.run(); err != nil {
		t.Error(err)
	}
}

// TestFailoverWithoutConsul: edges know of each other's entries by gossip
// alone, with what each asks for, and drop one that is killed or frozen.
func TestFailoverWithoutConsul(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	p1, p2, p3 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd), failoverSettings(t, "az3", etcd)
	p2.Failover.Weight = 25
	p3.Failover.Role = "standby"
	meet(p1, p2, p3)
	one, two, three := start(t, p1), startChild(t, p2), start(t, p3)
	one.ready()
	two.ready()
	three.ready()
	both := map[string]int{"203.0.113.1": 50, "203.0.113.2": 25}
	eventually(t, "the first is in", isIn(t, one.api))
	eventually(t, "the second is in", isIn(t, two.api))
	eventually(t, "both primaries are answered", one.answers(both))
	eventually(t, "and by the standby", three.answers(both))

	frozen := time.Now()
	two.signal(syscall.SIGSTOP)
	eventually(t, "the frozen edge is dropped", one.answers(map[string]int{"203.0.113.1": 50}))
	eventually(t, "gossip and probes have missed it", func() error {
		status, err := one.api.Failover(t.Context())
		if err == nil && (len(status.Entries) != 3 || status.Entries[1].Probe != "dead" || status.Entries[1].Gossip != "dead") {
			err = fmt.Errorf("it knows %s", toJSON(status))
		}
		return err
	})
	eventually(t, "it was frozen for so long that it starts again", func() error {
		if left := 2*time.Duration(p2.Failover.ConsecutiveChecks)*p2.Failover.CheckInterval - time.Since(frozen); left >= 0 {
			return fmt.Errorf("%s are left", left)
		}
		return nil
	})
	two.signal(syscall.SIGCONT)
	eventually(t, "it has gone out and in", func() error {
		status, err := two.api.Failover(t.Context())
		if err == nil && (!status.Decision.InService || !status.Decision.Since.After(frozen)) {
			err = fmt.Errorf("it says %s", toJSON(status.Decision))
		}
		return err
	})
	eventually(t, "it is back", one.answers(both))
	eventually(t, "the standby knows", three.answers(both))

	two.kill()
	eventually(t, "the killed edge is dropped", one.answers(map[string]int{"203.0.113.1": 50}))
	one.stop()
	// Nobody lives that may be answered: what is known is, and no standby goes
	// in that no Consul leader has told to.
	eventually(t, "no answer is empty", func() error {
		status, err := three.api.Failover(t.Context())
		for n := 0; err == nil && n < 2; n++ {
			if e := status.Entries[n]; e.Gossip == "dead" && e.Probe == "dead" {
				continue
			}
			err = fmt.Errorf("it knows %s", toJSON(status))
		}
		return err
	})
	eventually(t, "the killed primary is answered, as it may only be cut off from here", three.answers(map[string]int{"203.0.113.2": 25}))
	if status, err := three.api.Failover(t.Context()); err != nil || status.Decision.InService {
		t.Errorf("the standby is in: %s, %v", toJSON(status), err)
	}
}

// TestStopsOnceNobodyIsSentThere: both edges have been started and are held out, so DNS answers
// both. One that stops then serves until the other knows, as one that is in service does.
func TestStopsOnceNobodyIsSentThere(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	p1.Failover.Hold, p2.Failover.Hold = time.Hour, time.Hour
	p1.DNS.TTL = 3 * time.Second // the machine may stand still meanwhile
	meet(p1, p2)
	one, two := start(t, p1), start(t, p2)
	eventually(t, "both are answered", two.answers(map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}))
	eventually(t, "by the other too", one.answers(map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}))
	stopped := make(chan struct{})
	go func() {
		one.stop()
		close(stopped)
	}()
	eventually(t, "out of the other's answers", two.answers(map[string]int{"203.0.113.2": 50}))
	conn, err := net.Dial("tcp", one.edge.data.mainListener().Address().String())
	if err != nil {
		t.Fatalf("its socket is closed when the other edge has only just heard that it leaves: %v", err)
	}
	_ = conn.Close()
	<-stopped
}

// TestWeightFollowsCapacity: what an edge's zone has lost is told by its
// weight.
func TestWeightFollowsCapacity(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	p1.Failover.Addresses[0] = netip.MustParseAddr("2001:db8::1")
	p1.Failover.Addresses = append(p1.Failover.Addresses, netip.MustParseAddr("203.0.113.1"))
	writeFile(t, p1.Documents, strings.Replace(testDocuments, "baseline: { version: v1 }", "baseline: { version: v1 }, zone_capacity: { az1: 200 }", 1))
	meet(p1, p2)
	one, two := start(t, p1), start(t, p2)
	one.ready()
	two.ready()
	one.instance("a", "v1")
	b := one.instance("b", "v1")
	eventually(t, "the capacity is seen", func() error {
		if p := one.edge.failover.Snapshot(); !p.Decision.InService || p.Usable != 1 {
			return fmt.Errorf("in %t with %g of %g", p.Decision.InService, p.Usable, p.Capacity)
		}
		return nil
	})
	eventually(t, "both are in", two.answers(map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}))
	place := one.eventCursor()
	b.Close()
	// Half of the capacity, 1.4 times over.
	eventually(t, "less capacity, less weight", two.answers(map[string]int{"203.0.113.1": 35, "203.0.113.2": 50}))
	for _, id := range []string{"b", "a"} {
		write(t, "deregister "+id, func() error {
			_, err := one.api.Deregister(t.Context(), federation.Key{Service: "users", ID: id}, api.WriteOptions{})
			if problem, ok := errors.AsType[*api.Problem](err); ok && problem.Type == api.ProblemNoInstance {
				return nil // etcd took it before, but not in time
			}
			return err
		})
	}
	eventually(t, "no capacity, no clients", two.answers(map[string]int{"203.0.113.2": 50}))
	one.instance("c", "v1")
	eventually(t, "it is back", two.answers(map[string]int{"203.0.113.1": 35, "203.0.113.2": 50}))
	one.awaitEvent(place, "the edge went out", func(e api.Event) bool {
		return e.Type == api.EventFailover && e.Edge == "az1-edge" && e.Status == "out_of_service"
	})
	one.awaitEvent(place, "the edge went in", func(e api.Event) bool {
		return e.Type == api.EventFailover && e.Status == "in_service" && strings.Contains(e.Detail, "weight 35")
	})
}

// eventCursor is where the edge's events are now.
func (r *running) eventCursor() string {
	r.t.Helper()
	for missed, err := range r.api.Events(r.t.Context(), "no-1") { // of no run
		if err != nil {
			r.t.Fatal(err)
		}
		return missed.ID
	}
	return ""
}

// awaitEvent waits for an event that came after a place.
func (r *running) awaitEvent(place, what string, is func(api.Event) bool) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	for event, err := range r.api.Events(ctx, place) {
		if err != nil {
			break
		}
		if is(event) {
			return
		}
	}
	r.t.Errorf("not told: %s", what)
}

// isIn returns a check that an edge is in by its own decision; until it is, it
// may be answered for want of a better one.
func isIn(t testing.TB, edge *api.Client) func() error {
	return func() error {
		status, err := edge.Failover(t.Context())
		if err == nil && (status.Decision == nil || !status.Decision.InService) {
			err = fmt.Errorf("it says %s", toJSON(status.Decision))
		}
		return err
	}
}

// TestNoFailover: without the section there is no entry, and the API says so.
func TestNoFailover(t *testing.T) {
	etcd, _ := startEtcd(t)
	e := start(t, settings(t, "az1", etcd))
	e.ready()
	status, err := e.api.Failover(t.Context())
	if err != nil || status.Role != "" || status.Decision != nil || status.Consul.Configured || status.Entries == nil || len(status.Entries) != 0 {
		t.Errorf("%s, %v", toJSON(status), err)
	}
}

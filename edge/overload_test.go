package edge

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
)

// TestOverloadedEdge: an edge notices that it has more load than it can carry, asks for less
// of it, and notices when the load is gone.
func TestOverloadedEdge(t *testing.T) {
	etcd, _ := startEtcd(t)
	t.Setenv("GOMAXPROCS", "1") // of children: a large machine would carry this load
	edge := startChild(t, failoverSettings(t, "az1", etcd))
	edge.ready()
	is := func(overloaded bool) func() error {
		return func() error {
			status, err := edge.api.Failover(t.Context())
			if err != nil {
				return err
			}
			d := status.Decision
			if d == nil || !d.InService || strings.HasPrefix(d.Reason, "overloaded") != overloaded || overloaded && d.Weight == 50 {
				return fmt.Errorf("it says %s", toJSON(d))
			}
			return nil
		}
	}
	eventually(t, "it serves", is(false))
	f := startFlood(t, edge.data)
	close(f.batches)
	eventually(t, "it asks for less", is(true))
	f.stop()
	eventually(t, "the load is gone", is(false))
	if *soak {
		t.Run("twice its capacity", testTwiceItsCapacity)
	}
}

// testTwiceItsCapacity has clients follow DNS to two edges, one of which gets twice what it can
// carry: its share sinks in steps to that, and never to nothing.
func testTwiceItsCapacity(t *testing.T) {
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	for _, p := range []*config.Bootstrap{p1, p2} {
		usual := config.DefaultFailover()
		p.Failover.CheckInterval, p.Failover.StepInterval, p.Failover.Hold = usual.CheckInterval, usual.StepInterval, usual.CheckInterval
	}
	meet(p1, p2)
	one, two := startChild(t, p1), start(t, p2)
	one.ready()
	two.ready()
	eventually(t, "both are answered", two.answers(map[string]int{"203.0.113.1": 50, "203.0.113.2": 50}))

	const measured = 2 * time.Second // too short to count as overload
	f := startFlood(t, one.data)
	close(f.batches)
	time.Sleep(measured) // the load lasts this long
	f.stop()
	capacity := float64(f.served.Load()) / measured.Seconds()
	t.Logf("it can carry %.0f requests/s", capacity)

	f = startFlood(t, one.data)
	share, owed, changed := 0.5, 0.0, 0
	for second := 1; second <= 120; second++ {
		for range 100 {
			time.Sleep(10 * time.Millisecond) // the rate of the load
			for owed += 4 * capacity * share / 100; owed >= atOnce; owed -= atOnce {
				select {
				case f.batches <- struct{}{}:
				default: // a client that gives up
				}
			}
		}
		weights, err := two.srv()
		if err != nil {
			t.Fatal(err)
		}
		w1, w2 := float64(weights["203.0.113.1"]), float64(weights["203.0.113.2"])
		if w1 == 0 {
			t.Errorf("after %d s it is out of DNS", second)
		}
		if now := w1 / (w1 + w2); now != share {
			t.Logf("after %d s its share is %.0f%%; before, it served %d requests/s", second, 100*now, int(f.served.Swap(0))/(second-changed))
			share, changed = now, second
		}
	}
	if share > 0.4 {
		t.Errorf("its share is %.0f%%, and it can carry 25%%", 100*share)
	}
}

// atOnce is how many requests are sent at a time on a connection: that is far less work for
// their client than for the edge.
const atOnce = 20

// flood sends a batch of requests for each value of batches, on many connections.
type flood struct {
	batches chan struct{}
	served  atomic.Int64
	stop    func()
}

func startFlood(t *testing.T, address string) *flood {
	const connections = 300
	f := &flood{batches: make(chan struct{}, connections)}
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for range connections {
		clients.Go(func() { f.send(ctx, address) })
	}
	f.stop = func() {
		cancel()
		clients.Wait()
	}
	t.Cleanup(f.stop)
	return f
}

func (f *flood) send(ctx context.Context, address string) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	requests := strings.Repeat("HEAD /nowhere HTTP/1.1\r\nHost: example.test\r\n\r\n", atOnce)
	lines := bufio.NewScanner(conn)
	for {
		select {
		case <-f.batches:
		case <-ctx.Done():
			return
		}
		if _, err := io.WriteString(conn, requests); err != nil {
			return
		}
		for responses := 0; responses < atOnce; {
			if !lines.Scan() {
				return
			}
			if len(lines.Bytes()) == 0 {
				responses++
				f.served.Add(1)
			}
		}
	}
}

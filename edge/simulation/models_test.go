package simulation

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestEnvoyPriorities holds the model to the tables of Envoy's documentation:
// https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/priority
// https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/panic_threshold
func TestEnvoyPriorities(t *testing.T) {
	for _, test := range []struct {
		healthy [2]int // percent, in this zone and in the others
		here    int    // percent of the requests that stay
		panics  [2]bool
	}{
		{healthy: [2]int{100, 100}, here: 100},
		{healthy: [2]int{72, 72}, here: 100},
		{healthy: [2]int{71, 71}, here: 99},
		{healthy: [2]int{50, 50}, here: 70},
		{healthy: [2]int{25, 100}, here: 35},
		{healthy: [2]int{0, 100}, here: 0},
		{healthy: [2]int{25, 25}, here: 50, panics: [2]bool{true, true}},
		{healthy: [2]int{5, 65}, here: 7, panics: [2]bool{true, false}},
		{healthy: [2]int{0, 0}, here: 100, panics: [2]bool{true, true}},
	} {
		p := &envoy{proxy: proxy{zone: zones[0]}}
		for n := range 100 {
			for level, zone := range zones[:2] {
				p.hosts = append(p.hosts, &host{Instance: &Instance{Service: Shop, Zone: zone}, down: n >= test.healthy[level]})
			}
		}
		here := 0
		for point := range uint64(100) {
			hosts, level := p.priority(p.hosts, point), 1
			if hosts[0].Zone == p.zone {
				here++
				level = 0
			}
			if panics := len(hosts) == 100 && test.healthy[level] < 100; panics != test.panics[level] {
				t.Fatalf("%d%% healthy: panic %t on level %d", test.healthy, panics, level)
			}
		}
		if here != test.here {
			t.Errorf("%d%% healthy: %d%% of the requests stay, want %d%%", test.healthy, here, test.here)
		}
	}
}

// inWorld runs a test with a router and its first probes behind it.
func inWorld(t *testing.T, newRouter func(*World) (Router, error), test func(*World, Router)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(1, 0)
		router, err := newRouter(w)
		if err != nil {
			t.Fatal(err)
		}
		w.router = router
		router.Register(w.registered())
		time.Sleep(settle)
		test(w, router)
		close(w.done)
		w.tasks.Wait()
		router.Close()
	})
}

// TestEnvoyEjection: five consecutive errors eject a host, as long as no more than a
// tenth of the cluster is out. A successful check brings it back.
func TestEnvoyEjection(t *testing.T) {
	inWorld(t, NewEnvoy, func(w *World, router Router) {
		p := router.(model)[zones[0]].(*envoy)
		ejected := func(h *host) bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return h.outlier.ejected
		}
		fail := func(h *host, times int) bool {
			for range times {
				p.report(h, outcome{status: 503}, false)
			}
			return ejected(h)
		}
		first, second := p.hosts[0], p.hosts[1]
		if fail(first, 4) {
			t.Error("four errors eject")
		}
		p.report(first, outcome{status: 200}, false)
		if fail(first, 4) {
			t.Error("errors that are not consecutive eject")
		}
		if !fail(first, 1) {
			t.Error("five errors do not eject")
		}
		if fail(second, 10) {
			t.Error("two of 15 hosts are ejected")
		}
		time.Sleep(envoyCheck.interval)
		if ejected(first) {
			t.Error("still ejected after a successful check")
		}
	})
}

// TestHAProxyRetries: a refused connection is tried again at the same server after a
// second, twice, and then at another one. Three failed checks take the server out.
func TestHAProxyRetries(t *testing.T) {
	inWorld(t, NewHAProxy, func(w *World, router Router) {
		slowest := func() (slowest time.Duration) {
			for range baselines {
				began := time.Now()
				r := &Request{Zone: zones[0], Service: Shop, Deadline: began.Add(clientTimeout)}
				if router.Serve(r); r.Status != 200 {
					t.Errorf("answered %d", r.Status)
				}
				slowest = max(slowest, time.Since(began))
			}
			return slowest.Round(time.Second)
		}
		w.find(Shop, zones[0], Baseline)[0].crash()
		if took := slowest(); took != 2*time.Second {
			t.Errorf("the request to the crashed server took %s, want 2s", took)
		}
		time.Sleep(3 * haproxyCheck.interval)
		if took := slowest(); took != 0 {
			t.Errorf("after three failed checks a request takes %s", took)
		}
	})
}

// TestVerdict: whoever loses more requests is worse. Other figures count against a router
// only when it does not lose less.
func TestVerdict(t *testing.T) {
	for _, test := range []struct {
		first, other Figures
		want         Verdict
	}{
		{Figures{}, Figures{}, Equal},
		{Figures{Lost: 100}, Figures{Moved: 1000}, Worse},
		{Figures{Moved: 1000}, Figures{Lost: 100}, Better},
		{Figures{Moved: 1000}, Figures{}, Worse},
		{Figures{}, Figures{Outside: 1000}, Better},
		{Figures{Lost: 100, Moved: 110}, Figures{Lost: 110, Moved: 100}, Equal},
		{Figures{Moved: 1200}, Figures{Moved: 1000}, Equal},
	} {
		row := Row{Figures: []Figures{test.first, test.other}}
		if got, _ := row.Verdict(); got != test.want {
			t.Errorf("%+v is %s than %+v, want %s", test.first, got, test.other, test.want)
		}
	}
}

package consul

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"github.com/grayfed/grayfed/deploy/sitetest"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover/consul/consultest"
)

var faults = flag.Int("faults", 0, "how many faults of single agents and gossip links, with default settings; 0: one of each kind, with edges that may stand still for some seconds") //nolint:gochecknoglobals // a flag

// TestOneWitnessFails breaks one Consul agent or one gossip link at a time. All edges serve,
// so DNS must keep sending clients to both primaries, and none to the standby.
func TestOneWitnessFails(t *testing.T) {
	t.Parallel()
	timing := ""
	if *faults == 0 {
		timing = ", consecutive_checks: 10, hold: 1s, steps: [100]"
	}
	s := startSite(t, sitetest.Build(t), 3, consultest.Start(t, 5, consultest.Options{}), func(e *edge) string {
		if e.Zone == "az3" {
			return "failover: { role: standby" + timing + " }\n"
		}
		return "failover: { role: primary" + timing + " }\n"
	})
	primaries := s.Edges[:2]
	s.awaitInService(50, primaries...) // the full weight
	s.awaitWitnesses()
	w := &watch{primaries: primaries, wrong: make(map[string]*wrong)}
	for _, e := range s.Edges {
		s.Eventually(e.Zone+" answers with both primaries", func() error {
			if wrong := w.judge(askAll(t.Context(), e)); len(wrong) > 0 {
				return errors.New(wrong[0])
			}
			return nil
		})
	}
	ctx, stop := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	for _, e := range s.Edges {
		watching.Go(func() { w.run(ctx, e) })
	}
	kinds := s.kinds()
	harmful := 0
	for n := range max(*faults, len(kinds)) {
		what, inject := kinds[n%len(kinds)]()
		began := time.Now()
		inject()
		s.awaitWitnesses()
		if found := w.since(began); len(found) > 0 {
			harmful++
			t.Errorf("%s, fault %d, %s:\n%s", began.UTC().Format(time.StampMilli), n+1, what, strings.Join(found, "\n"))
		}
	}
	stop()
	watching.Wait()
	t.Logf("%d faults of single agents and gossip links: %d sent clients elsewhere", max(*faults, len(kinds)), harmful)
}

// awaitWitnesses waits until Consul, gossip and probes agree that all edges live.
func (s *site) awaitWitnesses() {
	s.T.Helper()
	for _, e := range s.Edges {
		s.awaitStatus(e, "all witnesses work", func(f *api.Failover) bool {
			for _, entry := range f.Entries {
				if entry.Consul != "alive" || entry.Edge != f.Edge && (entry.Gossip != "alive" || entry.Probe != "alive") {
					return false
				}
			}
			return f.Consul.Leader && f.Consul.Error == "" && len(f.Entries) == len(s.Edges)
		})
	}
}

// kinds return what a fault is, and what makes it and ends it again.
func (s *site) kinds() []func() (string, func()) {
	agents, long := 5, 10*time.Second
	if *faults == 0 {
		agents, long = 2, 4*time.Second // the primaries'
	}
	frozen := func(d time.Duration) (string, func()) {
		n := rand.N(agents)
		return fmt.Sprintf("agent of %s frozen for %s", s.cluster.Node(n), d.Round(time.Millisecond)), func() {
			s.cluster.Freeze(n)
			time.Sleep(d) // the fault lasts this long
			s.cluster.Thaw(n)
		}
	}
	killed := func(wipe bool) (string, func()) {
		n, d := rand.N(agents), time.Second+rand.N(2*time.Second)
		return fmt.Sprintf("agent of %s killed for %s, data lost: %t", s.cluster.Node(n), d.Round(time.Millisecond), wipe), func() {
			s.cluster.Kill(n)
			if wipe {
				s.cluster.Wipe(n)
			}
			time.Sleep(d) // the fault lasts this long
			s.cluster.Restart(n)
			s.cluster.WaitLeader(n)
		}
	}
	silent := func(bothWays bool) (string, func()) {
		order, d := rand.Perm(len(s.Edges)), time.Second+rand.N(long)
		from, to := order[0], order[1]
		return fmt.Sprintf("no gossip from %s to %s for %s, both ways: %t", s.Edges[from].Zone, s.Edges[to].Zone, d.Round(time.Millisecond), bothWays), func() {
			s.filter(rule(s.Edges[from], s.Edges[to], true), rule(s.Edges[to], s.Edges[from], bothWays))
			time.Sleep(d) // the fault lasts this long
			s.filter()
		}
	}
	return []func() (string, func()){
		func() (string, func()) { return frozen(300*time.Millisecond + rand.N(3700*time.Millisecond)) },
		func() (string, func()) { return killed(false) },
		func() (string, func()) { return silent(true) },
		func() (string, func()) { return frozen(long) },
		func() (string, func()) { return killed(true) },
		func() (string, func()) { return silent(false) },
	}
}

// rule marks the gossip that one edge sends to another. The group of users tells who sends
// it: on loopback, connections of all edges come from one address.
func rule(from, to *edge, on bool) string {
	if !on {
		return ""
	}
	return fmt.Sprintf("meta skgid %d ip daddr %s meta l4proto { tcp, udp } th dport 7946 meta mark set 1\n", from.Group, to.Address)
}

// filter drops what the rules mark when it arrives, so that the sender notices nothing.
func (s *site) filter(rules ...string) {
	s.T.Helper()
	command := exec.Command("nft", "-f", "-")
	command.Stdin = strings.NewReader(`
table ip gossip
delete table ip gossip
table ip gossip {
	chain output {
		type filter hook output priority 0
		` + strings.Join(rules, "") + `
	}
	chain input {
		type filter hook input priority 0
		meta mark 1 drop
	}
}
`)
	if out, err := command.CombinedOutput(); err != nil {
		s.T.Fatalf("nft: %v: %s", err, out)
	}
}

// watch looks for answers that send clients elsewhere than they should go.
type watch struct {
	primaries []*edge

	mu    sync.Mutex
	wrong map[string]*wrong // mu; by what is wrong
}

// wrong is when answers were first and last wrong in the same way.
type wrong struct{ first, last time.Time }

// since returns what was wrong since a fault began, and forgets it.
func (w *watch) since(began time.Time) (found []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for what, x := range w.wrong {
		found = append(found, fmt.Sprintf("%s, from %s on, for %s", what,
			x.first.Sub(began).Round(time.Millisecond), x.last.Sub(x.first).Round(time.Millisecond)))
	}
	clear(w.wrong)
	slices.Sort(found)
	return found
}

// run asks an edge for all weights, 20 times a second.
func (w *watch) run(ctx context.Context, e *edge) {
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		answer, err := askAll(ctx, e)
		if ctx.Err() != nil {
			return
		}
		now := time.Now()
		for _, what := range w.judge(answer, err) {
			w.mu.Lock()
			what = e.Zone + " answers " + what
			if w.wrong[what] == nil {
				w.wrong[what] = &wrong{first: now}
			}
			w.wrong[what].last = now
			w.mu.Unlock()
		}
	}
}

// askAll asks an edge for the weights of all.
func askAll(ctx context.Context, e *edge) (*wire.Msg, error) {
	return ask(ctx, e, "tcp", "_http._tcp.gateway.example.com.", wire.TypeSRV)
}

// judge returns what is wrong with an answer: a primary has less than half of its share, or
// the standby has one.
func (w *watch) judge(answer *wire.Msg, err error) []string {
	if err != nil {
		return []string{err.Error()}
	}
	weights, sum := make(map[string]int), 0
	for _, record := range answer.Answer {
		srv := record.(*wire.SRV)
		weights[srv.Target] = int(srv.Weight)
		sum += int(srv.Weight)
	}
	var found []string
	for _, e := range w.primaries {
		name := e.Zone + "-edge.gateway.example.com."
		if 2*weights[name]*len(w.primaries) < sum {
			found = append(found, fmt.Sprintf("with weight %d of %d for %s", weights[name], sum, e.Zone))
		}
		delete(weights, name)
	}
	for name := range weights {
		found = append(found, "with the standby "+name)
	}
	return found
}

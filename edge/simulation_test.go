package edge

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/simulation"
)

// simulated returns edges with the settings that an edge has by default.
func simulated(t *testing.T) simulation.Grayfed {
	t.Helper()
	docs, err := config.ParseDocuments([]config.File{{Name: "documents.yaml", Data: []byte(simulation.Documents)}})
	if err != nil {
		t.Fatal(err)
	}
	p := config.DefaultBootstrap()
	p.Log.Level = "error"
	e := newEdge(Options{Bootstrap: p, Output: t.Output()})
	if e.upstreamTLS, err = certs.NewClient(certs.ClientOptions{Name: "upstream", Log: e.log}); err != nil {
		t.Fatal(err)
	}
	return simulation.Grayfed{
		Config: gatewayConfig(docs, new(routeBuffer)), Health: e.healthOptions(nil),
		PanicThreshold: p.Health.PanicThreshold, DrainTimeout: p.Shutdown.DrainTimeout,
		ConnectTimeout: p.Upstream.ConnectTimeout, MaxConnections: p.Upstream.MaxConnections,
		RecordTTL: gossipTiming(p.Gossip).RecordTTL(),
	}
}

// newSimulated makes a router for a simulated world.
type newSimulated = func(*simulation.World) (simulation.Router, error)

func simulate(t *testing.T, scenario simulation.Scenario, router newSimulated, seed uint64, length time.Duration) (figures simulation.Figures) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var err error
		if figures, err = simulation.Run(scenario, simulation.Options{Seed: seed, Length: length, Router: router}); err != nil {
			t.Fatal(err)
		}
	})
	return figures
}

// TestTroubles holds the gateway to what users notice of everyday troubles with models of
// Envoy and HAProxy: it is worse in no row, and better in most troubles that no router
// hides completely.
func TestTroubles(t *testing.T) {
	const seed = 1
	length, quiet := time.Minute, time.Minute
	if *soak {
		length, quiet = 10*time.Minute, time.Hour
	}
	names := []string{"grayfed", "envoy", "haproxy"}
	routers := []newSimulated{simulated(t).New, simulation.NewEnvoy, simulation.NewHAProxy}
	var rows []simulation.Row
	for _, scenario := range simulation.Scenarios() {
		row, length := simulation.Row{Scenario: scenario.Name}, length
		if scenario.Name == simulation.Nothing {
			length = quiet
		}
		for _, router := range routers {
			row.Figures = append(row.Figures, simulate(t, scenario, router, seed, length))
		}
		rows = append(rows, row)
	}
	fmt.Fprintf(t.Output(), "seed %d; %s without trouble, %s with each\n%s", seed, quiet, length, simulation.Table(names, rows))

	better, noticed := 0, 0
	for i := range rows {
		row, own := &rows[i], &rows[i].Figures[0]
		hidden := func(f simulation.Figures) bool { return f == simulation.Figures{Requests: f.Requests} }
		if !slices.ContainsFunc(row.Figures, hidden) {
			noticed++
		}
		switch verdict, why := row.Verdict(); verdict {
		case simulation.Better:
			better++
		case simulation.Worse:
			t.Errorf("%s: worse than a model by %s", row.Scenario, why)
		case simulation.Equal:
		}
		if own.Changed > 0 {
			t.Errorf("%s: %d users got another version while an instance of theirs worked", row.Scenario, own.Changed)
		}
		switch row.Scenario {
		case simulation.Nothing:
			if own.Lost+own.Outside+own.Moved+own.Ejected > 0 {
				t.Errorf("%s, and users notice it: %+v", row.Scenario, *own)
			}
		case simulation.BadURL:
			if own.Lost+own.Ejected > 0 {
				t.Errorf("%s: %d requests to others lost, %d healthy endpoints ejected", row.Scenario, own.Lost, own.Ejected)
			}
		}
	}
	if 2*better <= noticed {
		t.Errorf("better than both models in %d of %d troubles", better, noticed)
	}
}

// TestTroublesRepeat: the same seed has the same result, so that a change of a figure is
// due to a change of the code.
func TestTroublesRepeat(t *testing.T) {
	g := simulated(t)
	for _, scenario := range simulation.Scenarios() {
		const seed, length = 2, 20 * time.Second
		first, second := simulate(t, scenario, g.New, seed, length), simulate(t, scenario, g.New, seed, length)
		if first != second {
			t.Errorf("%s: %+v, then %+v", scenario.Name, first, second)
		}
	}
}

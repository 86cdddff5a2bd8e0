package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// row is one proxy at one number of connections.
type row struct {
	Name        string   `json:"name"`
	Baseline    string   `json:"baseline,omitempty"` // the row that its CPU time is compared with
	Connections int      `json:"connections"`
	Samples     []sample `json:"samples"` // one per round, up to the first invalid one

	setup setup
	goal  float64 // for the ratio to the baseline, or 0
}

// compare is the modes load, tls, h2 and h2c.
func (b *bench) compare(ctx context.Context, r *report) error {
	r.note(`ratio: CPU relative to nginx in the same round; "+log" rows relative to "nginx +log"`)
	if b.mode.protocol.TLS {
		r.note("every proxy terminates TLS 1.3 with %s and a P-256 certificate", tls.CipherSuiteName(cipherSuite))
	}
	return b.measureRows(ctx, r, b.peerRows())
}

func (s settings) peerRows() (rows []row) {
	// The origins speak only HTTP/1.1, and the cost of a log does not depend on the protocol.
	plain := s.mode.protocol == protocol{}
	for _, peer := range s.peers() {
		with := defaultSetup(peer, s.mode.protocol)
		if peer != peerDirect {
			rows = append(rows, row{Name: peer, Baseline: peerNginx, setup: with, goal: s.mode.goal})
		} else if plain {
			rows = append(rows, row{Name: peer, setup: with})
		}
		if plain && (peer == peerNginx || peer == peerGrayfed) {
			with.accessLog = true
			rows = append(rows, row{Name: peer + " +log", Baseline: "nginx +log", setup: with})
		}
	}
	return rows
}

// defaultSetup returns a setup with one route and 64 paths.
func defaultSetup(peer string, p protocol) setup {
	s := setup{peer: peer, protocol: p, routes: oneRoute}
	for n := range 64 {
		s.paths = append(s.paths, pathPrefix+strconv.Itoa(1001+n))
	}
	return s
}

// routes measures how the cost of a request grows with the number of routes.
func (b *bench) routes(ctx context.Context, r *report) error {
	r.note("ratio: CPU relative to 10 routes in the same round; all routes are hit equally often")
	r.note("at most %d routes share a literal prefix, unless the row says otherwise", b.Bucket)
	return b.measureRows(ctx, r, b.routeRows())
}

func (s settings) routeRows() (rows []row) {
	const baseline = "10 routes"
	for _, count := range []int{10, 100, 1000, 10000} {
		rows = append(rows, row{Name: fmt.Sprint(count, " routes"), Baseline: baseline, setup: manyRoutes(count, s.Bucket), goal: s.mode.goal})
	}
	return append(rows, row{Name: "10000, one bucket", Baseline: baseline, setup: manyRoutes(10000, 10000)})
}

// manyRoutes returns a setup with count routes in buckets of the given size. The routes of a
// bucket differ only after a variable, so no literal prefix distinguishes them.
func manyRoutes(count, bucket int) setup {
	s := setup{peer: peerGrayfed}
	path := func(n int, id string) string { return fmt.Sprintf("/api/b%04d/%s/r%05d", n/bucket, id, n) }
	for n := range count {
		s.routes = append(s.routes, route{Name: fmt.Sprintf("r%05d", n), Path: path(n, "{id:[0-9]+}"), Service: benchService})
	}
	// A constant number of paths keeps the generator's cost constant. 7919 is coprime to
	// powers of ten: all routes are hit equally often, and not in the table's order.
	for n := range 10000 {
		s.paths = append(s.paths, path(n*7919%count, strconv.Itoa(1000+n)))
	}
	return s
}

// measureRows adds one table per number of connections. Each round measures every row, so
// that a drift in the machine's speed affects all rows alike.
func (b *bench) measureRows(ctx context.Context, r *report, rows []row) error {
	if len(rows) == 0 {
		return fmt.Errorf("nothing to measure: mode %s has none of %v", b.Mode, b.Only)
	}
	r.note("medians of %d rounds of %v; latency: closed loop at full load", b.Rounds, b.Duration)
	r.note("CPU: user and system time; peak: highest resident memory; both summed over the proxy's processes")
	for _, connections := range b.Connections {
		rows := slices.Clone(rows)
		for round := range b.Rounds {
			for i, row := range rows {
				if row.faults() != "" {
					continue
				}
				var s sample
				if err := b.inGroup(func(g *group) (err error) {
					s, err = b.measure(ctx, g, row.setup, connections)
					return err
				}); err != nil {
					s.Faults = append(s.Faults, err.Error())
				}
				if ctx.Err() != nil {
					return ctx.Err()
				}
				rows[i].Connections, rows[i].Samples = connections, append(row.Samples, s)
				b.logf("%d connections, round %d/%d, %-18s %8.0f requests/s, %6.2f us CPU per request %s",
					connections, round+1, b.Rounds, row.Name, s.PerSecond, s.CPU, rows[i].faults())
			}
		}
		r.addRows(rows)
	}
	return nil
}

// faults returns why the row is invalid, or "".
func (r row) faults() string {
	if len(r.Samples) == 0 {
		return ""
	}
	return strings.Join(r.Samples[len(r.Samples)-1].Faults, ", ")
}

// ratio returns the median of the rounds' CPU ratios to the baseline. It is 0 unless both
// rows are valid. Dividing within a round cancels the drift in the machine's speed.
func (r row) ratio(rows []row) float64 {
	i := slices.IndexFunc(rows, func(other row) bool { return other.Name == r.Baseline })
	if i < 0 || r.faults() != "" || rows[i].faults() != "" {
		return 0
	}
	var ratios []float64
	for round, baseline := range rows[i].Samples {
		if baseline.CPU > 0 {
			ratios = append(ratios, r.Samples[round].CPU/baseline.CPU)
		}
	}
	return median(ratios)
}

// addRows adds the table of rows with the same number of connections, and grayfed's figures.
func (r *report) addRows(rows []row) {
	r.Rows = append(r.Rows, rows...)
	load := fmt.Sprint(rows[0].Connections, " connections")
	if r.Settings.mode.protocol.HTTP2 {
		load += fmt.Sprintf(" by %d streams", r.Settings.Streams)
	}
	t := r.table("CPU us/req", "ratio", "requests/s", "p50", "p99", "peak MB", "largest MB", "errors")
	t.Title = r.Settings.mode.protocol.String() + ", " + load
	var foreign, steal float64
	for _, row := range rows {
		name := row.Name + " at " + load
		var cpu, originCPU, rate []float64
		var p50, p99 []time.Duration
		var peak, largest, failed int64
		for _, s := range row.Samples {
			cpu, originCPU, rate = append(cpu, s.CPU), append(originCPU, s.OriginCPU), append(rate, s.PerSecond)
			p50, p99 = append(p50, s.P50), append(p99, s.P99)
			peak, largest = max(peak, s.Memory.Peak), max(largest, s.Memory.PeakLargest)
			foreign, steal = max(foreign, s.Foreign), max(steal, s.Steal)
			for _, n := range s.Errors {
				failed += n
			}
			for _, note := range s.Notes {
				r.note("%s: %s", name, note)
			}
		}
		ratio := row.ratio(rows)
		ratioCell := optional(ratio)
		switch {
		case row.faults() != "":
			ratioCell = "INVALID"
			t.Faults = append(t.Faults, name+": "+row.faults())
		case row.setup.peer == peerDirect:
			r.note("%s has no proxy; the origin itself uses %.2f us CPU per request", name, median(originCPU))
		case row.setup.peer != peerGrayfed || ratio == 0 || row.Name == row.Baseline:
		case row.goal > 0:
			r.goal(name+", CPU relative to "+row.Baseline, ratio, row.goal, "times")
		default:
			r.figure(name+", CPU relative to "+row.Baseline, ratio, "times")
		}
		t.add(row.Name, optional(median(cpu)), ratioCell, int(median(rate)+0.5), optional(median(p50)), optional(median(p99)),
			optional(mb(peak)), optional(mb(largest)), failed)
	}
	if foreign > 0.05 || steal > 0.05 {
		r.note("%s: other programs used up to %.0f%% of the machine, and up to %.0f%% was stolen: repeat on an idle one", load, 100*foreign, 100*steal)
	}
}

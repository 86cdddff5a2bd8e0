package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s differs:\n%s\nwant:\n%s", name, got, want)
	}
}

func testMachine() machine {
	return machine{Processors: 2, Model: "Some CPU", Kernel: "Linux 6.1", LoadAvg: "0.1 0.1 0.1", Versions: map[string]string{"grayfed": "1.0"}}
}

// measured returns the row with one sample per CPU time.
func measured(r row, cpu ...float64) row {
	r.Connections = 64
	for n, us := range cpu {
		r.Samples = append(r.Samples, sample{
			loadResult: loadResult{PerSecond: 1e6 / us, P50: time.Duration(us * 1e4), P99: time.Duration(us * 1e5)},
			CPU:        us, Memory: memory{Peak: int64(n+1) * 10e6, PeakLargest: int64(n+1) * 5e6},
		})
	}
	return r
}

func TestLoadReport(t *testing.T) {
	r := &report{Settings: testSettings(t, ""), Machine: testMachine()}
	all := r.Settings.peerRows()
	direct, haproxy, caddy := measured(all[0]), measured(all[3]), measured(all[4], 80)
	direct.Samples = []sample{{loadResult: loadResult{PerSecond: 1e5}, OriginCPU: 5, Notes: []string{"an origin was busy"}}}
	haproxy.Samples = []sample{{Faults: []string{"haproxy is not ready"}}}
	s := &caddy.Samples[0]
	s.Errors, s.Faults, s.Foreign = map[string]int64{"read errors": 3}, []string{"3 read errors"}, 0.2
	r.addRows([]row{direct, measured(all[1], 20, 40, 30), haproxy, caddy, measured(all[6], 10, 20, 15)})
	golden(t, "load.txt", r.text())

	var out bytes.Buffer
	var back report
	must(t, r.write(&out, "json"))
	must(t, json.Unmarshal(out.Bytes(), &back))
	if back.invalid() != 2 || back.Tables[0].Rows[4][2] != 0.5 || back.Rows[4].Baseline != "nginx" || len(back.Rows[4].Samples) != 3 {
		t.Errorf("as JSON: %s", &out)
	}
}

// The golden file lists the rows and goals of all modes that compare CPU time.
func TestRowsAndGoals(t *testing.T) {
	r := &report{Machine: testMachine()}
	for _, mode := range []string{"load", "tls", "h2", "h2c", "routes"} {
		r.Settings = testSettings(t, "-mode "+mode)
		rows := r.Settings.peerRows()
		if mode == "routes" {
			rows = r.Settings.routeRows()
		}
		for n := range rows {
			rows[n] = measured(rows[n], float64(10+n))
		}
		r.addRows(rows)
	}
	golden(t, "goals.txt", r.text())
}

func TestRatioIsOfTheSameRound(t *testing.T) {
	rows := []row{measured(row{Name: "nginx"}, 20, 40, 30), measured(row{Baseline: "nginx"}, 10, 20, 45)}
	if got := rows[1].ratio(rows); got != 0.5 {
		t.Errorf("ratio %v with one disturbed round, want 0.5", got)
	}
	rows[0].Samples[2].Faults = []string{"1 timeouts"}
	if rows[1].ratio(rows) != 0 {
		t.Error("there is a ratio to an invalid baseline")
	}
}

func TestPercentile(t *testing.T) {
	values := make([]time.Duration, 1000)
	for n := range values {
		values[n] = time.Duration(1000 - n)
	}
	got := []time.Duration{percentile(values, 50), percentile(values, 99), percentile(values, 100), percentile(values[999:], 50), percentile(nil, 50)}
	if want := []time.Duration{500, 990, 1000, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{{nil, 0}, {[]float64{3}, 3}, {[]float64{9, 1, 5}, 5}, {[]float64{4, 1, 2, 100}, 3}} {
		if got := median(c.values); got != c.want {
			t.Errorf("median of %v is %v, want %v", c.values, got, c.want)
		}
	}
}

func TestFiguresAsJSON(t *testing.T) {
	r := &report{Mode: "kill"}
	r.goal("failed", 1, 0, "")
	r.figure("worst", 1.5, "ms")
	var out bytes.Buffer
	if err := r.write(&out, "json"); err != nil {
		t.Fatal(err)
	}
	var back report
	if err := json.Unmarshal(out.Bytes(), &back); err != nil {
		t.Fatal(err)
	}
	// A goal of zero is a goal.
	if len(back.Figures) != 2 || back.Figures[0].AtMost == nil || !back.Figures[0].Missed || back.Figures[1].AtMost != nil {
		t.Errorf("figures came back as %+v", back.Figures)
	}
}

func TestRegisterReport(t *testing.T) {
	r := &report{Mode: "register", Machine: testMachine()}
	fast := make([]*registration, 0, 200)
	for range 200 {
		fast = append(fast, &registration{answered: time.Millisecond, served: [3]time.Duration{2 * time.Millisecond, 4 * time.Millisecond, 3 * time.Millisecond}})
	}
	// One of two hundred is beyond the 99th percentile, three are not.
	fast[7].served[1] = 400 * time.Millisecond
	r.addRegistrations("az1", fast)
	for n := range 3 {
		fast[n].served[2] = 31 * time.Millisecond
	}
	fast[100].served[0] = 0
	r.addRegistrations("az3", fast)
	golden(t, "register.txt", r.text())
	if r.invalid() != 0 {
		t.Error("a missed goal makes the run invalid")
	}
	if got := r.Figures[0]; got.Measured != 4 || got.Missed {
		t.Errorf("one slow registration of 200 moves the 99th percentile: %+v", got)
	}
	if got := r.Figures[3]; got.Measured != 1 || !got.Missed {
		t.Errorf("a registration that was never served: %+v", got)
	}
}

func TestKillReport(t *testing.T) {
	r := &report{Mode: "kill", Machine: testMachine()}
	rounds := []killRound{
		{Name: "GET, round 1", Requests: 20000, Before: 6 * time.Millisecond, Takeover: 12 * time.Millisecond, Worst: 30 * time.Millisecond, InFlight: 11},
		{Name: "GET and POST, round 1", Requests: 20000, Posts: 10000, FailedGets: 2, WrongVersion: 1, FailedPosts: 3, FailedLate: 1, InFlight: 9,
			Before: 6 * time.Millisecond, Takeover: 1200 * time.Millisecond, Worst: 1300 * time.Millisecond, Lag: 80 * time.Millisecond,
			Reasons: map[string]int64{"GET: 502 broke off": 2}},
	}
	r.addKills(rounds)
	golden(t, "kill.txt", r.text())
	if r.invalid() != 0 {
		t.Error("missed goals make the run invalid")
	}
	rounds[0].Fault = "nobody answered"
	r.Figures, r.Notes = nil, nil
	r.addKills(rounds)
	if text := r.text(); r.invalid() != 1 || strings.Contains(text, "goals are m") || !strings.Contains(text, "INVALID: GET, round 1: nobody answered") {
		t.Errorf("a faulty round:\n%s", text)
	}
}

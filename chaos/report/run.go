// Package report stores the results of drills and renders them as JSON, HTML, text and
// tables.
package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

const (
	// Schema is the version of the JSON format. Since version 2, Totals.Idempotent counts
	// only requests to surviving edges.
	Schema = 2
	// BucketWidth is the time that one [Bucket] covers.
	BucketWidth = 100 * time.Millisecond
	// maxJSON bounds a report that is read, in bytes: an hour of buckets with
	// sixteen zones, several times over.
	maxJSON = 256 << 20
)

// Outcome is how a run ended.
type Outcome string

// Outcomes; the zero value means that the run has not ended.
const (
	Passed  Outcome = "passed"
	Failed  Outcome = "failed"  // a check did not hold
	Aborted Outcome = "aborted" // stopped early: Ctrl-C, or the error budget was exhausted
	Broken  Outcome = "broken"  // no valid measurement, or a fault could not be injected or reverted
)

// Run is one run of a drill. Offsets are nanoseconds since its load began.
type Run struct {
	Schema  int       `json:"schema"` // set by WriteJSON
	Drill   string    `json:"drill"`
	About   string    `json:"about,omitempty"` // the drill's description
	Target  string    `json:"target"`
	Version string    `json:"version,omitempty"` // of the program that ran the drill
	Started time.Time `json:"started"`           // when the load began
	Load    Load      `json:"load"`

	Verdict Outcome `json:"verdict"`
	// Reason says why a run was aborted or broken; what failed is in Checks.
	Reason string `json:"reason,omitempty"`
	// Release says what the users saw of the release that the drill started, if any.
	Release string `json:"release,omitempty"`

	Checks []Check `json:"checks"`
	// NotJudged lists the checks that the target does not support, each with the reason.
	NotJudged []string `json:"not_judged,omitempty"`

	Buckets    []Bucket    `json:"buckets"` // by Start, one every BucketWidth; those without requests may be left out
	Faults     []Mark      `json:"faults"`
	Detections []Detection `json:"detections"` // by At
	Recoveries []Recovery  `json:"recoveries"`
	Totals     Totals      `json:"totals"`
}

// Load describes the traffic of a run.
type Load struct {
	Rate     float64       `json:"rate"` // scheduled requests/s
	Duration time.Duration `json:"duration_ns"`
	Mix      string        `json:"mix,omitempty"` // in words: "50% tagged v2-beta, 80% idempotent"
}

// Check is one objective and its result.
type Check struct {
	Name     string `json:"name"`
	Goal     string `json:"goal"`
	Measured string `json:"measured"`
	OK       bool   `json:"ok"`
}

// Bucket aggregates the requests scheduled within one BucketWidth. Latencies count from
// the scheduled time, to avoid coordinated omission, and include failed requests.
type Bucket struct {
	Start    time.Duration  `json:"start_ns"`
	Requests int            `json:"requests"`
	Errors   int            `json:"errors,omitempty"`
	Wrong    int            `json:"wrong,omitempty"` // answered by a version that was not asked for
	P50      time.Duration  `json:"p50_ns"`
	P95      time.Duration  `json:"p95_ns"`
	P99      time.Duration  `json:"p99_ns"`
	Max      time.Duration  `json:"max_ns"`
	Zones    map[string]int `json:"zones,omitempty"`   // answers by zone of the instance that answered
	Late     time.Duration  `json:"late_ns,omitempty"` // the load generator's largest delay
}

// Mark is a fault on the timeline. The JSON keys are those of saved reports.
type Mark struct {
	Fault    string        `json:"fault"`
	Begun    time.Duration `json:"begun_ns"`            // when the injection began
	Injected time.Duration `json:"broken_ns,omitempty"` // when the injection was complete; 0: never
	Reverted time.Duration `json:"mended_ns,omitempty"` // when the revert was complete; 0: never
	Error    string        `json:"error,omitempty"`     // of injecting, verifying or reverting
}

// Detection is an event that shows that an edge or the load generator noticed a fault.
type Detection struct {
	At   time.Duration `json:"at_ns"`
	By   string        `json:"by"`             // gossip, failover, requests, health, registry, configuration; or load
	Edge string        `json:"edge,omitempty"` // zone of the edge that noticed; empty: the load generator
	Of   string        `json:"of,omitempty"`   // zone that it is about; empty: not known
	What string        `json:"what"`
}

// Recovery is how long a fault affected requests.
type Recovery struct {
	Fault string        `json:"fault"`
	Begun time.Duration `json:"begun_ns"` // within a BucketWidth of Mark.Begun of its faults
	// InBand is the time from the fault to the last failed or slow request to a surviving
	// edge. It is zero if there was none.
	InBand time.Duration `json:"in_band_ns"`
	// DNS is the time from the fault to the last request via DNS that failed or resolved
	// slowly. It is zero if there was none.
	DNS time.Duration `json:"dns_ns,omitempty"`
	// Found reports whether the recovery was observed during the run.
	Found bool `json:"found"`
}

// Totals count requests of the whole run.
type Totals struct {
	Requests       int            `json:"requests"`
	Surviving      int            `json:"surviving"`       // of Requests: entered a surviving edge, or none
	Idempotent     int            `json:"idempotent"`      // of Surviving
	Lost           int            `json:"lost"`            // failed, having entered a surviving edge
	LostIdempotent int            `json:"lost_idempotent"` // of Lost
	InDeadEdge     int            `json:"in_dead_edge"`    // failed, having entered a dead edge; not in Lost
	Wrong          int            `json:"wrong"`           // answered by a version that was not asked for
	Premature      int            `json:"premature"`       // sent to a standby by DNS while a primary could serve
	Reasons        map[string]int `json:"reasons,omitempty"`
}

// WriteJSON writes run, indented.
func WriteJSON(w io.Writer, run *Run) error {
	stamped := *run
	stamped.Schema = Schema
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", " ")
	return encoder.Encode(&stamped)
}

// ReadJSON reads what WriteJSON wrote. It ignores unknown fields and rejects other
// schemas.
func ReadJSON(r io.Reader) (*Run, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxJSON+1))
	if err != nil {
		return nil, fmt.Errorf("read a drill report: %w", err)
	}
	if len(data) > maxJSON {
		return nil, fmt.Errorf("the report is larger than %d MiB", maxJSON>>20)
	}
	run := new(Run)
	if err := json.Unmarshal(data, run); err != nil {
		return nil, fmt.Errorf("not a drill report: %w", err)
	}
	if run.Schema != Schema {
		return nil, fmt.Errorf("the report has schema %d, and this program reads %d: the figures are not comparable, so run the drill again or use the version that wrote it",
			run.Schema, Schema)
	}
	if err := run.validate(); err != nil {
		return nil, fmt.Errorf("not a drill report: %w", err)
	}
	return run, nil
}

// maxOffset limits the times in a report. Larger ones are corrupt or hostile.
const maxOffset = 30 * 24 * time.Hour

// validate rejects impossible values, so that charts and sums need not check for them.
func (r *Run) validate() error {
	if r.Drill == "" {
		return errors.New("it does not name its drill")
	}
	if !(r.Load.Rate >= 0 && r.Load.Rate <= 1e9) {
		return fmt.Errorf("its load has a rate of %g requests/s", r.Load.Rate)
	}
	times := []time.Duration{r.Load.Duration}
	t := &r.Totals
	counts := []int{t.Requests, t.Surviving, t.Idempotent, t.Lost, t.LostIdempotent, t.InDeadEdge, t.Wrong, t.Premature}
	counts = slices.AppendSeq(counts, maps.Values(t.Reasons))
	for n := range r.Buckets {
		b := &r.Buckets[n]
		times = append(times, b.Start, b.P50, b.P95, b.P99, b.Max, b.Late)
		counts = append(counts, b.Requests, b.Errors, b.Wrong)
		counts = slices.AppendSeq(counts, maps.Values(b.Zones))
	}
	for n := range r.Faults {
		times = append(times, r.Faults[n].Begun, r.Faults[n].Injected, r.Faults[n].Reverted)
	}
	for n := range r.Detections {
		times = append(times, r.Detections[n].At)
	}
	for n := range r.Recoveries {
		times = append(times, r.Recoveries[n].Begun, r.Recoveries[n].InBand, r.Recoveries[n].DNS)
	}
	for _, d := range times {
		if d < 0 || d > maxOffset {
			return fmt.Errorf("it has a time of %d ns, allowed are 0 to %s", d, maxOffset)
		}
	}
	for _, n := range counts {
		if n < 0 || n > 1e15 {
			return fmt.Errorf("it has a count of %d", n)
		}
	}
	return nil
}

package rollout

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Report is all that one edge has counted for one service of a run. A later report of the same edge
// replaces it, so reports can arrive in any order, twice or not at all.
type Report struct {
	Reporter
	Zone     string `json:"zone"`
	Sequence uint64 `json:"sequence"`
	// Canary and Baseline count the step with this percentage.
	Percent  float64  `json:"percent"`
	Canary   Counts   `json:"canary"`
	Baseline Counts   `json:"baseline"`
	Windows  []Window `json:"windows"` // sorted by start
}

// Reporter identifies a [Meter]. An edge that restarts has a new one, and its earlier counts stay.
type Reporter struct {
	Service string `json:"service"`
	Edge    string `json:"edge"`
	Meter   uint64 `json:"meter"`
}

// Counts are the requests of one side.
type Counts struct {
	Requests uint64 `json:"requests"`
	Errors   uint64 `json:"errors"`
	Slow     uint64 `json:"slow"`
}

func (c Counts) add(other Counts) Counts {
	return Counts{c.Requests + other.Requests, c.Errors + other.Errors, c.Slow + other.Slow}
}

// Window is the evidence from some time until the report. A release can turn bad after hours of
// good evidence, so the test begins again at regular times.
type Window struct {
	Start        uint64 // in units of windowSpacing since [Run.Measured]
	Errors, Slow Evidence
}

const (
	windowSpacing = 2 * time.Second
	// maxWindowAge is about an hour, in units of windowSpacing. Only the first window gets older.
	maxWindowAge = 2048
	maxWindows   = 32
)

// isWindowKept thins windows out as they age: about two remain for each doubling of the age.
func isWindowKept(start, now uint64) bool {
	return start == 0 || start <= now && now-start < min(4*(start&-start), maxWindowAge)
}

// windowWeight returns a window's part of the odds. The parts of all windows that can ever exist add
// up to 1, so beginning again does not raise the rate of false aborts.
func windowWeight(start uint64) float64 {
	const first, half = 0.25, 60 // half of the rest goes to the first 60 windows
	if start == 0 {
		return first
	}
	return (1 - first) * half / (float64(start) + half - 1) / (float64(start) + half)
}

// MarshalJSON writes seven numbers, so that a report fits into one packet.
func (w Window) MarshalJSON() ([]byte, error) {
	return json.Marshal([7]uint64{w.Start, w.Errors.Canary, w.Errors.All, w.Errors.Expected, w.Slow.Canary, w.Slow.All, w.Slow.Expected})
}

// UnmarshalJSON implements [json.Unmarshaler].
func (w *Window) UnmarshalJSON(data []byte) error {
	var n [7]uint64
	err := json.Unmarshal(data, &n)
	*w = Window{Start: n[0], Errors: Evidence{n[1], n[2], n[3]}, Slow: Evidence{n[4], n[5], n[6]}}
	return err
}

// Valid reports whether a report from another edge can be used.
func (r *Report) Valid() bool {
	const most = 1 << 50 // sums do not overflow
	return federation.ValidName(r.Service) && federation.ValidName(r.Edge) && federation.ValidName(r.Zone) && len(r.Windows) <= maxWindows &&
		max(r.Canary.Requests, r.Canary.Errors, r.Canary.Slow, r.Baseline.Requests, r.Baseline.Errors, r.Baseline.Slow) < most &&
		!slices.ContainsFunc(r.Windows, func(w Window) bool {
			return w.Errors.Canary > w.Errors.All || w.Slow.Canary > w.Slow.All || max(w.Errors.All, w.Errors.Expected, w.Slow.All, w.Slow.Expected) >= most
		})
}

// Reports has the newest report of each meter of one run.
type Reports map[Reporter]Report

// Merge adds a report, and reports whether it was newer. The order of calls does not matter.
func (all Reports) Merge(r Report) bool {
	known, ok := all[r.Reporter]
	if ok && (r.Sequence < known.Sequence || r.Sequence == known.Sequence && compareJSON(r, known) <= 0) {
		return false
	}
	all[r.Reporter] = r
	return true
}

// of returns the reports on a service, sorted by zone.
func (all Reports) of(service string) (list []Report) {
	for _, r := range all {
		if r.Service == service {
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b Report) int { return cmp.Compare(a.Zone, b.Zone) })
	return list
}

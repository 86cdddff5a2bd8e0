package rollout

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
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
	Percent  float64 `json:"percent"`
	Canary   Counts  `json:"canary"`
	Baseline Counts  `json:"baseline"`
	// Failing is for how many seconds the canaries have had errors without a pause.
	Failing uint64   `json:"failing,omitempty"`
	Windows []Window `json:"windows"` // sorted by start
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
	windowSpacing = 4 * time.Second
	// All windows stay for minWindowAge, and only the first stays beyond maxWindowAge, which is about an
	// hour. The unit is windowSpacing.
	minWindowAge, maxWindowAge = 10, 1024
	maxWindows                 = 32
)

// isWindowKept thins windows out as they age: about one remains for each doubling of the age.
func isWindowKept(start, now uint64) bool {
	return start == 0 || now-start < min(max(minWindowAge, 2*(start&-start)), maxWindowAge)
}

// windowWeight returns a window's part of the odds. The parts of all windows that can ever exist add
// up to 1, so beginning again does not raise the rate of false aborts. Most harm shows at once, so
// early windows get more.
func windowWeight(start uint64) float64 {
	if start == 0 {
		return 0.15
	}
	// Over all starts this adds up to 1, and half of that goes to the first ones.
	spread := func(first float64) float64 { return first / (float64(start) + first - 1) / (float64(start) + first) }
	return 0.5*spread(5) + 0.35*spread(300)
}

// MarshalJSON writes varints in base64, so that a report fits into one packet. They are signed, so
// a full set of bits is -1 and takes one byte.
func (w Window) MarshalJSON() ([]byte, error) {
	data := binary.AppendVarint(nil, int64(w.Start))
	for _, e := range []Evidence{w.Errors, w.Slow} {
		for _, n := range []int64{int64(e.Canary), int64(e.All), int64(e.Expected), int64(int32(e.users)), int64(int32(e.moments))} {
			data = binary.AppendVarint(data, n)
		}
	}
	return json.Marshal(data)
}

// UnmarshalJSON implements [json.Unmarshaler]. It ignores numbers that later versions may append.
func (w *Window) UnmarshalJSON(text []byte) error {
	var data []byte
	if err := json.Unmarshal(text, &data); err != nil {
		return err
	}
	var n [11]uint64
	for i := range n {
		value, size := binary.Varint(data)
		if size <= 0 {
			return fmt.Errorf("found %d numbers in a window, need %d", i, len(n))
		}
		n[i], data = uint64(value), data[size:]
	}
	evidence := func(n []uint64) Evidence { return Evidence{n[0], n[1], n[2], uint32(n[3]), uint32(n[4])} }
	*w = Window{Start: n[0], Errors: evidence(n[1:]), Slow: evidence(n[6:])}
	return nil
}

// Valid reports whether a report from another edge can be used.
func (r *Report) Valid() bool {
	const most, latest = 1 << 50, 1 << 30 // sums and durations do not overflow
	for i, w := range r.Windows {
		if i > 0 && w.Start <= r.Windows[i-1].Start || w.Start >= latest || w.Errors.Canary > w.Errors.All || w.Slow.Canary > w.Slow.All ||
			max(w.Errors.All, w.Errors.Expected, w.Slow.All, w.Slow.Expected) >= most {
			return false
		}
	}
	return federation.ValidName(r.Service) && federation.ValidName(r.Edge) && federation.ValidName(r.Zone) &&
		len(r.Windows) <= maxWindows && r.Percent >= 0 && r.Percent <= 100 &&
		max(r.Canary.Requests, r.Canary.Errors, r.Canary.Slow, r.Baseline.Requests, r.Baseline.Errors, r.Baseline.Slow) < most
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

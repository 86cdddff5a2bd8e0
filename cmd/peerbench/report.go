package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// report is the result of a run.
type report struct {
	Mode     string    `json:"mode"`
	Started  time.Time `json:"started"`
	Settings settings  `json:"settings"`
	Machine  machine   `json:"machine"`
	Tables   []*table  `json:"tables"`
	Rows     []row     `json:"rows,omitempty"` // the samples behind the tables of CPU time
	Figures  []figure  `json:"figures,omitempty"`
	Faults   []string  `json:"faults,omitempty"` // any fault makes all figures invalid
	Notes    []string  `json:"notes,omitempty"`
}

// table has named rows of measurements. In JSON, durations are nanoseconds.
type table struct {
	Title   string   `json:"title,omitempty"`
	Columns []any    `json:"columns"`
	Rows    [][]any  `json:"rows"`
	Faults  []string `json:"faults,omitempty"` // one per invalid row
}

// figure is a measured value, with its goal if it has one.
type figure struct {
	Name     string   `json:"name"`
	Unit     string   `json:"unit,omitempty"`
	Measured float64  `json:"measured"`
	AtMost   *float64 `json:"at_most,omitempty"`
	Missed   bool     `json:"missed,omitempty"`
	// Required says that missing the goal fails the run.
	Required bool `json:"required,omitempty"`
}

// table adds a table that has the given columns after the rows' names.
func (r *report) table(columns ...any) *table {
	t := &table{Columns: append([]any{""}, columns...)}
	r.Tables = append(r.Tables, t)
	return t
}

func (r *report) figure(name string, measured float64, unit string) {
	r.Figures = append(r.Figures, figure{Name: name, Unit: unit, Measured: measured})
}

func (r *report) goal(name string, measured, atMost float64, unit string) {
	r.Figures = append(r.Figures, figure{Name: name, Unit: unit, Measured: measured, AtMost: &atMost, Missed: measured > atMost})
}

// require adds a goal that fails the run if it is missed.
func (r *report) require(name string, measured, atMost float64, unit string) {
	r.goal(name, measured, atMost, unit)
	r.Figures[len(r.Figures)-1].Required = true
}

// requireNone adds a count that must be 0.
func (r *report) requireNone(name string, count int) { r.require(name, float64(count), 0, "") }

// incorrect returns an error that names the required goals that are missed, or nil.
func (r *report) incorrect() (err error) {
	for _, f := range r.Figures {
		if f.Required && f.Missed {
			err = errors.Join(err, fmt.Errorf("%s: found %v, allowed %v", f.Name, f.Measured, *f.AtMost))
		}
	}
	return err
}

func (r *report) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.Notes, text) {
		r.Notes = append(r.Notes, text)
	}
}

// invalid returns the number of faults. A missed goal is not a fault.
func (r *report) invalid() int {
	n := len(r.Faults)
	for _, t := range r.Tables {
		n += len(t.Faults)
	}
	return n
}

func (r *report) write(w io.Writer, format string) error {
	if format == "json" {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(r)
	}
	_, err := io.WriteString(w, r.text())
	return err
}

func (r *report) text() string {
	var out strings.Builder
	figures := &table{Columns: []any{"", "goal", "measured", "verdict"}, Faults: r.Faults}
	goals, missed := 0, 0
	for _, f := range r.Figures {
		if f.AtMost == nil {
			figures.add(f.Name, nil, number(f.Measured, f.Unit), nil)
			continue
		}
		goals++
		verdict := "met"
		if len(r.Faults) > 0 {
			verdict = "INVALID"
		} else if f.Missed {
			verdict = "MISSED"
			missed++
		}
		figures.add(f.Name, "<= "+number(*f.AtMost, f.Unit), number(f.Measured, f.Unit), verdict)
	}
	for _, t := range r.Tables {
		t.write(&out)
	}
	figures.write(&out)
	if goals > 0 && len(r.Faults) == 0 {
		fmt.Fprintf(&out, "%d of %d goals are met\n", goals-missed, goals)
	}
	for _, text := range r.Notes {
		fmt.Fprintf(&out, "note: %s\n", text)
	}
	m := r.Machine
	var versions []string
	for _, name := range slices.Sorted(maps.Keys(m.Versions)) {
		versions = append(versions, name+" "+m.Versions[name])
	}
	fmt.Fprintf(&out, "\nmachine   %d processors, %s, %s, load %s before the run\n", m.Processors, m.Model, m.Kernel, m.LoadAvg)
	fmt.Fprintf(&out, "versions  %s\n", strings.Join(versions, ", "))
	return out.String()
}

// add adds a row. Missing cells are nil.
func (t *table) add(cells ...any) {
	t.Rows = append(t.Rows, append(cells, make([]any, len(t.Columns)-len(cells))...))
}

var spreadColumns = []any{"count", "p50", "p99", "max"}

// addSpread adds a row to a table with spreadColumns.
func (t *table) addSpread(name string, values []time.Duration) {
	t.add(name, len(values), percentile(values, 50), percentile(values, 99), percentile(values, 100))
}

func (t *table) write(out *strings.Builder) {
	if t.Title != "" {
		fmt.Fprintln(out, t.Title)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range append([][]any{t.Columns}, t.Rows...) {
		var cells []string
		for _, cell := range row {
			cells = append(cells, formatCell(cell))
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush() // a strings.Builder does not fail
	for _, text := range t.Faults {
		fmt.Fprintln(out, "INVALID:", text)
	}
	fmt.Fprintln(out)
}

func formatCell(cell any) string {
	switch value := cell.(type) {
	case nil:
		return "-"
	case float64:
		return fmt.Sprintf("%.2f", value)
	case time.Duration:
		return fmt.Sprintf("%.2f ms", ms(value))
	}
	return fmt.Sprint(cell)
}

// optional returns an empty cell for 0, which stands for "not measured".
func optional[T float64 | time.Duration](value T) any {
	if value == 0 {
		return nil
	}
	return value
}

// number formats a value with at most two decimals.
func number(value float64, unit string) string {
	return strings.TrimSpace(fmt.Sprintf("%.12g %s", math.Round(value*100)/100, unit))
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func mb(bytes int64) float64 { return float64(bytes) / 1e6 }

// median returns 0 if there are no values.
func median[T float64 | time.Duration](values []T) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// percentile returns the nearest-rank percentile, or 0 if there are no values.
func percentile(values []time.Duration, percent int) time.Duration {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[(len(values)*percent+99)/100-1]
}

package report

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"strings"
	"time"
)

//go:embed page.html
var pageText string

// maxReasons limits the failure reasons that the page lists.
const maxReasons = 40

// none is shown in place of a missing figure.
const none = "–"

// page is the template's data.
type page struct {
	*Run
	Outcome  string
	Sign     string
	Class    string
	Started  string
	Rate     string
	Cards    []card
	Charts   []chart
	Faults   []fault
	Totals   []card
	Reasons  []card
	Rows     []row
	RowZones []string
	RowWidth string
	Merged   string // how much time a point of the charts covers
}

type card struct{ Name, Value, Note string }

type row struct {
	Start, Rate, Errors, Wrong string
	P50, P95, P99, Max         string
	Zones                      []string
}

// WriteHTML writes run as a self-contained page, without scripts or external resources.
func WriteHTML(w io.Writer, run *Run) error {
	if err := run.validate(); err != nil {
		return fmt.Errorf("invalid run: %w", err)
	}
	t := template.Must(template.New("page.html").Funcs(template.FuncMap{"span": span, "seconds": seconds, "text": sanitize}).Parse(pageText))
	var out strings.Builder
	if err := t.Execute(&out, newPage(run)); err != nil {
		return fmt.Errorf("render the page of drill %s: %w", run.Drill, err)
	}
	// The template escapes markup, but control characters from a target would also make the
	// page malformed.
	_, err := io.WriteString(w, printable(out.String()))
	return err
}

func newPage(run *Run) *page {
	faults := run.faults()
	p := &page{
		Run:     run,
		Outcome: cmp.Or(string(run.Verdict), "unfinished"),
		Sign:    "✗",
		Class:   "bad",
		Rate:    count(int(run.Load.Rate)),
		Faults:  faults,
		Charts:  run.charts(faults),
		Cards:   run.cards(faults),
		Totals:  run.totals(),
		Reasons: run.reasons(),
		Merged:  span(run.timeline(maxColumns).width),
	}
	if run.Verdict == Passed {
		p.Sign, p.Class = "✓", "good"
	}
	if !run.Started.IsZero() {
		p.Started = run.Started.UTC().Format("2006-01-02 15:04:05 UTC")
	}
	t := run.timeline(maxRows)
	p.RowWidth, p.RowZones = span(t.width), t.zones
	for n := range t.all {
		p.Rows = append(p.Rows, t.row(&t.all[n]))
	}
	return p
}

// cards returns the key figures at the top of the page.
func (r *Run) cards(faults []fault) []card {
	t := &r.Totals
	inBand, dns, found := Worst(r.Recoveries)
	cards := []card{{"Recovered in band", span(inBand), "from the fault to the last affected request"}}
	if dns > 0 {
		cards = append(cards, card{"Recovered by DNS", span(dns), "from the fault to the last affected DNS client"})
	}
	if !found {
		cards = []card{{"Recovered", "not seen", "the run ended first"}}
	}
	if len(r.Recoveries) == 0 {
		cards = []card{{"Recovered", none, "nothing to recover from"}}
	}
	cards = append(cards,
		card{"Idempotent requests lost", share(t.LostIdempotent, t.Idempotent), count(t.LostIdempotent) + " of " + count(t.Idempotent) + " sent to surviving edges"},
		card{"Wrong version", count(t.Wrong), "answers"},
		card{"Premature standby", count(t.Premature), "requests sent there by DNS"},
	)
	for _, f := range faults {
		if f.first != nil {
			return append(cards, card{"First detected by", cmp.Or(f.first.By, "?"), span(f.first.At-f.Begun) + " after fault " + fmt.Sprint(f.Number)})
		}
	}
	if len(faults) > 0 {
		cards = append(cards, card{"First detected by", "nobody", "no detection was reported"})
	}
	return cards
}

func (r *Run) totals() []card {
	t := &r.Totals
	return []card{
		{"Requests", count(t.Requests), ""},
		{"Sent to a surviving edge", count(t.Surviving), share(t.Surviving, t.Requests)},
		{"of these idempotent", count(t.Idempotent), share(t.Idempotent, t.Surviving)},
		{"Lost at a surviving edge", count(t.Lost), share(t.Lost, t.Surviving)},
		{"of these idempotent", count(t.LostIdempotent), share(t.LostIdempotent, t.Idempotent)},
		{"Failed at a dead edge", count(t.InDeadEdge), share(t.InDeadEdge, t.Requests)},
		{"Answered by a wrong version", count(t.Wrong), share(t.Wrong, t.Requests)},
		{"Sent to a standby prematurely by DNS", count(t.Premature), ""},
	}
}

// reasons returns the failure reasons, most frequent first.
func (r *Run) reasons() []card {
	names := mostFrequent(r.Totals.Reasons)
	var cards []card
	more := 0
	for n, name := range names {
		if n < maxReasons {
			cards = append(cards, card{name, count(r.Totals.Reasons[name]), ""})
		} else {
			more += r.Totals.Reasons[name]
		}
	}
	if more > 0 {
		cards = append(cards, card{fmt.Sprintf("%d other reasons", len(names)-maxReasons), count(more), ""})
	}
	return cards
}

// Detection describes the fault's first detection.
func (f fault) Detection() string {
	if f.first == nil {
		return "nobody"
	}
	by := f.first.By
	if f.first.Edge != "" {
		by += " at " + f.first.Edge
	}
	return by + ", after " + span(f.first.At-f.Begun)
}

// Took returns how long the injection took.
func (f fault) Took() time.Duration { return max(0, f.Injected-f.Begun) }

func (t *timeline) row(c *column) row {
	r := row{
		Start: seconds(c.start), Rate: fmt.Sprintf("%.0f", t.perSecond(c, c.requests)), Errors: count(c.errors), Wrong: count(c.wrong),
		P50: none, P95: none, P99: none, Max: none,
	}
	if c.requests > 0 {
		r.P50, r.P95, r.P99, r.Max = span(c.p50), span(c.p95), span(c.p99), span(c.max)
	}
	for _, answers := range c.zones {
		part := none
		if c.answered > 0 {
			part = fmt.Sprintf("%.0f%%", 100*float64(answers)/float64(c.answered))
		}
		r.Zones = append(r.Zones, part)
	}
	return r
}

// Package releaseview describes the status of a gradual release for people: as a page, as one line
// per change, or fitted to a terminal. Text from an edge never reaches the result with control characters.
package releaseview

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

// historyRows is how many changes a page shows.
const historyRows = 8

// Printable replaces the characters that a terminal would act on, such as escapes, line breaks and
// changes of the text's direction, with spaces.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) {
			return r
		}
		return ' '
	}, text)
}

// Page returns the whole status of a release, the most urgent facts first. It wraps lines that are
// longer than width, unless that is 0.
func Page(r *api.Release, now time.Time, width int) string {
	return strings.Join(page(r, now, cmp.Or(width, math.MaxInt), historyRows), "\n") + "\n"
}

func page(r *api.Release, now time.Time, width, changes int) (wrapped []string) {
	s := &r.Status
	lines := []string{Printable(headline(r))}
	if s.Summary != "" {
		lines = append(lines, Printable(s.Summary))
	}
	for _, section := range [][]string{
		align(facts(r, now)), analysis(s), history(s.History[max(0, len(s.History)-changes):], now), commands(r),
	} {
		if len(section) > 0 {
			lines = append(append(lines, ""), section...)
		}
	}
	for _, line := range lines {
		wrapped = append(wrapped, wrap(line, width)...)
	}
	return wrapped
}

// headline returns "release v2 is running: 10% of users, step 2 of 4".
func headline(r *api.Release) string {
	s := &r.Status
	text := fmt.Sprintf("release %s is %s: %s of users", r.Name, s.Phase, Percent(s.Percent))
	if s.Step > 0 {
		text += ", step " + Step(r)
	}
	return text
}

// Percent returns "0.5%" or "10%".
func Percent(percent float64) string { return strconv.FormatFloat(percent, 'f', -1, 64) + "%" }

// Step returns "2 of 4", or "" unless a step is in progress.
func Step(r *api.Release) string {
	if r.Status.Step == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d", r.Status.Step, len(r.Steps))
}

// facts returns rows of a label and a text.
func facts(r *api.Release, now time.Time) (rows [][]string) {
	s := &r.Status
	add := func(label, format string, args ...any) {
		rows = append(rows, []string{label, fmt.Sprintf(format, args...)})
	}
	add("steps", "%s", steps(r))
	for _, service := range slices.Sorted(maps.Keys(r.Services)) {
		c := r.Services[service]
		var zones []string
		for _, zone := range slices.Sorted(maps.Keys(c.Zones)) {
			zones = append(zones, fmt.Sprintf("%s:%d", zone, c.Zones[zone]))
		}
		add("canaries", "%s %s: %d of %d usable%s", service, c.String(), c.Usable, c.Instances, inParentheses(strings.Join(zones, " ")))
	}
	for _, missing := range s.Missing {
		add("missing", "%s", missing)
	}
	for _, check := range s.Checks {
		add("check", "%s: %s%s", check.Name, check.Outcome, inParentheses(check.Detail))
	}
	for _, tags := range s.LostTags {
		if tags.Lost == 0 {
			add("lanes", "%s passes on baggage, but not x-release-tag; all %d calls stayed in their lanes", tags.Service, tags.Restored)
			continue
		}
		add("lost tags", "%s dropped the tag in %d calls, last %s: %d left their lane, baggage kept %d in it",
			tags.Service, tags.Lost+tags.Restored, ago(tags.Last, now), tags.Lost, tags.Restored)
	}
	for _, warning := range s.Warnings {
		add("warning", "%s", warning)
	}
	if s.Generation > 0 {
		add("state", "%s", Spread(s))
	}
	return rows
}

func inParentheses(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

// steps returns "1% for 5m > [10% until promoted] > 100%", with the current step in brackets.
func steps(r *api.Release) string {
	var texts []string
	for n, step := range r.Steps {
		text := Percent(step.Percent)
		if step.For > 0 {
			text += " for " + duration(time.Duration(step.For))
		} else if step.Percent < 100 {
			text += " until promoted"
		}
		if n+1 == r.Status.Step || step.Percent == 100 && r.Status.Phase == rollout.Complete {
			text = "[" + text + "]"
		}
		texts = append(texts, text)
	}
	return cmp.Or(strings.Join(texts, " > "), "none, so only requests with its tag reach it")
}

// Behind returns the living edges that are not known to have the state.
func Behind(s *api.ReleaseStatus) (edges []string) {
	for _, e := range s.Edges {
		if !e.Current {
			edges = append(edges, e.Edge)
		}
	}
	return edges
}

// Spread says on how many edges the state is in effect, and whether etcd has it.
func Spread(s *api.ReleaseStatus) string {
	behind := Behind(s)
	text := fmt.Sprintf("in effect on %d of %d living edges", len(s.Edges)-len(behind), len(s.Edges))
	if behind != nil {
		text += ", not yet on " + Printable(strings.Join(behind, ", "))
	}
	if !s.Confirmed {
		return text + "; etcd has not confirmed it yet"
	}
	return text + "; etcd has confirmed it"
}

func analysis(s *api.ReleaseStatus) []string {
	if len(s.Analysis) == 0 {
		return nil
	}
	rows, findings := [][]string{{"THIS STEP", "SIDE", "REQUESTS", "ERRORS", "SLOW", "ODDS OF HARM"}}, []string(nil)
	side := func(service, side string, c rollout.Counts, odds string) []string {
		return []string{service, side, strconv.FormatUint(c.Requests, 10), share(c.Errors, c.Requests), share(c.Slow, c.Requests), odds}
	}
	for _, v := range s.Analysis {
		rows = append(rows, side(v.Service, "canary", v.Canary, odds(v.Odds)), side("", "baseline", v.Baseline, ""))
		if v.Odds >= leastOdds && !strings.Contains(s.Summary, v.Finding) {
			findings = append(findings, Printable(v.Finding))
		}
	}
	if !s.Phase.InProgress() {
		// This edge's last odds may be older than those that ended the release. The summary has these.
		rows[0][0], findings = "LAST STEP", nil
		for n, row := range rows {
			rows[n] = row[:len(row)-1]
		}
	}
	return append(align(rows), findings...)
}

// leastOdds are the lowest odds that are shown. A healthy release stays near 1.
const leastOdds = 2

func odds(odds float64) string {
	switch {
	case odds < leastOdds:
		return "no sign"
	case odds < rollout.AbortOdds:
		return fmt.Sprintf("%d to 1, abort at %d", int(odds), rollout.AbortOdds)
	}
	return fmt.Sprintf("over %d to 1", rollout.AbortOdds)
}

// share returns "3 (2.5%)".
func share(part, all uint64) string {
	if part == 0 || all == 0 {
		return strconv.FormatUint(part, 10)
	}
	percent := 100 * float64(part) / float64(all)
	if percent < 0.1 {
		return fmt.Sprintf("%d (<0.1%%)", part)
	}
	return fmt.Sprintf("%d (%.1f%%)", part, percent)
}

func history(changes []rollout.Change, now time.Time) []string {
	if len(changes) == 0 {
		return nil
	}
	rows := [][]string{{"TIME (UTC)", "CHANGE", "AUTHOR", "REASON"}}
	for _, c := range changes {
		layout, change := time.TimeOnly, c.Action
		if c.Time.UTC().Format(time.DateOnly) != now.UTC().Format(time.DateOnly) {
			layout = time.DateTime
		}
		if c.Percent > 0 {
			change += " " + Percent(c.Percent)
		}
		rows = append(rows, []string{c.Time.UTC().Format(layout), change, c.Author, c.Reason})
	}
	return align(rows)
}

// commands returns the commands that fit, ready to be pasted.
func commands(r *api.Release) []string {
	var rows [][]string
	for _, command := range r.Status.Commands {
		effect := map[rollout.Command]string{
			rollout.CommandStart:   "begin at the first step",
			rollout.CommandPromote: "go to the next step now",
			rollout.CommandPause:   "stay at this percentage",
			rollout.CommandResume:  "continue the steps",
			rollout.CommandAbort:   "take it back from all users and tags",
		}[command]
		if command == rollout.CommandStart && len(r.Steps) == 0 {
			effect = "let its tag reach it again"
		} else if command == rollout.CommandAbort && r.Status.Phase == rollout.Complete && len(r.Status.Commands) == 1 { // else the document has a new version
			effect = "undo it, unless a Service document names it"
		}
		rows = append(rows, []string{fmt.Sprintf("grayfed release %s %s", command, r.Name), "# " + effect})
	}
	return align(rows)
}

// align returns one line per row, with aligned columns.
func align(rows [][]string) (lines []string) {
	var text strings.Builder
	columns := tabwriter.NewWriter(&text, 0, 0, len(gap), ' ', 0)
	for _, row := range rows {
		for n := range row {
			row[n] = Printable(row[n])
		}
		fmt.Fprintln(columns, strings.Join(row, "\t"))
	}
	_ = columns.Flush() // a strings.Builder does not fail
	for line := range strings.Lines(text.String()) {
		lines = append(lines, strings.TrimRight(line, " \n"))
	}
	return lines
}

// gap separates columns.
const gap = "   "

// duration returns "5m" instead of "5m0s".
func duration(d time.Duration) string {
	text := d.String()
	if d >= time.Minute && d%time.Minute == 0 {
		text = strings.TrimSuffix(text, "0s")
	}
	if d >= time.Hour && d%time.Hour == 0 {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

func ago(then, now time.Time) string {
	return duration(max(0, now.Sub(then)).Round(time.Second)) + " ago"
}

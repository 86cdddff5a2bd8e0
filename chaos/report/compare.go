package report

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// Never is the time of an event, such as a recovery, that did not happen during a run.
const Never = time.Duration(math.MaxInt64)

// Summary aggregates the runs of one drill on one target. Aborted and broken runs count
// only for Unfinished, Wrong and Premature.
type Summary struct {
	Drill, Target              string
	Passed, Failed, Unfinished int
	InBand, DNS                Spread
	Totals                     // only Requests and the counts that Compare prints
}

// Spread is the distribution of recovery times. A run with several faults counts with
// its longest. Percentiles are by nearest rank, with [Never] above all others.
type Spread struct {
	Times         []time.Duration // in the order of the runs
	P50, P95, Max time.Duration
	Steady        bool // P95 is at most twice P50
}

func newSpread(times []time.Duration) Spread {
	s := Spread{Times: times}
	if len(times) == 0 {
		return s
	}
	sorted := slices.Sorted(slices.Values(times))
	rank := func(percent int) time.Duration { return sorted[(len(sorted)*percent+99)/100-1] }
	s.P50, s.P95, s.Max = rank(50), rank(95), sorted[len(sorted)-1]
	s.Steady = s.P95 != Never && s.P95 <= 2*s.P50
	return s
}

// Summarize returns one summary per drill and target, sorted by name.
func Summarize(runs []*Run) []Summary {
	byName := func(a, b *Run) int {
		return cmp.Or(strings.Compare(a.Drill, b.Drill), strings.Compare(a.Target, b.Target))
	}
	runs = slices.SortedStableFunc(slices.Values(runs), byName)
	var summaries []Summary
	for n, run := range runs {
		if n == 0 || byName(runs[n-1], run) != 0 {
			summaries = append(summaries, Summary{Drill: run.Drill, Target: run.Target})
		}
		summaries[len(summaries)-1].add(run)
	}
	return summaries
}

func (s *Summary) add(run *Run) {
	// These are errors even in an unfinished run.
	s.Wrong += run.Totals.Wrong
	s.Premature += run.Totals.Premature
	switch run.Verdict {
	case Passed:
		s.Passed++
	case Failed:
		s.Failed++
	default:
		s.Unfinished++
		return
	}
	if len(run.Recoveries) > 0 {
		inBand, dns, found := Worst(run.Recoveries)
		if !found {
			inBand = Never
			if dns > 0 {
				dns = Never
			}
		}
		s.InBand = newSpread(append(s.InBand.Times, inBand))
		s.DNS = newSpread(append(s.DNS.Times, dns))
	}
	t := &run.Totals
	s.Requests += t.Requests
	s.Idempotent += t.Idempotent
	s.LostIdempotent += t.LostIdempotent
	s.InDeadEdge += t.InDeadEdge
}

// Compare writes the summaries of runs as a table, followed by all recovery times.
func Compare(w io.Writer, runs []*Run) error {
	if len(runs) == 0 {
		return errors.New("there are no runs to compare")
	}
	var out strings.Builder
	table := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, "DRILL\tPASSED\tRECOVERY\tP50\tP95\tMAX\tP95 <= 2 x P50\tLOST IDEMPOTENT\tIN DEAD EDGE\tWRONG\tPREMATURE")
	var lists []string
	targets := slices.ContainsFunc(runs, func(run *Run) bool { return run.Target != runs[0].Target })
	for _, s := range Summarize(runs) {
		s.Drill = sanitize(s.Drill)
		if targets {
			s.Drill += " on " + sanitize(s.Target)
		}
		lost, dead := "-", "-"
		if s.Passed+s.Failed > 0 {
			lost = fmt.Sprintf("%s of %s (%s)", count(s.LostIdempotent), count(s.Idempotent), share(s.LostIdempotent, s.Idempotent))
			dead = count(s.InDeadEdge)
		}
		passed := fmt.Sprintf("%d of %d", s.Passed, s.Passed+s.Failed)
		if s.Unfinished > 0 {
			passed += fmt.Sprintf(", %d unfinished", s.Unfinished)
		}
		_, _ = fmt.Fprintf(table, "%s\t%s\tin band\t%s\t%s\t%s\t%s\t%s\n", s.Drill, passed, s.InBand.row(), lost, dead,
			count(s.Wrong), count(s.Premature))
		lists = append(lists, s.Drill+", in band: "+s.InBand.list())
		if s.DNS.Max > 0 {
			_, _ = fmt.Fprintf(table, "\t\tby DNS\t%s\t\t\t\t\n", s.DNS.row())
			lists = append(lists, s.Drill+", by DNS: "+s.DNS.list())
		}
	}
	_ = table.Flush() // a strings.Builder does not fail
	trimmed := regexp.MustCompile(` +\n`).ReplaceAllString(out.String(), "\n")
	_, err := fmt.Fprintln(w, trimmed+"\nRecovery times in seconds, run by run\n"+strings.Join(lists, "\n"))
	return err
}

func (s *Spread) row() string {
	if len(s.Times) == 0 {
		return "-\t-\t-\t-"
	}
	steady := "no"
	if s.Steady {
		steady = "yes"
	}
	return strings.Join([]string{recoveryTime(s.P50), recoveryTime(s.P95), recoveryTime(s.Max), steady}, "\t")
}

func recoveryTime(d time.Duration) string {
	if d == Never {
		return "never"
	}
	return span(d)
}

func (s *Spread) list() string {
	times := make([]string, len(s.Times))
	for n, d := range s.Times {
		times[n] = "never"
		if d != Never {
			times[n] = strconv.FormatFloat(d.Seconds(), 'f', 3, 64)
		}
	}
	return cmp.Or(strings.Join(times, " "), "none")
}

package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Plan describes what a run would do: the load, the timeline with the affected parts,
// and the objectives. It validates like [Run], but does not contact the target.
func Plan(o Options) (string, error) {
	if err := o.validate(); err != nil {
		return "", err
	}
	faults, err := o.build(0)
	if err != nil {
		return "", err
	}
	d, rate := o.Drill, o.rate()
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("drill   %s: %s", d.Name, d.About)
	line("target  %s: %s", o.Target.Name, o.Target.zones())
	if !o.Target.hasDNS() {
		line("        %s", o.Target.Name+noDNSNote)
	}
	fallbacks := ""
	if d.SLO.Fallbacks != nil {
		fallbacks = ", no fallback to the baseline"
	}
	line("steady  required for %s before any fault: no request lost, at most 1%% over %s%s", d.Steady.For, d.Steady.Slow, fallbacks)
	line("load    %d requests/s for %s, %d in total: %s", rate, d.Load.Duration,
		requests(rate, d.Load.Duration), d.Load.describe(o.Target))
	type entry struct {
		at   time.Duration
		text string
	}
	var entries []entry
	for i, s := range d.Faults {
		for _, f := range faults[i] {
			text := "inject " + f.String()
			if len(s.Loses) > 0 {
				text += " (requests to the edge of " + strings.Join(s.Loses, ", ") + " are counted separately)"
			}
			entries = append(entries, entry{s.At, text})
			entries = append(entries, entry{s.At + cmp.Or(s.For, d.Load.Duration-s.At), "revert " + f.String()})
		}
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.at, b.at) })
	for _, e := range entries {
		line("%7s %s", e.at, e.text)
	}
	line("budget  stops and reverts when %g%% of the requests are lost or answered by a wrong version", d.Budget)
	dns := o.Target.hasDNS()
	for _, c := range d.checks(&findings{sums: new(sums), users: new(userSums), dns: dns}) {
		line("must    %s: %s", c.Name, c.Goal)
	}
	line("must    %s: within %s", steadyAgain, settleAgain)
	for _, what := range d.notJudged(dns) {
		line("not judged: %s", what)
	}
	return b.String(), nil
}

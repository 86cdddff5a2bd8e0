package chaos

import (
	"fmt"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
)

// Limits on the load generator's own delay. Beyond them, a run has measured this machine
// instead of the target.
const (
	lateP99 = 50 * time.Millisecond
	lateMax = 500 * time.Millisecond
)

// tooLate describes the generator's delay, or returns "" if it is within the limits.
func (s *sums) tooLate() string {
	if s.lateP99 <= lateP99 && s.late <= lateMax {
		return ""
	}
	return fmt.Sprintf("the load generator itself was late: p99 %s (at most %s), max %s (at most %s); repeat on an idle machine or with a lower --rate",
		round(s.lateP99), lateP99, round(s.late), lateMax)
}

// findings is the input of the checks.
type findings struct {
	*sums
	users      *userSums // nil if the run was stopped before the release was read
	recoveries []report.Recovery
	detections []report.Detection // by At
	begun      time.Duration      // of the first fault
	dns        bool               // the target has DNS
}

// Names of the checks that need DNS.
const (
	prematureStandby = "premature standby answers"
	recoveryByDNS    = "recovery by DNS"
)

// checks compares a run with the drill's objectives.
func (d *Drill) checks(f *findings) []report.Check {
	var list []report.Check
	add := func(name, goal, measured string, ok bool) {
		list = append(list, report.Check{Name: name, Goal: goal, Measured: measured, OK: ok})
	}
	share := func(name string, lost, of int, goal *float64) {
		if goal == nil {
			return
		}
		percent := 0.0
		if of > 0 {
			percent = 100 * float64(lost) / float64(of)
		}
		add(name, fmt.Sprintf("at most %g%%", *goal), fmt.Sprintf("%d of %d (%.4g%%)", lost, of, percent), of > 0 && percent <= *goal)
	}
	atMost := func(name string, goal, measured time.Duration) {
		if goal > 0 { // measured is 0 if there was no request, which fails
			add(name, "at most "+goal.String(), round(measured), measured > 0 && measured <= goal)
		}
	}
	share("idempotent requests lost", f.LostIdempotent, f.Idempotent, d.SLO.LostIdempotent)
	share("requests lost", f.Lost, f.Surviving, d.SLO.Lost)
	add("answers by a wrong version", "0", fmt.Sprint(f.Wrong), f.Wrong == 0)
	if d.Load.byDNS() && f.dns {
		add(prematureStandby, "0", fmt.Sprint(f.Premature), f.Premature == 0)
	}
	if d.SLO.Fallbacks != nil {
		add("permissive requests answered by the baseline", fmt.Sprintf("at most %d", *d.SLO.Fallbacks), fmt.Sprint(f.fallbacks), f.fallbacks <= *d.SLO.Fallbacks)
	}
	atMost("p99 latency", d.SLO.P99, f.p99)
	atMost("p99 latency of untagged requests", d.SLO.P99Untagged, f.p99Untagged)
	inBand, byDNS, found := report.Worst(f.recoveries)
	found = found && len(f.recoveries) > 0
	recovery := func(name string, goal, took time.Duration) {
		measured := round(took)
		if !found {
			measured = "not within the run (at least " + measured + ")"
		}
		add(name, "at most "+goal.String(), measured, found && took <= goal)
	}
	if d.SLO.InBand > 0 {
		recovery("recovery in band", d.SLO.InBand, inBand)
	}
	if d.SLO.DNS > 0 && f.dns {
		recovery(recoveryByDNS, d.SLO.DNS, byDNS)
	}
	if d.SLO.Detected.Within > 0 {
		list = append(list, d.SLO.Detected.judge(f))
	}
	if d.SLO.Release != nil && f.users != nil {
		list = append(list, d.SLO.Release.judge(f.users)...)
	}
	return list
}

// judge checks the time of the first matching detection.
func (d *Detected) judge(f *findings) report.Check {
	c := report.Check{Name: "detected by an edge", Goal: d.goal(), Measured: "not detected"}
	for _, seen := range f.detections {
		if seen.At >= f.begun && d.matches(&seen) {
			c.Measured = fmt.Sprintf("after %s by %s at %s: %s", round(seen.At-f.begun), seen.By, seen.Edge, seen.What)
			c.OK = seen.At-f.begun <= d.Within
			break
		}
	}
	return c
}

// notJudged returns the checks that are skipped because the target has no DNS.
func (d *Drill) notJudged(dns bool) []string {
	if dns || !d.Load.byDNS() {
		return nil
	}
	const reason = ": the target has no DNS"
	names := []string{prematureStandby + reason}
	if d.SLO.DNS > 0 {
		names = append(names, recoveryByDNS+reason)
	}
	return names
}

// round formats a duration with a readable precision.
func round(d time.Duration) string {
	if d < time.Second {
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Millisecond).String()
}

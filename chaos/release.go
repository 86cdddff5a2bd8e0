package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Values of [ReleaseSLO.AbortedBy].
const (
	byNobody   = "nobody"
	byAnalysis = "analysis"
	byOperator = "operator"
)

// userKey returns the value of [fault.UserHeader] for a user's number.
func userKey(user int) string { return "drill-user-" + strconv.Itoa(user) }

// releaseLog is what happened to the drills' release. Times count from the start of the load. The
// zero value means that no release was started.
type releaseLog struct {
	steps []releaseStep
	// aborted is when the first abort was requested or decided; 0: never.
	aborted time.Duration
	// ends describes the state of each edge at the end of the load.
	ends []string
}

// releaseStep is the time from which a percentage of the users may get the canary.
type releaseStep struct {
	at      time.Duration
	percent float64
}

// readRelease asks every edge about the release. It must be called before the revert aborts it.
func (r *runner) readRelease(ctx context.Context, line *timeline) *releaseLog {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	log := new(releaseLog)
	var newest api.ReleaseStatus
	for _, e := range r.target.Edges {
		release, err := e.Client.Release(ctx, fault.ReleaseName)
		if err != nil {
			log.ends = append(log.ends, "unknown: "+err.Error())
			continue
		}
		log.ends = append(log.ends, describeEnd(&release.Status))
		if release.Status.Generation >= newest.Generation {
			newest = release.Status
		}
	}
	for _, c := range newest.History {
		switch at := c.Time.Sub(line.start); {
		case at < 0: // of an earlier run
		case c.Phase == rollout.Aborted:
			log.aborted = at
		case c.Percent > 0:
			log.steps = append(log.steps, releaseStep{at, c.Percent})
		}
	}
	// An operator waits from sending the command, not from its arrival.
	for _, s := range line.steps {
		for i, f := range s.faults {
			if f.begun && s.Do[i].Kind == fault.KindReleaseAbort {
				log.aborted = min(cmp.Or(log.aborted, report.Never), f.mark.Begun)
			}
		}
	}
	return log
}

// describeEnd returns an edge's state of the release, in the words of [ReleaseSLO.end].
func describeEnd(s *api.ReleaseStatus) string {
	text := string(s.Phase)
	if n := len(s.History); s.Phase == rollout.Aborted && n > 0 {
		by := byOperator
		if s.History[n-1].Client == "" {
			by = byAnalysis
		}
		text += " by " + by
	}
	if !s.Confirmed {
		return text + ", not confirmed in etcd"
	}
	return text + ", confirmed in etcd"
}

// end returns the state that every edge must have at the end of the load.
func (s *ReleaseSLO) end() string {
	if s.AbortedBy == byNobody {
		return "running, confirmed in etcd"
	}
	return "aborted by " + s.AbortedBy + ", confirmed in etcd"
}

// largest returns the largest percentage until a time.
func (l *releaseLog) largest(until time.Duration) (percent float64) {
	for _, s := range l.steps {
		if s.at <= until {
			percent = max(percent, s.percent)
		}
	}
	return percent
}

// userSums is what the users of a run saw.
type userSums struct {
	releaseLog
	// all, canary and failed count distinct users: who sent a request, who got an answer of the
	// canary, and who saw an error at a surviving edge.
	all, canary, failed int
	lastCanary          time.Duration // when the last canary answer arrived; 0: there was none
	// inLoss is the last step that began while a zone was lost, or zero.
	inLoss releaseStep
}

// judgeUsers marks the answers that gave a user the wrong version, and counts the users. The time
// that an abort takes has its own objective, so late canary answers are not marked.
func (m *measurement) judgeUsers(log *releaseLog) *userSums {
	s := &userSums{releaseLog: *log}
	all, failed := make(map[int]bool), make(map[int]bool)
	firstCanary := make(map[int]time.Duration)
	lost, ended := m.lostSpans(), cmp.Or(log.aborted, report.Never)
	for i := range m.outcomes { // by the time of sending
		o := &m.outcomes[i]
		if o.user == 0 {
			continue
		}
		all[o.user] = true
		first := cmp.Or(firstCanary[o.user], report.Never)
		switch {
		case o.failure != "":
			if !inDeadEdge(o, lost) {
				failed[o.user] = true
			}
		case o.canary:
			firstCanary[o.user], s.lastCanary = min(first, o.done), max(s.lastCanary, o.done)
			if !rollout.NewCohort(fault.ReleaseName, log.largest(o.done)).Contains(rollout.HashUser(userKey(o.user))) {
				o.wrong = "the canary answered a user outside the cohort"
			}
		case o.wrong == "" && first < o.intended+o.late && o.done < ended:
			o.wrong = "a user went back to the baseline while the release ran, at the edge of " + m.target.Edges[o.entry].Zone
		}
	}
	for _, step := range log.steps {
		during := func(f stepTimes) bool {
			return len(f.loses) > 0 && f.begun < step.at && step.at < cmp.Or(f.revertBegun, m.end)
		}
		if slices.ContainsFunc(m.steps, during) {
			s.inLoss = step
		}
	}
	s.all, s.canary, s.failed = len(all), len(firstCanary), len(failed)
	return s
}

func (u *userSums) percent(users int) float64 { return 100 * float64(users) / float64(max(1, u.all)) }

func (u *userSums) share(users int) string {
	return fmt.Sprintf("%d of %d (%.3g%%)", users, u.all, u.percent(users))
}

// goneAfterStart returns the time from the first step to the last canary answer.
func (u *userSums) goneAfterStart() time.Duration {
	if len(u.steps) == 0 {
		return 0
	}
	return max(0, u.lastCanary-u.steps[0].at)
}

// goneAfterAbort returns the time from the abort to the last canary answer.
func (u *userSums) goneAfterAbort() time.Duration { return max(0, u.lastCanary-u.aborted) }

// String summarizes the figures for the verdict.
func (u *userSums) String() string {
	text := fmt.Sprintf("users who got the canary %s, who saw an error %s", u.share(u.canary), u.share(u.failed))
	if u.inLoss.at > 0 {
		text += fmt.Sprintf(", step to %g%% while a zone was lost", u.inLoss.percent)
	}
	if u.aborted > 0 {
		text += fmt.Sprintf(", last canary answer %s after the first step and %s after the abort", round(u.goneAfterStart()), round(u.goneAfterAbort()))
	}
	return text
}

// judge compares what the users saw with the objectives.
func (s *ReleaseSLO) judge(u *userSums) (list []report.Check) {
	add := func(name, goal, measured string, ok bool) {
		list = append(list, report.Check{Name: name, Goal: goal, Measured: measured, OK: ok})
	}
	ends := strings.Join(slices.Compact(slices.Clone(u.ends)), "; ")
	add("the release at the end, at every edge", s.end(), ends, ends == s.end())
	// A release that reached nobody proves nothing.
	goal, most := "at least one", cmp.Or(s.CanaryUsers, 100)
	if s.CanaryUsers > 0 {
		goal += fmt.Sprintf(", at most %g%%", most)
	}
	add("users who got the canary", goal, u.share(u.canary), u.canary > 0 && u.percent(u.canary) <= most)
	if s.ErrorUsers != nil {
		add("users who saw an error", fmt.Sprintf("at most %g%%", *s.ErrorUsers), u.share(u.failed), u.percent(u.failed) <= *s.ErrorUsers)
	}
	gone := func(name string, goal, took time.Duration) {
		switch {
		case goal == 0:
		case u.aborted == 0:
			add(name, "at most "+goal.String(), "not aborted", false)
		default:
			add(name, "at most "+goal.String(), round(took), took <= goal)
		}
	}
	gone("last canary answer after the first step", s.GoneAfterStart, u.goneAfterStart())
	gone("last canary answer after the abort", s.GoneAfterAbort, u.goneAfterAbort())
	if s.StepInLoss {
		measured := "none"
		if u.inLoss.at > 0 {
			measured = fmt.Sprintf("to %g%% at %s", u.inLoss.percent, round(u.inLoss.at))
		}
		add("step while a zone is lost", "at least one", measured, u.inLoss.at > 0)
	}
	return list
}

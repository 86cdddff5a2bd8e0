package failover_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// scene plays a script against Next. Each line is a number of heartbeats, what
// changes before them, and the decision that each of them must come to:
//
//	20 ready=1 : out 5
//
// Verdicts are of Consul, gossip and probe: a for alive, d for dead, u for
// unknown; none: no such edge is known. Before them may be what the edge says of
// itself (waits:aaa), after them its weight of its full one (aaa*25/50). gap is the
// time before the line's first heartbeat instead of 500 ms.
type scene struct {
	opts   failover.Options
	state  failover.State
	obs    failover.Observation
	others map[string]*failover.EntryStatus
}

func newScene(role failover.Role) *scene {
	s := &scene{opts: failover.Options{Role: role}, others: make(map[string]*failover.EntryStatus)}
	s.opts = withDefaults(s.opts)
	s.obs = failover.Observation{At: epoch, Ready: true, Capacity: 100, Healthy: 100, Leader: true}
	return s
}

func (s *scene) play(t *testing.T, script string) {
	t.Helper()
	for n, line := range strings.Split(strings.TrimSpace(script), "\n") {
		given, want, _ := strings.Cut(strings.TrimSpace(line), " : ")
		words := strings.Fields(given)
		beats, err := strconv.Atoi(words[0])
		if err != nil {
			t.Fatal(err)
		}
		gap := s.opts.CheckInterval
		for _, word := range words[1:] {
			s.change(t, word, &gap)
		}
		for beat := range beats {
			s.obs.At, gap = s.obs.At.Add(gap), s.opts.CheckInterval
			s.obs.Others = s.obs.Others[:0]
			for _, other := range s.others {
				s.obs.Others = append(s.obs.Others, *other)
			}
			var d failover.Decision
			s.state, d = failover.Next(&s.opts, s.state, &s.obs)
			got := fmt.Sprintf("out %d", d.Weight)
			if d.InService {
				got = fmt.Sprintf("in %d", d.Weight)
			}
			if got != want {
				t.Fatalf("line %d, %q, heartbeat %d: %s, want %s (%s)", n+1, line, beat+1, got, want, d.Reason)
			}
			if d.Reason == "" {
				t.Fatalf("line %d, %q, heartbeat %d: no reason", n+1, line, beat+1)
			}
		}
	}
}

func (s *scene) change(t *testing.T, word string, gap *time.Duration) {
	t.Helper()
	key, value, _ := strings.Cut(word, "=")
	number, _ := strconv.Atoi(value)
	switch key {
	case "ready":
		s.obs.Ready = number == 1
	case "draining":
		s.obs.Draining = number == 1
	case "maintenance":
		s.obs.Maintenance = number == 1
	case "leader":
		s.obs.Leader = number == 1
	case "capacity":
		s.obs.Capacity = int64(number)
	case "healthy":
		s.obs.Healthy = int64(number)
	case "overloaded":
		s.obs.Overloaded = number == 1
	case "gap":
		d, err := time.ParseDuration(value)
		if err != nil {
			t.Fatal(err)
		}
		*gap = d
	default: // an edge: az1, or az1b, another of the same zone
		if value == "none" {
			delete(s.others, key)
			return
		}
		value, wavers := strings.CutSuffix(value, "~")
		said, value, found := strings.Cut(value, ":")
		if !found {
			said, value = "in", said
		}
		verdicts, weight, _ := strings.Cut(value, "*")
		weight, full, _ := strings.Cut(weight, "/")
		other := &failover.EntryStatus{Entry: failover.Entry{Edge: key, Zone: key[:3], Role: failover.Primary, Weight: 50, Full: 50}, State: state(said)}
		if full != "" {
			other.Full, _ = strconv.Atoi(full)
		}
		other.Flapping = wavers
		other.Consul, other.Gossip, other.Probe = letter(verdicts[0]), letter(verdicts[1]), letter(verdicts[2])
		if weight != "" {
			other.Weight, _ = strconv.Atoi(weight)
		}
		s.others[key] = other
	}
}

func letter(c byte) failover.Verdict {
	return failover.Verdict(strings.IndexByte("uad", c))
}

// TestNext has a row for each sentence of the rules, and its negative twin.
func TestNext(t *testing.T) {
	const warm = "20 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 30 : in 50\n"
	primary := []struct{ name, script string }{
		{"an edge that starts is held out, then climbs by steps", "20 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 100 : in 50"},
		{"an edge that starts and is not ready stays out", "100 ready=0 : out 5"},
		{"a primary that is not ready goes out at once", warm + "1 ready=0 : out 5"},
		{"a primary does not care for others", warm + "60 leader=0 az1=ddd az2=ddd : in 50\n 60 leader=1 az1=aaa : in 50"},

		{"what went out stays out for hold, then climbs", warm + "1 ready=0 : out 5\n 19 ready=1 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 1 : in 50"},
		{"hold counts from going out, not from being ready", warm + "40 ready=0 : out 5\n 1 ready=1 : in 5"},
		{"going out while it climbs holds it again", "20 : out 5\n 10 : in 5\n 1 : in 13\n 1 ready=0 : out 5\n 19 ready=1 : out 5\n 10 : in 5\n 1 : in 13"},

		{"capacity gone for hold takes it out, after steps", warm + "10 healthy=0 : in 25\n 9 : in 12\n 60 : out 1"},
		{"capacity gone for less does not", warm + "10 healthy=0 : in 25\n 9 : in 12\n 1 healthy=100 : in 12\n 60 : in 50"},
		{"capacity gone twice does not", warm + "10 healthy=0 : in 25\n 9 : in 12\n 1 healthy=100 : in 12\n 10 healthy=0 : in 6\n 9 : in 3"},
		{"capacity that never was is not lost", warm + "60 capacity=0 healthy=0 : in 50"},
		{"a zone without capacity does not come back", warm + "10 healthy=0 : in 25\n 9 : in 12\n 60 : out 1\n 1 healthy=100 : in 5"},

		{"the weight is 1.4 times the usable part", warm + "1 healthy=50 : in 35"},
		{"the weight is never above the full one", warm + "60 healthy=72 : in 50\n 60 healthy=300 : in 50"},
		{"the weight is never below 1", warm + "10 healthy=1 : in 25\n 10 : in 12\n 10 : in 6\n 60 : in 3"},
		{"capacity below nothing is none", warm + "10 healthy=-5 : in 25\n 9 : in 12\n 1 : out 1"},
		{"a change of less than a tenth is not published", warm + "60 healthy=66 : in 50"},
		{"a change of a tenth is", warm + "60 healthy=64 : in 45"},
		{"nor is a small rise", warm + "20 healthy=64 : in 45\n 60 healthy=68 : in 45"},
		{"but for the one to the full weight", warm + "20 healthy=50 : in 35\n 20 healthy=66 : in 46\n 60 healthy=72 : in 50"},
		{"the weight changes once every step, and falls by half at most", warm + "1 healthy=60 : in 42\n 9 healthy=15 : in 42\n 10 : in 21\n 10 : in 11\n 1 healthy=100 : in 50"},
		{"a climbing zone with less capacity stops at what it has", "20 healthy=30 : out 5\n 10 : in 5\n 10 : in 13\n 60 : in 21"},

		{"overload for three seconds lowers the weight, once every step", warm + "6 overloaded=1 : in 50\n 10 : in 33\n 10 : in 22\n 10 : in 14"},
		{"overload for less does not", warm + "6 overloaded=1 : in 50\n 1 overloaded=0 : in 50\n 6 overloaded=1 : in 50"},
		{"an overloaded zone is never out", warm + "6 overloaded=1 : in 50\n 10 : in 33\n 10 : in 22\n 10 : in 14\n 10 : in 9\n 10 : in 6\n 500 : in 5"},
		{"the weight rises in small steps, to below the one that was too much", warm + "6 overloaded=1 : in 50\n 1 : in 33\n 29 overloaded=0 : in 33\n 30 : in 36\n 30 : in 38\n 30 : in 41\n 30 : in 43\n 30 : in 46\n 60 : in 48\n 60 : in 50"},
		{"an overloaded edge that is slow to observe is not frozen", warm + "1 overloaded=1 gap=2s : in 50\n 1 gap=4s : in 50\n 1 gap=4s : in 33\n 1 gap=6s : in 22"},
		{"overload while it is out does not count", "19 overloaded=1 : out 5\n 1 : out 5\n 1 overloaded=0 : in 5"},

		{"a frozen edge starts again", warm + "1 gap=3100ms : out 5\n 19 : out 5\n 1 : in 5"},
		{"a late heartbeat is not a freeze", warm + "60 gap=3s : in 50"},
		{"a clock set back does not prolong a hold", warm + "1 ready=0 : out 5\n 1 ready=1 gap=-1h : out 5\n 19 : out 5\n 1 : in 5"},
		{"a clock set forward does not end it", warm + "1 ready=0 : out 5\n 1 ready=1 gap=1h : out 5\n 19 : out 5\n 1 : in 5"},
	}
	// In and out, with hold served.
	const dead = "1 az1=ddd az2=ddd : out 50\n 1 : in 50\n"
	standby := []struct{ name, script string }{
		{"death agreed on puts it in, twice", dead},
		{"once does not", "1 az1=ddd az2=ddd : out 50\n 60 az1=aaa : out 50"},
		{"once and again does not", "1 az1=ddd az2=ddd : out 50\n 1 az2=dda : out 50\n 1 az2=ddd : out 50\n 1 : in 50"},
		{"what consul says for a moment does not", "60 az1=ddd az2=add : out 50\n 1 az2=ddd : out 50\n 60 az2=add : out 50"},
		{"nor what a leader that is gone again said", "1 az1=ddd az2=ddd : out 50\n 1 leader=0 : out 50\n 1 leader=1 : out 50\n 1 : in 50"},
		{"consul's word is the last: it must say so three times", "60 az1=add az2=add : out 50\n 1 az1=ddd az2=ddd : out 50\n 1 : in 50"},
		{"consul's word is first: two agreements are enough", "60 az1=dad az2=dda : out 50\n 1 az1=ddd az2=ddd : out 50\n 1 : in 50"},
		{"consul's word on one of them is not enough", "60 az1=ddd az2=add : out 50\n 1 az2=ddd : out 50\n 1 : in 50"},
		{"while consul wavers, all must agree for 3 s", "5 az1=ddd az2=ddd~ : out 50\n 1 : in 50"},
		{"agreement of before counts when consul comes to waver", "1 az1=ddd az2=ddd : out 50\n 4 az2=ddd~ : out 50\n 1 : in 50"},
		{"one primary alone does not", "60 az1=ddd az2=aaa : out 50"},
		{"one of two edges of a zone is enough to keep it out", "60 az1=ddd az2=ddd az2b=daa : out 50\n 1 az2b=ddd : out 50\n 1 : in 50"},
		{"a primary that nobody knows is none", "1 az1=ddd : out 50\n 1 : in 50"},
		{"primaries that leave are lost at once", "1 az1=leaves:aaa az2=leaves:aaa : out 50\n 1 : in 50"},
		{"one that leaves beside a dead one, too", "60 az1=leaves:aaa az2=add : out 50\n 1 az2=ddd : out 50\n 1 : in 50"},
		{"one that leaves beside one that waits does not", "47 az1=leaves:ddd az2=waits:aaa : out 50"},
		{"nor beside one that starts", "47 az1=leaves:ddd az2=starts:aaa : out 50"},
		{"but for twice hold it does", "47 az1=leaves:ddd az2=waits:aaa : out 50\n 60 : in 50"},
		{"so do primaries that crash again and again", "20 az1=starts:aaa az2=waits:aaa : out 50\n 27 az1=waits:ddd az2=starts:aaa : out 50\n 1 : in 50"},
		{"one that has just started has not said yet that it is out", "47 az1=ddd az2=waits:aaa : out 50\n 60 az2=unheard:aaa : out 50\n 1 az2=waits:aaa : in 50"},
		{"a primary that was in service meanwhile keeps it out", "47 az1=ddd az2=waits:aaa : out 50\n 1 az2=aaa : out 50\n 46 az2=waits:aaa : out 50"},
		{"so does one that Consul alone has alive", "60 az1=waits:aaa az2=add : out 50"},
		{"without a usable instance it stays out", "60 az1=waits:aaa healthy=0 : out 1"},
		{"nothing known at all keeps it out", "60 : out 50"},
		{"any other primary that lives keeps it out", "60 az1=ddd az2=ddd az4=aaa : out 50\n 1 az4=ddd : out 50\n 1 : in 50"},
		{"without a leader it stays out", "60 leader=0 az1=ddd az2=ddd : out 50\n 1 leader=1 : out 50\n 1 : in 50"},
		{"without a leader it stays in", dead + "60 leader=0 az1=aaa az2=aaa : in 50\n 2 leader=1 : in 50\n 1 : out 50"},
		{"not ready it stays out", "60 ready=0 az1=ddd az2=ddd : out 50\n 1 ready=1 : out 50\n 1 : in 50"},
		{"not ready it does not count", "1 az1=ddd az2=ddd : out 50\n 1 ready=0 : out 50\n 1 ready=1 : out 50\n 1 : in 50"},
		{"not ready it goes out at once", dead + "1 ready=0 : out 50"},

		{"it stays in for hold", dead + "19 az1=aaa az2=aaa : in 50\n 60 : out 50"},
		{"it stays while the primaries climb", dead + "60 az1=aaa*24 az2=aaa*25 : in 50\n 2 az1=aaa*25 : in 50\n 1 : out 50"},
		{"one primary with its full weight is enough", dead + "30 : in 50\n 2 az1=aaa*50 : in 50\n 1 : out 50"},
		{"they must be back for three heartbeats", dead + "30 : in 50\n 2 az1=aaa : in 50\n 1 az1=waits:aaa : in 50\n 2 az1=aaa : in 50\n 1 : out 50"},
		{"a primary that is alive but out is not back", dead + "60 az1=waits:aaa az2=starts:aaa : in 50"},
		{"nor is one that consul has not missed yet", dead + "60 az1=add az2=add : in 50"},
		{"but one means against it is no matter", dead + "30 : in 50\n 2 az1=ada : in 50\n 1 : out 50"},
		{"they are measured by their own full weights", dead + "60 az1=aaa*19/20 : in 50\n 2 az1=aaa*20/20 : in 50\n 1 : out 50"},
		{"however heavy", dead + "60 az1=aaa*100/1000 : in 50\n 2 az1=aaa*100/1000 az2=aaa*900/1000 : in 50\n 1 : out 50"},
		{"a weight out of range counts as the nearest in it", dead + "30 az1=aaa*-100 az2=aaa*48 : in 50\n 2 az2=aaa*49 : in 50\n 1 : out 50"},

		{"out again, it may go in at once", dead + "19 az1=aaa az2=aaa : in 50\n 1 : out 50\n 1 az1=ddd az2=ddd : out 50\n 1 : in 50"},
		{"but once every hold", dead + "1 ready=0 : out 50\n 18 ready=1 : out 50\n 1 : in 50"},

		{"its weight follows its capacity", dead + "60 : in 50\n 1 healthy=50 : in 35"},
		{"but without any it stays, as nobody else is there", dead + "60 : in 50\n 10 healthy=0 : in 25\n 10 : in 12\n 10 : in 6\n 60 : in 3"},
		{"frozen, it forgets", dead + "1 gap=3100ms : out 50\n 1 : in 50"},
		{"frozen, it does not count on from before", "1 az1=ddd az2=ddd : out 50\n 1 gap=3100ms : out 50\n 1 : in 50"},
	}
	for _, tt := range primary {
		t.Run("primary/"+tt.name, func(t *testing.T) { newScene(failover.Primary).play(t, tt.script) })
	}
	for _, tt := range standby {
		t.Run("standby/"+tt.name, func(t *testing.T) { newScene(failover.Standby).play(t, tt.script) })
	}
}

// TestStandbyAsksAll has every combination of verdicts on a primary beside a
// dead one: all but three times dead keep the standby out.
func TestStandbyAsksAll(t *testing.T) {
	for _, c := range "uad" {
		for _, g := range "uad" {
			for _, p := range "uad" {
				verdicts := string([]rune{c, g, p})
				want := "60 az1=ddd az2=" + verdicts + " : out 50"
				if verdicts == "ddd" {
					want = "1 az1=ddd az2=ddd : out 50\n 1 : in 50"
				}
				t.Run(verdicts, func(t *testing.T) { newScene(failover.Standby).play(t, want) })
			}
		}
	}
}

// TestReasons names what a person sees in the decision.
func TestReasons(t *testing.T) {
	tests := []struct {
		role   failover.Role
		script string
		want   string
	}{
		{failover.Primary, "1 : out 5", "waiting for failover.hold to pass"},
		{failover.Primary, "1 ready=0 : out 5", "not ready, or draining"},
		{failover.Primary, "20 : out 5\n 1 : in 5", "ramping up"},
		{failover.Primary, "20 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 1 : in 50", "serving"},
		{failover.Primary, "20 healthy=50 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 1 : in 35", "serving with less capacity"},
		{failover.Primary, "3 healthy=0 : out 1", "no instance of the zone is usable"},
		{failover.Primary, "20 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 30 : in 50\n 6 overloaded=1 : in 50\n 1 : in 33", "overloaded: clients are moved to other zones in steps"},
		{failover.Primary, "20 : out 5\n 10 : in 5\n 10 : in 13\n 10 : in 25\n 30 : in 50\n 6 overloaded=1 : in 50\n 1 : in 33\n 1 overloaded=0 : in 33", "was overloaded: clients come back in steps"},
		{failover.Standby, "1 : out 50", "standing by"},
		{failover.Primary, "20 : out 5\n 1 : in 5\n 1 maintenance=1 : out 5", "taken out of service by Consul's maintenance mode"},
		{failover.Standby, "1 leader=0 : out 50", "standing by"},
		{failover.Standby, "1 ready=0 : out 50", "not ready, or draining"},
		{failover.Standby, "1 az1=ddd az2=ddd : out 50\n 1 : in 50", "standing in for the primaries"},
	}
	for _, tt := range tests {
		s := newScene(tt.role)
		s.play(t, tt.script)
		if _, d := failover.Next(&s.opts, s.state, &s.obs); d.Reason != tt.want {
			t.Errorf("%s: reason %q, want %q", tt.script, d.Reason, tt.want)
		}
	}
}

// TestNotArmed says why a standby could not go in, before it has to.
func TestNotArmed(t *testing.T) {
	for script, want := range map[string]string{
		"1 az1=aaa : out 50":                       "",
		"1 az1=ddd : out 50":                       "",
		"1 : out 50":                               "no primary is known",
		"1 az1=aaa leader=0 : out 50":              "no Consul leader answers",
		"1 az1=aaa draining=1 : out 50":            "not ready, or draining",
		"1 az1=aaa maintenance=1 : out 50":         "taken out of service by Consul's maintenance mode",
		"1 az1=ddd : out 50\n 1 : in 50":           "",
		"1 az1=ddd : out 50\n 1 leader=0 : out 50": "no Consul leader answers",
	} {
		s := newScene(failover.Standby)
		s.play(t, script)
		if _, d := failover.Next(&s.opts, s.state, &s.obs); d.NotArmed != want {
			t.Errorf("%s: not armed, because %q, want %q", script, d.NotArmed, want)
		}
	}
}

// TestState is what the other edges are told.
func TestState(t *testing.T) {
	for script, want := range map[string]federation.EntryState{
		"20 : out 5\n 1 : in 5":             federation.EntryInService,
		"1 : out 5":                         federation.EntryWaiting,
		"1 ready=0 : out 5":                 federation.EntryNotReady,
		"1 ready=0 draining=1 : out 5":      federation.EntryLeaving,
		"1 draining=1 : out 5":              federation.EntryLeaving,
		"1 maintenance=1 : out 5":           federation.EntryWaiting,
		"20 : out 5\n 1 draining=1 : out 5": federation.EntryLeaving,
	} {
		s := newScene(failover.Primary)
		s.play(t, script)
		if _, d := failover.Next(&s.opts, s.state, &s.obs); d.State != want {
			t.Errorf("%s: %s, want %s", script, d.State, want)
		}
	}
}

// TestStepsThatEndBelow reach the full weight after the last.
func TestStepsThatEndBelow(t *testing.T) {
	s := newScene(failover.Primary)
	s.opts.Steps = []int{20}
	s.play(t, "20 : out 10\n 10 : in 10\n 1 : in 50")
}

// TestStandbyObservesMoreOften: news are observed at once, and count as much as the time between
// them.
func TestStandbyObservesMoreOften(t *testing.T) {
	newScene(failover.Standby).play(t, `
		1 az1=aaa az2=ddd : out 50
		1 az1=ddd gap=10ms : out 50
		1 gap=100ms : out 50
		1 gap=200ms : out 50
		1 gap=100ms : in 50`)
	newScene(failover.Standby).play(t, `
		1 az1=ddd~ az2=ddd : out 50
		1 gap=2400ms : out 50
		1 gap=100ms : in 50`)
}

// TestShortHold has each change of a standby need its own observations.
func TestShortHold(t *testing.T) {
	s := newScene(failover.Standby)
	s.opts.Hold = s.opts.CheckInterval
	s.play(t, `
		1 az1=ddd az2=ddd : out 50
		1 : in 50
		2 az1=aaa : in 50
		1 : out 50
		1 az1=ddd : out 50
		1 : in 50`)
}

func TestNextChangesNothingItIsGiven(t *testing.T) {
	s := newScene(failover.Standby)
	s.play(t, "1 az1=ddd az2=ddd : out 50")
	before, others := s.state, slices.Clone(s.obs.Others)
	s.obs.At = s.obs.At.Add(s.opts.CheckInterval)
	first, d1 := failover.Next(&s.opts, s.state, &s.obs)
	second, d2 := failover.Next(&s.opts, before, &s.obs)
	if first != second || d1 != d2 || !d1.InService {
		t.Errorf("the same arguments, %+v and %+v", d1, d2)
	}
	for i := range others {
		if s.obs.Others[i].Edge != others[i].Edge || s.obs.Others[i].Consul != others[i].Consul {
			t.Error("the entries changed")
		}
	}
}

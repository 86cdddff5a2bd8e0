package main

import (
	"context"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	canaryHere  = instance{Version: canaryRelease, Zone: "az1"}
	canaryThere = instance{Version: canaryRelease, Zone: "az2"}
	stableHere  = instance{Version: stableRelease, Zone: "az1"}
)

// answered is a request that was meant for and sent at one moment, in
// milliseconds around the kill at 0.
func answered(sent, done int, from instance) outcome {
	at := func(ms int) time.Time { return time.Unix(1000, 0).Add(time.Duration(ms) * time.Millisecond) }
	return outcome{Intended: at(sent), Queued: at(sent), Sent: at(sent), Done: at(done), From: from}
}

func failed(o outcome, method string) outcome {
	o.Method, o.Failure, o.From = method, "502 broke off", instance{}
	return o
}

func TestKillRound(t *testing.T) {
	killed := time.Unix(1000, 0)
	gone := killed.Add(5 * time.Millisecond)
	usual := []outcome{
		answered(-20, -15, canaryHere), answered(-10, -4, canaryHere), // before
		answered(-2, 12, canaryThere), // in flight
		answered(10, 16, canaryThere), answered(20, 26, canaryThere),
	}
	ms := time.Millisecond
	for _, c := range []struct {
		name string
		more []outcome
		want killRound
	}{
		{"clean", nil, killRound{Requests: 5, Before: 6 * ms, Takeover: 12 * ms, Worst: 14 * ms, InFlight: 1}},
		{"a late answer of the killed", []outcome{answered(-1, 30, canaryHere)},
			killRound{Requests: 6, Before: 6 * ms, Takeover: 30 * ms, Worst: 31 * ms, InFlight: 2}},
		{"a failure counts as not taken over", []outcome{failed(answered(300, 400, canaryHere), "GET")},
			killRound{Requests: 6, Before: 6 * ms, Takeover: 400 * ms, Worst: 100 * ms, InFlight: 1, FailedGets: 1, Reasons: map[string]int64{"GET: 502 broke off": 1}}},
		{"baseline is a wrong version", []outcome{answered(40, 50, stableHere)},
			killRound{Requests: 6, Before: 6 * ms, Takeover: 50 * ms, Worst: 14 * ms, InFlight: 1, WrongVersion: 1, Reasons: map[string]int64{"answered by version stable": 1}}},
		{"lost POST, written before the end and after it", []outcome{failed(answered(4, 6, canaryHere), "POST"), failed(answered(6, 7, canaryHere), "POST")},
			killRound{Requests: 7, Before: 6 * ms, Takeover: 12 * ms, Worst: 14 * ms, InFlight: 1, Posts: 2, FailedPosts: 2, FailedLate: 1, Reasons: map[string]int64{"POST: 502 broke off": 2}}},
	} {
		got := newKillRound(slices.Concat(usual, c.more), "az1", killed, gone)
		reasons := maps.Equal(got.Reasons, c.want.Reasons)
		got.Reasons, c.want.Reasons = nil, nil
		if !reasons || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

// A stall without any answer is no takeover, however clean what follows is.
func TestSilenceIsNoTakeover(t *testing.T) {
	killed := time.Unix(1000, 0)
	got := newKillRound([]outcome{answered(-20, -15, canaryHere), answered(10, 3000, canaryThere)}, "az1", killed, killed)
	if got.Takeover != 3*time.Second {
		t.Errorf("taken over after %v, want 3s", got.Takeover)
	}
}

func TestKillThatShowsNothingIsInvalid(t *testing.T) {
	killed := time.Unix(1000, 0)
	for want, outcomes := range map[string][]outcome{
		"answered in az1 before": {answered(-20, -15, canaryThere), answered(10, 16, canaryThere)},
		"after the kill":         {answered(-20, -15, canaryHere)},
	} {
		if got := newKillRound(outcomes, "az1", killed, killed); !strings.Contains(got.Fault, want) {
			t.Errorf("fault %q, want one with %q", got.Fault, want)
		}
	}
	// Nobody of the other zone answered: the figure says that it took until the end.
	got := newKillRound([]outcome{answered(-20, -15, canaryHere), failed(answered(10, 900, canaryHere), "GET")}, "az1", killed, killed)
	if got.Fault != "" || got.Takeover != 900*time.Millisecond || got.FailedGets != 1 {
		t.Errorf("nobody took over: %+v", got)
	}
}

// While a server stalls, requests stay due on schedule, and their wait counts as latency.
func TestOpenLoopCountsFromTheIntendedMoment(t *testing.T) {
	const count, rate = openLoopConnections + 50, 20000
	release := make(chan struct{})
	var released time.Time
	var held atomic.Int64
	address := serveFunc(t, func(w http.ResponseWriter, r *http.Request) {
		if held.Add(1) == openLoopConnections {
			released = time.Now()
			close(release)
		}
		<-release
		if r.Method == http.MethodPost {
			http.Error(w, `{"detail":"it broke","reason":"upstream-failed"}`, http.StatusBadGateway)
			return
		}
		canaryHere.ServeHTTP(w, r)
	})
	outcomes := openLoop(t.Context(), address, count, rate, []string{"GET", "POST"})
	<-release
	for n, o := range outcomes {
		switch {
		case o.Intended.Sub(outcomes[0].Intended) != time.Duration(n)*time.Second/rate,
			o.latency() < released.Sub(o.Intended),
			n >= openLoopConnections && o.Sent.Before(released),
			n%2 == 1 && o.Failure != "502 it broke (upstream-failed)",
			n%2 == 0 && (o.Failure != "" || o.From != canaryHere):
			t.Fatalf("request %d: %+v", n, o)
		}
	}
	stalled := answered(100, 105, canaryHere)
	stalled.Intended = stalled.Sent.Add(-time.Second)
	if got := stalled.latency(); got != 1005*time.Millisecond {
		t.Errorf("a request that waited for a second has latency %v", got)
	}
}

func TestOpenLoopEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if outcomes := openLoop(ctx, "127.0.0.1:1", 1000, 1, []string{"GET"}); !outcomes[0].Sent.IsZero() {
		t.Error("a request was sent")
	}
}

func TestOnlyInstancesCountAsSuccess(t *testing.T) {
	o := testBench(t, "").origins[0]
	e := &edge{target: target{Address: o.address}}
	wantError(t, e.usesLocalCanary(t.Context()), "200 with the unexpected body")
	_, _, err := killAll([]*process{o})
	must(t, err)
	wantError(t, e.usesLocalCanary(t.Context()), "no response")
	_, _, err = killAll([]*process{o})
	wantError(t, err, "exited unexpectedly")
}

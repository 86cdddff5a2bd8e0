package route_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// weighed is a plan of a healthy and an unhealthy endpoint here, of the given weights,
// fed with h.
func weighed(h *route.HighWater, now time.Time, usable, unhealthy int) *route.Plan {
	endpoint := func(id string, status federation.HealthStatus, weight int) *federation.Endpoint {
		return &federation.Endpoint{
			Instance: &federation.Instance{
				Key: federation.Key{Service: "s", ID: id}, Locality: federation.Locality{Zone: "az1"}, Weight: weight,
			},
			Health: federation.Health{Status: status}, Runtime: &runtime{},
		}
	}
	return route.NewPlan(route.PlanInput{
		Name: "s", HighWater: h, Now: now, Topology: &route.Topology{Zone: "az1"},
		View: &federation.ServiceView{Name: "s", Endpoints: []*federation.Endpoint{
			endpoint("a", federation.Healthy, usable), endpoint("b", federation.Unhealthy, unhealthy),
		}},
	})
}

func full(p *route.Plan) int { return p.Lanes[0].Groups[0].Full }

// TestWatermarkIsTheHighestOfTenMinutes compares with looking at the whole history,
// when all that goes has failed before.
func TestWatermarkIsTheHighestOfTenMinutes(t *testing.T) {
	type span struct {
		weight int64
		until  time.Time // still usable then
	}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 3))
		var m route.Watermark
		var history []span
		now := time.Unix(1000, 0)
		for range 300 {
			weight := 1 + rng.Int64N(100)
			if last := len(history) - 1; last >= 0 {
				history[last].until = now
				m.Observe(now, weight, max(0, history[last].weight-weight))
			}
			history = append(history, span{weight: weight})
			got := m.Observe(now, weight, 0)
			lowest, highest := weight, weight // ten seconds more or less
			for _, s := range history[:len(history)-1] {
				if age := now.Sub(s.until); age <= 10*time.Minute {
					lowest, highest = max(lowest, s.weight), max(highest, s.weight)
				} else if age <= 10*time.Minute+10*time.Second {
					highest = max(highest, s.weight)
				}
			}
			if got < lowest || got > highest {
				t.Fatalf("seed %d: at %s full is %d, want %d to %d", seed, now, got, lowest, highest)
			}
			now = now.Add(time.Minute + time.Duration(rng.Int64N(int64(90*time.Second))))
		}
	}
}

// TestWatermarkWithoutLosses: whatever comes and goes in order, nothing counts as lost
// as long as something is there.
func TestWatermarkWithoutLosses(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 4))
		var m route.Watermark
		now := time.Unix(1000, 0)
		for range 300 {
			weight := 1 + rng.Int64N(100)
			if got := m.Observe(now, weight, 0); got != weight {
				t.Fatalf("seed %d: full is %d of %d", seed, got, weight)
			}
			now = now.Add(time.Minute + time.Duration(rng.Int64N(int64(90*time.Second))))
		}
	}
}

// TestHighWaterExpires when a new plan would differ, and not before.
func TestHighWaterExpires(t *testing.T) {
	var h route.HighWater
	start := time.Unix(1000, 0)
	if h.Expired(start) {
		t.Error("expired before anything was seen")
	}
	weighed(&h, start, 100, 0)
	if h.Expired(start.Add(time.Hour)) {
		t.Error("what is still registered expired")
	}
	start = start.Add(time.Hour)
	weighed(&h, start, 40, 60)
	if got := full(weighed(&h, start, 40, 0)); got != 100 {
		t.Errorf("full is %d right after the loss, want 100", got)
	}
	if h.Expired(start.Add(10 * time.Minute)) {
		t.Error("expired within ten minutes")
	}
	late := start.Add(10*time.Minute + 10*time.Second)
	if !h.Expired(late) {
		t.Error("not expired after ten minutes and a step")
	}
	if got := full(weighed(&h, late, 40, 0)); got != 40 {
		t.Errorf("full is %d after ten minutes, want 40", got)
	}
	if h.Expired(late.Add(time.Hour)) {
		t.Error("expired twice")
	}
}

func TestWithoutHighWaterPresentWeightIsFull(t *testing.T) {
	now := time.Unix(1000, 0)
	var h route.HighWater
	weighed(&h, now, 100, 0)
	weighed(&h, now, 40, 60)
	if with, without := full(weighed(&h, now, 40, 5)), full(weighed(nil, now, 40, 5)); with != 100 || without != 45 {
		t.Errorf("full is %d with and %d without, want 100 and 45", with, without)
	}
}

// TestForgottenReleaseStartsAgain: the history is removed with its release.
func TestForgottenReleaseStartsAgain(t *testing.T) {
	in := benchPlan(100, 1)
	now := in.Now
	first := route.NewPlan(in)
	failing, few := *in.View, *in.View
	failing.Endpoints, few.Endpoints = slices.Clone(failing.Endpoints), few.Endpoints[:20]
	for n, e := range failing.Endpoints[20:] {
		failing.Endpoints[20+n] = &federation.Endpoint{Instance: e.Instance, Health: federation.Health{Status: federation.Unhealthy}, Runtime: e.Runtime}
	}
	in.View, in.Now = &failing, now.Add(time.Second)
	route.NewPlan(in)
	in.View = &few
	if got := route.NewPlan(in); got.Lanes[1].Groups[0].Full != first.Lanes[1].Groups[0].Full {
		t.Errorf("lost canaries are forgotten: %d, want %d", got.Lanes[1].Groups[0].Full, first.Lanes[1].Groups[0].Full)
	}
	releases := in.Releases
	in.Releases = nil
	route.NewPlan(in)
	in.Releases = releases
	fresh := in
	fresh.HighWater = nil
	if got, want := route.NewPlan(in).Lanes[1], route.NewPlan(fresh).Lanes[1]; !reflect.DeepEqual(got, want) {
		t.Errorf("full is %d, want %d", got.Groups[0].Full, want.Groups[0].Full)
	}
}

// TestLossAfterARamp: an autoscaler adds an instance each 50 s. Then all but one fail.
func TestLossAfterARamp(t *testing.T) {
	var h route.HighWater
	now := time.Unix(1000, 0)
	for n := range 20 {
		weighed(&h, now, 100*(n+1), 0)
		now = now.Add(50 * time.Second)
	}
	weighed(&h, now, 100, 1900)
	if got := full(weighed(&h, now.Add(30*time.Second), 100, 0)); got < 1800 {
		t.Errorf("full is %d of 2000", got)
	}
}

package gateway_test

import (
	"io"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// scripted is a fake upstream that runs a function first.
type scripted struct {
	FixedUpstream
	before func(*exchange.Exchange) error
}

func (s *scripted) RoundTrip(x *exchange.Exchange) error {
	if err := s.before(x); err != nil || x.Response.Status != 0 {
		return err
	}
	return s.FixedUpstream.RoundTrip(x)
}

// The canary v2-a is tried first, and v2-b of another zone second.
func TestWhatCountsAgainstARelease(t *testing.T) {
	for name, c := range map[string]struct {
		status   map[string]int // by instance; -1 refuses the connection, -2 breaks it, -3 times out connecting, and with -4 the client leaves
		abort    bool           // during the first attempt
		deadZone string
		answers  string
		want     rollout.Counts
		baseline uint64
	}{
		"an answer":                     {answers: "v2-a", want: rollout.Counts{Requests: 1}},
		"a client's mistake":            {status: map[string]int{"v2-a": 404}, answers: "v2-a", want: rollout.Counts{Requests: 1}},
		"an error":                      {status: map[string]int{"v2-a": 500}, answers: "v2-a", want: rollout.Counts{Requests: 1, Errors: 1}},
		"an error that a retry hid":     {status: map[string]int{"v2-a": 503}, answers: "v2-b", want: rollout.Counts{Requests: 1, Errors: 1}},
		"a zone that is lost":           {status: map[string]int{"v2-a": -1}, answers: "v2-b", want: rollout.Counts{Requests: 1}},
		"a fallback to the baseline":    {status: map[string]int{"v2-a": -1, "v2-b": -1}, answers: "v1"},
		"a crash that the baseline hid": {status: map[string]int{"v2-a": -2, "v2-b": -2}, answers: "v1", want: rollout.Counts{Requests: 1, Errors: 1}},
		"a client that gives up":        {status: map[string]int{"v2-a": -4}, answers: "v2-a", want: rollout.Counts{Requests: 1, Slow: 1}},
		"a zone that is silent":         {status: map[string]int{"v2-a": -3}, answers: "v2-b", want: rollout.Counts{Requests: 1}},
		"a crash in a dead zone":        {status: map[string]int{"v2-a": -1, "v2-b": -2}, deadZone: "az2", answers: "v1"},
		"a retry after an abort":        {status: map[string]int{"v2-a": -1}, abort: true, answers: "v1", baseline: 1},
	} {
		var g *Edge
		var last string
		lanes, meter := lane.New(), new(rollout.Meter)
		g, prepare, x := Pipeline(t, func(config *gateway.Config, o *Options) {
			config.Routes[0].Retries, o.Gateway.Lanes = 1, lanes
			o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
				return &scripted{before: func(x *exchange.Exchange) error {
					if last = i.ID; c.abort {
						g.Forwarder.SetReleaseStates(federation.ReleaseStates{Closed: map[string]federation.Closure{"v2-beta": federation.ReleaseAborted}})
					}
					switch c.status[i.ID] {
					case -3:
						return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Timeout: true, Err: io.ErrNoProgress}
					case -4:
						x.Cancel(exchange.ErrClientGone)
						return exchange.Cancelled(exchange.ErrClientGone, exchange.PhaseAwait, true)
					}
					if c.status[i.ID] < 0 {
						return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Wrote: c.status[i.ID] == -2, Err: io.ErrUnexpectedEOF}
					}
					x.Response.Status = c.status[i.ID]
					return nil
				}}, nil
			}
		})
		spec := &rollout.Spec{Release: &federation.Release{Name: "v2-beta"}, Analysis: rollout.Analysis{SlowOver: 1 << 60}}
		if c.want.Slow > 0 {
			spec.Analysis.SlowOver = 0
		}
		lanes.SetReleases([]lane.Release{{Spec: spec, Percent: 5, Meters: map[string]*rollout.Meter{"users": meter}}})
		g.Forwarder.SetZoneDead(c.deadZone, c.deadZone != "")
		prepare(x)
		g.Serve(x)
		g.Done(x, nil)
		if got := meter.Flush(5, 0); got.Canary != c.want || got.Baseline.Requests != c.baseline || last[:len(c.answers)] != c.answers {
			t.Errorf("%s: %s answered, canary %+v, baseline %+v", name, last, got.Canary, got.Baseline)
		}
	}
}

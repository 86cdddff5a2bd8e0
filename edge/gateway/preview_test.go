package gateway_test

import (
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// previewOf is a preview of the service that it names.
type previewOf string

func (p previewOf) Find(admitted, service string) (string, exchange.Transport, time.Time) {
	if service != string(p) {
		return "", nil, time.Now().Add(time.Hour)
	}
	return admitted, new(FixedUpstream), time.Now().Add(time.Hour)
}

func TestLaneOfAPreviewCountsForNoRelease(t *testing.T) {
	keys, release := tagKeys(t, "a", ""), &federation.Release{Name: "preview-a", Access: &federation.Access{Signed: true}}
	signed := signedFor(keys, release, time.Hour).Header()
	for _, c := range []struct {
		tag     string
		of      previewOf
		counted uint64
	}{{signed, "users", 0}, {signed, "billing", 0}, {"baseline", "users", 1}} {
		lanes, meter := lane.New(), new(rollout.Meter)
		g, prepare, x := Pipeline(t, func(config *gateway.Config, o *Options) {
			config.Routes[0].Preview, o.Gateway.Lanes, o.Gateway.TagKeys, o.Gateway.Previews = true, lanes, keys, c.of
		})
		lanes.SetPreviews([]*federation.Release{release}, keys)
		lanes.SetReleases([]lane.Release{{Spec: &rollout.Spec{Release: &federation.Release{Name: "v2-beta"}}, Meters: map[string]*rollout.Meter{"users": meter}}})
		prepare(x)
		x.Request.Header.Set(exchange.FieldXReleaseTag, c.tag)
		g.Serve(x)
		g.Done(x, nil)
		if got := meter.Flush(0, 0); x.Response.Status != 200 || got.Baseline.Requests+got.Canary.Requests != c.counted {
			t.Errorf("%+v: status %d, counted %+v", c, x.Response.Status, got)
		}
	}
}

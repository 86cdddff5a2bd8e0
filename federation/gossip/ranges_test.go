package gossip

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
)

var (
	testRequest = consistency.Request{View: "instances", ID: 5, Sums: [consistency.Buckets]federation.Fingerprint{0: {1}, 255: {2}}}
	testReply   = consistency.Reply{
		View: "instances", ID: 5, Buckets: []uint8{0, 255}, Partial: true,
		Ranges: []consistency.Range{{Name: "users", Digest: federation.Fingerprint{3}}},
	}
)

func TestRangeMessages(t *testing.T) {
	g := offline(t)
	reply := func(from origin, ranges ...consistency.Range) []byte {
		return g.message(kindRangeReply, newRangeReply(from, consistency.Reply{View: "instances", Ranges: ranges}))
	}
	tooMany := make([]consistency.Range, consistency.MaxReplyRanges+1)
	for n := range tooMany {
		tooMany[n].Name = fmt.Sprint(n)
	}
	for name, c := range map[string]struct {
		message []byte
		want    any // nil: it is dropped
	}{
		"request":              {samples()["range request"], testRequest},
		"reply":                {samples()["range reply"], testReply},
		"from an unknown edge": {reply(*testOriginNamed("stranger")), nil},
		"a path as a name":     {reply(testOrigin, consistency.Range{Name: "users/u1"}), nil},
		"an empty name":        {reply(testOrigin, consistency.Range{}), nil},
		"too many ranges":      {reply(testOrigin, tooMany...), nil},
		"a short sum":          {appendBytes(samples()["range request"], firstSumTag, []byte{1}), nil},
	} {
		var got any
		g.opts.OnRangeRequest = func(_ string, r consistency.Request) { got = r }
		g.opts.OnRangeReply = func(_ string, r consistency.Reply) { got = r }
		g.handleMessage(c.message, time.Now())
		g.runEffects()
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %.200v, want %v", name, fmt.Sprint(got), c.want)
		}
	}
}

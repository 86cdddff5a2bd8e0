package gateway_test

import (
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter/rewrite"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func TestPassesAreMarkedAndBounded(t *testing.T) {
	r, o := rewritingRig(t, rewrite.Rule{}, func(o *Options) { o.Gateway.Federation = "here" })
	times := func(n int) string { return strings.Join(slices.Repeat([]string{"here"}, n), ", ") }
	for _, test := range []struct {
		name   string
		fields []string
		want   string // CDN-Loop; empty: 508
	}{
		{"the first", nil, "here"},
		{"of others", []string{"CDN-Loop: there, foo.cdn.example; here=1"}, "there, foo.cdn.example; here=1, here"},
		{"empty", []string{"CDN-Loop:"}, "here"},
		{"the tenth", []string{"CDN-Loop: " + times(9)}, times(10)},
		{"the eleventh", []string{"CDN-Loop: " + times(10)}, ""},
		{"of others in between", []string{"CDN-Loop: there," + times(9) + ",there\t; a=b ,HERE;c=d"}, ""},
		{"in two fields", []string{"cdn-loop: " + times(5), "CDN-LOOP: " + times(5)}, ""},
		{"in two fields, the tenth", []string{"cdn-loop: " + times(5), "CDN-LOOP: " + times(4)}, times(10)},
	} {
		heads := o.Heads.Load()
		answer := r.Ask("GET", "/api/x", test.fields...)
		if test.want == "" {
			if answer.StatusCode != http.StatusLoopDetected || o.Heads.Load() != heads || !strings.Contains(answer.Text, `"reason":"loop"`) {
				t.Errorf("%s: %d %s, and the endpoint got %d requests", test.name, answer.StatusCode, answer.Text, o.Heads.Load()-heads)
			}
			continue
		}
		answer.Expect(t, 200, "stable")
		if got := Field(o.Last(), "CDN-Loop"); got != test.want {
			t.Errorf("%s: CDN-Loop is %q, want %q", test.name, got, test.want)
		}
	}
}

// TestCircleEnds has an edge forward requests to itself. A relay stands in between, so that
// no address says so.
func TestCircleEnds(t *testing.T) {
	r := NewRig(t, nil)
	relay := NewOrigin(t, func(_ *Origin, nc net.Conn, head string) bool {
		to, err := net.Dial("tcp", r.Address)
		if err != nil {
			t.Error(err)
			return false
		}
		defer to.Close()
		if _, err = io.WriteString(to, strings.Replace(head, "\r\n", "\r\nConnection: close\r\n", 1)); err == nil {
			_, err = io.Copy(nc, to)
		}
		if err != nil {
			t.Error(err)
		}
		return false
	})
	r.Register(Instance("v1-a", "az1", "v1", relay.Address))
	r.Configure(UsersConfig(federation.Strict))
	answer := r.Ask("GET", "/api/v1/users/1")
	if answer.StatusCode != http.StatusLoopDetected || relay.Heads.Load() != 10 {
		t.Errorf("%d %s after %d passes, want 508 after %d", answer.StatusCode, answer.Text, relay.Heads.Load(), 10)
	}
}

func TestProbesAreNotForwarded(t *testing.T) {
	g, prepare, x := Pipeline(t, nil)
	for _, test := range []struct {
		authority, probe string
		status           int
	}{
		{"10.0.0.9:80", "10.0.0.9:80", 508},
		{"10.0.0.9:80", "10.0.0.8:80", 200}, // an instance that is probed has copied the field
		{"users.test", "10.0.0.8:80", 200},
	} {
		prepare(x)
		x.Request.Authority = test.authority
		x.Request.Header.Add("X-Gray-Probe", test.probe)
		g.Serve(x)
		if x.Response.Status != test.status {
			t.Errorf("probe of %s at %s: status %d, want %d", test.probe, test.authority, x.Response.Status, test.status)
		}
		g.Done(x, nil)
	}
}

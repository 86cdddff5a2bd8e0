package gateway_test

import (
	"strings"
	"testing"

	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func TestForward(t *testing.T) {
	r := NewRig(t, nil)
	stable, canary := NewOrigin(t, Answering("stable")), NewOrigin(t, Answering("canary"))
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("v1-a", "az1", "v1", stable.Address), Instance("v2-a", "az1", "v2", canary.Address))

	r.Ask("GET", "/users/1").Expect(t, 200, "stable")
	a := r.Ask("GET", "/users/1", Tagged, Explain)
	a.Expect(t, 200, "canary")
	if got := a.Header.Get("x-gray-decision"); got != "rung=canary-local; reason=in-release; release=v2-beta; zone=az1; instance=v2-a" {
		t.Errorf("decision %q", got)
	}
	if head := canary.Last(); !strings.Contains(head, "\r\n"+Tagged+"\r\n") {
		t.Errorf("the tag did not go on: %q", head)
	}
}

// TestBareCharacters: clients send characters of a path and a query that RFC
// 3986 wants escaped. They are accepted, and no byte beyond ASCII reaches the
// endpoint.
func TestBareCharacters(t *testing.T) {
	r := NewRig(t, nil)
	origin := NewOrigin(t, Answering("a"))
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("a", "az1", "v1", origin.Address))
	for target, want := range map[string]string{
		"/photo[1].jpg":  "/photo%5B1%5D.jpg",
		"/a|b^c`{d}":     "/a%7Cb%5Ec%60%7Bd%7D",
		`/"<a>"`:         "/%22%3Ca%3E%22",
		"/café":          "/caf%C3%A9",
		"/?a[]=|^`{}\\'": "/?a[]=|^`{}\\'",
		"/?q=café&a=%20": "/?q=caf%C3%A9&a=%20",
	} {
		r.Ask("GET", target).Expect(t, 200, "a")
		if line, _, _ := strings.Cut(origin.Last(), "\r\n"); line != "GET "+want+" HTTP/1.1" {
			t.Errorf("%s: the endpoint received %q", target, line)
		}
	}
	for c := range 256 {
		status := 200
		if c <= ' ' || c == 0x7f || c == '\\' || c == '#' || c == '%' {
			status = 400
		}
		if a := r.Ask("GET", "/a"+string([]byte{byte(c)})+"b"); a.StatusCode != status {
			t.Errorf("byte %#x in the path: status %d, want %d", c, a.StatusCode, status)
		}
	}
}

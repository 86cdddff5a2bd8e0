package gateway

import (
	"strings"
	"testing"

	"github.com/grayfed/grayfed/federation"
)

func TestForward(t *testing.T) {
	r := newRig(t, nil)
	stable, canary := newOrigin(t, answering("stable")), newOrigin(t, answering("canary"))
	r.configure(usersConfig(federation.Strict))
	r.register(instance("v1-a", "az1", "v1", stable.address), instance("v2-a", "az1", "v2", canary.address))

	r.ask("GET", "/users/1").expect(t, 200, "stable")
	a := r.ask("GET", "/users/1", tagged, explain)
	a.expect(t, 200, "canary")
	if got := a.Header.Get("x-gray-decision"); got != "rung=canary-local; reason=in-release; release=v2-beta; zone=az1; instance=v2-a" {
		t.Errorf("decision %q", got)
	}
	if head := canary.last(); !strings.Contains(head, "\r\n"+tagged+"\r\n") {
		t.Errorf("the tag did not go on: %q", head)
	}
}

// TestBareCharacters: clients send characters of a path and a query that RFC
// 3986 wants escaped. They are accepted, and no byte beyond ASCII reaches the
// endpoint.
func TestBareCharacters(t *testing.T) {
	r := newRig(t, nil)
	origin := newOrigin(t, answering("a"))
	r.configure(usersConfig(federation.Strict))
	r.register(instance("a", "az1", "v1", origin.address))
	for target, want := range map[string]string{
		"/photo[1].jpg":  "/photo%5B1%5D.jpg",
		"/a|b^c`{d}":     "/a%7Cb%5Ec%60%7Bd%7D",
		`/"<a>"`:         "/%22%3Ca%3E%22",
		"/café":          "/caf%C3%A9",
		"/?a[]=|^`{}\\'": "/?a[]=|^`{}\\'",
		"/?q=café&a=%20": "/?q=caf%C3%A9&a=%20",
	} {
		r.ask("GET", target).expect(t, 200, "a")
		if line, _, _ := strings.Cut(origin.last(), "\r\n"); line != "GET "+want+" HTTP/1.1" {
			t.Errorf("%s: the endpoint received %q", target, line)
		}
	}
	for c := range 256 {
		status := 200
		if c <= ' ' || c == 0x7f || c == '\\' || c == '#' || c == '%' {
			status = 400
		}
		if a := r.ask("GET", "/a"+string([]byte{byte(c)})+"b"); a.StatusCode != status {
			t.Errorf("byte %#x in the path: status %d, want %d", c, a.StatusCode, status)
		}
	}
}

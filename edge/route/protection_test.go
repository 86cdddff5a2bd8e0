package route_test

import (
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/route"
)

// protect returns a function that returns the route that a request matches or misses. Routes with
// ids in capitals are protected, and the id's first letter names the workspace.
func protect(t testing.TB, routes ...route.Route) func(method, path string) string {
	table, err := route.NewTable(routes)
	if err != nil {
		t.Fatal(err)
	}
	var access []route.Access
	for _, r := range routes {
		access = append(access, route.Access{Workspace: strings.ToLower(r.ID[:1]), Protected: r.ID == strings.ToUpper(r.ID)})
	}
	p, check, in := route.NewProtection(table, access), new(route.ProtectionCheck), new(route.Input)
	return func(method, path string) string {
		in.Method, in.Path = method, path
		index, _, _ := table.Match(in)
		if missed := p.Missed(in, index, check); missed >= 0 {
			index = missed
		}
		return routes[index].ID
	}
}

func TestProtectionStaysInItsWorkspace(t *testing.T) {
	match := protect(t,
		route.Route{ID: "a-rest"}, route.Route{ID: "A-ADMIN", Path: "/admin/**"}, route.Route{ID: "a-shop", Path: "/shop/**"},
		route.Route{ID: "b-hides", Path: "/Admin/**", Priority: 9}, route.Route{ID: "B-BLOCKS", Path: "/SHOP/**", Priority: 9})
	for path, want := range map[string]string{"/ADMIN": "A-ADMIN", "/shop": "a-shop", "/Shop": "a-rest"} {
		if got := match("GET", path); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
	if n := testing.AllocsPerRun(100, func() { match("GET", "/Some;x%2F../Path/") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestProtectedPatternsMayHaveAnySpelling(t *testing.T) {
	for pattern, path := range map[string]string{"/Admin/**": "/admin/a", "/admin/": "/admin", "/a%3Ab": "/a:b", "/{a:Admin|Ops}": "/ops"} {
		match := protect(t, route.Route{ID: "A-REST"}, route.Route{ID: "A-ADMIN", Path: pattern})
		if got, other := match("GET", path), match("GET", "/other"); got != "A-ADMIN" || other != "A-REST" {
			t.Errorf("%s: %s goes to %s, and /other to %s", pattern, path, got, other)
		}
	}
}

func TestPublicRouteOfAnotherServiceOpensNoSpelling(t *testing.T) {
	for service, want := range map[string]string{"docs": "A-ADMIN", "app": "a-rest"} {
		match := protect(t, route.Route{ID: "a-rest", Service: "app"}, route.Route{ID: "A-ADMIN", Path: "/admin/**", Service: "app"},
			route.Route{ID: "a-help", Path: "/admin/{page}/help", Service: service})
		if got := match("GET", "/ADMIN/users/help"); got != want {
			t.Errorf("with help from %s: got %s, want %s", service, got, want)
		}
	}
}

// Whatever comes between a protected prefix and the rest, in any letter case, the request is protected.
func FuzzProtection(f *testing.F) {
	for _, seed := range []string{"", "/", ";a/b", "%2f", "/a/..;/..%5Cadmin", "/%", "/.;"} {
		f.Add(seed)
	}
	match := protect(f, route.Route{ID: "a-rest"}, route.Route{ID: "A-ADMIN", Path: "/admin/**"}, route.Route{ID: "A-REGEX", Path: "/{a:[A-Z]+\\.x}/"})
	f.Fuzz(func(t *testing.T, rest string) {
		path, _, err := route.NormalisePath(nil, "/Admin;"+rest)
		if err == nil && match("GET", path) != "A-ADMIN" && !strings.Contains(path, "..") && strings.HasPrefix(path, "/Admin;") {
			t.Errorf("%q is not protected", path)
		}
	})
}

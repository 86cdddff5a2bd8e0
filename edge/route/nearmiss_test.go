package route_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/route"
)

func TestNearMisses(t *testing.T) {
	routes := []route.Route{
		{ID: "users", Host: "shop.example.com", Path: "/api/v1/users/**"},
		{ID: "orders", Path: "/api/v1/orders/{id:[0-9]+}", Methods: []string{"POST", "PUT"}, Headers: []route.Match{{Name: "X-Tenant", Exact: "acme"}}},
		{ID: "orders-all", Path: "/api/v1/orders/**", Query: []route.Match{{Name: "deep", Present: yes()}, {Name: "old", Present: no()}}},
		{ID: "wild", Host: "*.example.net", Path: "/reports/{year}/{month}", Headers: []route.Match{{Name: "x-kind", Regex: "a|b"}}},
		{ID: "health", Path: "/healthz", Methods: []string{"GET"}},
	}
	all := append(slices.Clone(routes), route.Route{ID: "shop", Path: "/**", Priority: -1})
	for _, c := range []struct {
		request string
		want    []string
	}{
		{"GET shop.example.com /api/v1/user/42", []string{"users: path /api/v1/users/** (yours is /api/v1/user/42)"}},
		{"GET api.example.com /api/v1/users/42", []string{"users: host shop.example.com (yours is api.example.com)"}},
		{"GET shop.example.org /api/v1/users/42", []string{"users: host shop.example.com (yours is shop.example.org)"}},
		// The nearest first: one thing differs, then two.
		{"POST x /api/v1/orders/42?old=1\nx-tenant: other", []string{
			"orders: header X-Tenant: acme", "orders-all: query parameter deep and no query parameter old",
		}},
		{"GET x /api/v1/orders/42\nx-tenant: acme", []string{"orders: method POST or PUT", "orders-all: query parameter deep"}},
		{"GET a.example.net /reports/2026\nx-kind: a", []string{"wild: path /reports/{year}/{month} (yours is /reports/2026)"}},
		{"GET a.example.net /reports/2026/5\nx-kind: c", []string{"wild: header x-kind that matches a|b"}},
		{"GET x /healthz/", []string{"health: path /healthz (yours is /healthz/)"}},
		{"GET x /something/else", nil},
	} {
		in := request(t, c.request)
		if index, _, _ := newTable(t, routes...).Match(in); index >= 0 {
			t.Errorf("%s: route %s takes it", c.request, routes[index].ID)
		}
		if got := near(newTable(t, routes...), in, -1); !slices.Equal(got, c.want) {
			t.Errorf("%s:\ngot  %q\nwant %q", c.request, got, c.want)
		}
		// A route for all the rest takes the request: what was expected is the same.
		table := newTable(t, all...)
		taken, _, _ := table.Match(in)
		if got := near(table, in, taken); all[taken].ID != "shop" || !slices.Equal(got, c.want) {
			t.Errorf("%s goes to %s:\ngot  %q\nwant %q", c.request, all[taken].ID, got, c.want)
		}
	}

	// The expected route takes the request, too.
	in := request(t, "GET x /api/v1/orders/42?deep")
	table := newTable(t, all...)
	taken, _, _ := table.Match(in)
	if got, want := near(table, in, taken), []string{"orders: method POST or PUT and header X-Tenant: acme", "shop: "}; !slices.Equal(got, want) {
		t.Errorf("taken by %s, near are %q, want %q", all[taken].ID, got, want)
	}
}

func near(table *route.Table, in *route.Input, taken int) (misses []string) {
	for _, m := range table.NearMisses(in, taken) {
		misses = append(misses, m.Route.ID+": "+strings.Join(m.Needs, " and "))
	}
	return misses
}

// TestNearMissesAreFew: with many routes that differ alike, the list stays short.
func TestNearMissesAreFew(t *testing.T) {
	var routes []route.Route
	for n := range 1000 {
		routes = append(routes, route.Route{ID: fmt.Sprintf("tenant-%03d", n), Host: fmt.Sprintf("t%d.example.com", n), Path: "/api/**"})
	}
	got := near(newTable(t, routes...), request(t, "GET other.example.org /api/users"), -1)
	if len(got) != 3 {
		t.Errorf("near are %q", got)
	}
}

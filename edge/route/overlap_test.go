package route_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/grayfed/grayfed/edge/route"
)

// TestOverlapping compares every pair of many routes with a search for a request that both match.
func TestOverlapping(t *testing.T) {
	var routes []route.Route
	for _, host := range []string{"", "a.com", "x.a.com", "*.a.com", "*.x.a.com", "xa.com"} {
		for _, path := range []string{"/**", "/", "/a", "/a/", "/a/**", "/a/b", "/{x}", "/{x}/b", "/a/{n:[0-9]+}", "/a/1/**"} {
			for _, r := range []route.Route{
				{}, {Methods: []string{"GET"}, Query: []route.Match{{Name: "q", Exact: "1"}}},
				{Methods: []string{"POST"}}, {Query: []route.Match{{Name: "q", Present: new(false)}}},
				{Headers: []route.Match{{Name: "X-T", Exact: "a"}}}, {Headers: []route.Match{{Name: "x-t", Regex: "[bc]"}}},
			} {
				r.ID, r.Host, r.Path = fmt.Sprint("r", len(routes)), host, path
				routes = append(routes, r)
			}
		}
	}
	var requests []route.Sample
	for _, host := range []string{"a.com", "x.a.com", "y.x.a.com", "xa.com"} {
		for _, path := range []string{"/", "/a", "/a/", "/a/b", "/a/1", "/a/1/2"} {
			for n := range 8 {
				requests = append(requests, route.Sample{
					Method: []string{"GET", "POST"}[n&1], Host: host, Path: path,
					Query: []string{"", "q=1"}[n>>1&1], Header: map[string]string{"x-t": []string{"a", "b"}[n>>2]},
				})
			}
		}
	}
	matches := make([][]int, len(routes)) // indexes of requests
	for i := range routes {
		alone, _ := route.NewTable(routes[i : i+1])
		for n, request := range requests {
			if _, _, result := alone.MatchSample(request); result == route.Matched {
				matches[i] = append(matches[i], n)
			}
		}
		compiled, _ := routes[i].Compile()
		if _, _, result := alone.MatchSample(compiled.Sample()); result != route.Matched {
			t.Errorf("%+v does not match its sample %s", routes[i], compiled.Sample())
		}
	}
	table, err := route.NewTable(routes)
	if err != nil {
		t.Fatal(err)
	}
	for i := range routes {
		var want []int
		for j := range routes {
			if slices.ContainsFunc(matches[i], func(n int) bool { return slices.Contains(matches[j], n) }) {
				want = append(want, j)
			}
		}
		compiled, _ := routes[i].Compile()
		if got := slices.Sorted(table.Overlapping(compiled)); !slices.Equal(got, want) {
			t.Fatalf("%+v overlaps with\n%v, want\n%v", routes[i], got, want)
		}
	}
}

package route_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/grayfed/grayfed/edge/route"
)

func randomRoute(t *testing.T, random *rand.Rand, id int) *route.Compiled {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	r := &route.Route{ID: fmt.Sprintf("r%03d", id), Service: pick("a", "b"), Host: pick("", "", "a.test", "*.test"), Priority: random.IntN(5) / 4}
	for range 1 + random.IntN(2) {
		r.Path += "/" + pick(fmt.Sprint(random.IntN(12)), fmt.Sprint(random.IntN(12)), fmt.Sprintf("{p%d}", len(r.Path)), fmt.Sprintf("{p%d:[0-4]+}", len(r.Path)))
	}
	r.Path += pick("", "/**")
	if random.IntN(2) == 0 {
		r.Methods = []string{pick("GET", "POST")}
	} else if random.IntN(200) == 0 {
		r.Methods = []string{"PURGE"}
	}
	c, err := r.Compile()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// describeMatches returns the results of requests that reach all branches of the random routes.
func describeMatches(table *route.Table) (all []string) {
	for n := range 13 * 14 {
		path := fmt.Sprint("/", n%13)
		if n < 13*13 {
			path += fmt.Sprint("/", n/13)
		}
		for _, in := range []route.Input{{Host: "a.test", Method: "GET"}, {Host: "b.test", Method: "POST"}, {Host: "other", Method: "PURGE"}} {
			in.Path = path
			index, allow, result := table.Match(&in)
			all = append(all, fmt.Sprint(index, table.Allow(allow), result))
		}
	}
	return all
}

// A table that is made from an earlier one matches like a new one, and leaves the earlier one alone.
func TestPreviousTableChangesNothing(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	slots := make([]*route.Compiled, 60)
	previous, _ := route.NewCompiledTable(nil, nil)
	for step := range 500 {
		for range 1 + random.IntN(1+step%10*step%7) {
			switch id := random.IntN(len(slots)); {
			case slots[id] != nil && random.IntN(3) == 0:
				slots[id], _ = new(*slots[id].Route).Compile() // the same matchers
			case random.IntN(3) == 0:
				slots[id] = nil
			default:
				slots[id] = randomRoute(t, random, id)
			}
		}
		routes := slices.DeleteFunc(slices.Clone(slots), func(c *route.Compiled) bool { return c == nil })
		if step%50 == 0 {
			slices.Reverse(routes)
		}
		before := describeMatches(previous)
		fresh, freshErr := route.NewCompiledTable(routes, nil)
		next, err := route.NewCompiledTable(routes, previous)
		if err != nil || freshErr != nil {
			t.Fatalf("seed %d, step %d: %v, %v", seed, step, err, freshErr)
		}
		if !slices.Equal(describeMatches(next), describeMatches(fresh)) || !slices.Equal(describeMatches(previous), before) {
			t.Fatalf("seed %d, step %d: the tables differ", seed, step)
		}
		previous = next
	}
}

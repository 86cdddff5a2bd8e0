package config_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/route"
)

// The previous set changes neither the result of Merge nor that of Diff.
func TestPreviousSetChangesNothing(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	items := make([]string, 31)
	var reused, fresh *config.Documents
	for step := range 600 {
		next := slices.Clone(items)
		for range 1 + random.IntN(2) {
			n := 1 + random.IntN(len(items)-1)
			if next[n] = ""; random.IntN(4) > 0 {
				next[n] = item("Route", fmt.Sprint("r", n), fmt.Sprintf("path: /%d, upstream: %s%s", random.IntN(60),
					pick("s", "s", "s", "'http://x:1'", "'h2c://x:1'", "nobody"), pick("", "", ", request_headers: { set: { X: '${secret:k}' } }")))
			}
		}
		next[0] = item("Service", "s", fmt.Sprintf("shared_with: [b], timeouts: { request: %ds }", 1+step/40))
		documents := stored(slices.Concat(split(t, "a", strings.Join(next[:20], "")), split(t, "b", cmp.Or(strings.Join(next[20:], ""), "[]"))))
		if step%25 == 24 {
			random.Shuffle(len(documents), reflect.Swapper(documents))
		}
		nextReused, err := config.Merge(documents, reused)
		nextFresh, wantErr := config.Merge(documents, nil)
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("seed %d, step %d: got %v, want %v", seed, step, err, wantErr)
		} else if err != nil {
			continue
		}
		describe := func(before, d *config.Documents) string {
			routes, _ := json.Marshal(d.Routes)
			matched, _, _ := d.Table.MatchSample(route.Sample{Method: "GET", Path: fmt.Sprint("/", step%60)})
			return fmt.Sprint(d.Hash, d.Digests, string(routes), matched, len(d.Warnings), len(d.URLRoutes), len(d.SecretUsers("a", "k")), config.Diff(before, d))
		}
		if got, want := describe(reused, nextReused), describe(fresh, nextFresh); got != want {
			t.Fatalf("seed %d, step %d: got\n%s, want\n%s", seed, step, got, want)
		}
		items, reused, fresh = next, nextReused, nextFresh
	}
}

package config_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// The previous set changes neither the result of Merge nor that of Diff.
func TestPreviousSetChangesNothing(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	items := make([]string, 31)
	var reused, fresh *config.Documents
	for step := range 200 {
		for range 1 + random.IntN(3) {
			n := 1 + random.IntN(len(items)-1)
			if items[n] = ""; random.IntN(4) > 0 {
				items[n] = item("Route", fmt.Sprint("r", n), fmt.Sprintf("path: /%d/%d, upstream: s", n, random.IntN(2)))
			}
		}
		items[0] = item("Service", "s", fmt.Sprintf("timeouts: { request: %ds }", 1+step/40))
		documents := stored(split(t, "a", strings.Join(items, "")))
		if step%25 == 24 {
			random.Shuffle(len(documents), reflect.Swapper(documents))
		}
		nextReused, err := config.Merge(documents, reused)
		if err != nil {
			t.Fatal(err)
		}
		nextFresh := merge(t, nil, strings.Join(items, ""))
		got, want := config.Diff(reused, nextReused), config.Diff(fresh, nextFresh)
		if nextReused.Hash != nextFresh.Hash || !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d, step %d: got %v, want %v", seed, step, got, want)
		}
		reused, fresh = nextReused, nextFresh
	}
}

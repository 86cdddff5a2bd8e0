package config

import (
	"slices"
	"strings"
	"testing"
)

// TestEveryKeyHasAMeaning: one sentence, which the reference, the schemas and
// editors show.
func TestEveryKeyHasAMeaning(t *testing.T) {
	var all []*key
	var collect func(*key)
	collect = func(k *key) {
		all = append(all, k.children...)
		for _, below := range slices.Concat(k.children, k.items) {
			collect(below)
		}
	}
	collect(bootstrapKeys())
	for _, kind := range []Kind{KindRoute, KindService, KindRelease} {
		collect(documentKeys(kind))
	}
	if len(all) < 200 {
		t.Errorf("%d keys are described, want all", len(all))
	}
	for _, k := range all {
		if len(k.meaning) < 10 || !strings.HasSuffix(k.meaning, ".") || strings.Contains(k.meaning, ". ") || strings.ToUpper(k.meaning[:1]) != k.meaning[:1] {
			t.Errorf("%s: the meaning is %q, want one sentence", k.field, k.meaning)
		}
	}
}

package config

import (
	"strings"
	"testing"
)

// TestEveryKeyHasAMeaning: one sentence, which the reference, the schemas and
// editors show.
func TestEveryKeyHasAMeaning(t *testing.T) {
	all := bootstrapKeys()
	for _, kind := range []Kind{KindRoute, KindService, KindRelease} {
		all = append(all, documentKeys(kind)...)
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

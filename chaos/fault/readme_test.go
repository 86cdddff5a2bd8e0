package fault

import (
	"os"
	"regexp"
	"testing"
)

// TestReadmeKinds checks that the README lists every kind with its required and optional fields.
func TestReadmeKinds(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, k := range kinds() {
		row := "`" + name + "`" + `[^|]*\| ` + list(k.needs) + ` ?\| ` + list(k.takes) + ` ?\|`
		if !regexp.MustCompile(row).Match(readme) {
			t.Errorf("no row matches %s", row)
		}
	}
}

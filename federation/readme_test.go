package federation_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The README shows the example that runs as a test, and links only to files that exist.
func TestReadme(t *testing.T) {
	read := func(file string) string {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	readme := read("README.md")
	_, example, _ := strings.Cut(strings.ReplaceAll(read("example_test.go"), "\n\t", "\n"), "func ExampleCatalog() {")
	if !strings.Contains(readme, "```go"+strings.TrimSuffix(example, "}\n")+"```") {
		t.Error("the README does not show the body of ExampleCatalog")
	}
	for _, link := range regexp.MustCompile(`\]\(([^)#:]+)[)#]`).FindAllStringSubmatch(readme, -1) {
		if _, err := os.Stat(link[1]); err != nil {
			t.Error(err)
		}
	}
}

package main

import (
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/chaos"
	"github.com/grayfed/grayfed/edge/config"
)

// fenced returns the YAML blocks of a Markdown file, including indented ones.
func fenced(t *testing.T, file string) (blocks []string) {
	t.Helper()
	for _, match := range regexp.MustCompile("(?ms)^( *)```ya?ml(\n.*?)^ *```").FindAllStringSubmatch(readDoc(t, file), -1) {
		blocks = append(blocks, strings.ReplaceAll(match[2], "\n"+match[1], "\n")[1:])
	}
	return blocks
}

// TestReadmeSettings validates every YAML block of every Markdown file, as a drill, a target,
// an edge.yaml or documents.
func TestReadmeSettings(t *testing.T) {
	edges, documents := 0, 0
	blocks := make(map[string]string)
	for _, file := range markdownFiles(t) {
		for n, block := range fenced(t, file) {
			blocks[fmt.Sprintf("%s, block %d", file, n+1)] = block
		}
	}
	for name, block := range blocks {
		dir := writeFiles(t, "block.yaml", block)
		file := filepath.Join(dir, "block.yaml")
		switch {
		case strings.Contains(block, "\nfaults:\n") && strings.Contains(block, "\nslo:"):
			if _, err := chaos.ReadDrill(file); err != nil {
				t.Errorf("%s: %v\n%s", name, err, block)
			}
		case strings.Contains(block, "\nrequest:") && strings.Contains(block, "\nedges:"):
			readTarget(t, block)
		case strings.HasPrefix(block, "grayfed:\n"): // settings of the policies, which only conftest reads
		default:
			report, err := config.Validate([]string{file})
			if err != nil {
				t.Errorf("%s: %v\n%s", name, err, block)
				continue
			}
			if len(report.Bootstraps) > 0 {
				edges++
				conforms(t, "edge", block)
			}
			if d := report.Documents; d != nil {
				conforms(t, "documents", block)
				documents += len(d.Routes) + len(d.Services) + len(d.Releases)
			}
		}
	}
	if edges < 2 || documents < 3 {
		t.Errorf("found %d edges and %d documents, want 2 and 3 at least", edges, documents)
	}
}

// TestReadmeDrill: so is the drill that deploy/drills explains.
func TestReadmeDrill(t *testing.T) {
	blocks := fenced(t, "../../deploy/drills/README.md")
	if len(blocks) != 1 {
		t.Fatalf("found %d blocks of YAML, want the drill", len(blocks))
	}
	if _, err := chaos.ReadDrill(filepath.Join(writeFiles(t, "drill.yaml", blocks[0]), "drill.yaml")); err != nil {
		t.Error(err)
	}
}

// TestExampleTarget: the target of deploy/drills decodes.
func TestExampleTarget(t *testing.T) {
	text, err := os.ReadFile("../../deploy/drills/target.yaml")
	if err != nil {
		t.Fatal(err)
	}
	readTarget(t, string(text))
}

// readTarget reads a target beside a token and authorities of the names that
// the examples have for them.
func readTarget(t *testing.T, text string) {
	t.Helper()
	server := httptest.NewTLSServer(nil)
	server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	dir := writeFiles(t, "target.yaml", text, "token", "secret\n", "ca.pem", string(ca))
	target, err := chaos.ReadTarget(filepath.Join(dir, "target.yaml"))
	if err != nil {
		t.Errorf("%v\n%s", err, text)
		return
	}
	target.Close()
}

package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

const (
	maxDepth     = 64      // of nested mappings and lists
	maxExpansion = 100_000 // nodes that aliases may add to a file
)

// parseYAML returns the root of each non-empty YAML document in a file; JSON is YAML.
// It also returns the documents before a syntax error, so that their problems are reported too.
func parseYAML(file File) (roots []*yaml.Node, problems Problems) {
	// The parser panics on some malformed input, which must not crash the edge.
	defer func() {
		if r := recover(); r != nil {
			problems.add(Problem{File: file.Name, Found: "text that the YAML parser cannot read", Allowed: "YAML or JSON"})
		}
	}()
	reader := yaml.NewDecoder(bytes.NewReader(file.Data))
	for expansion := new(int); ; {
		var document yaml.Node
		err := reader.Decode(&document)
		if errors.Is(err, io.EOF) {
			return roots, problems
		}
		if err != nil {
			problems.add(syntaxProblem(file.Name, file.Data, err))
			return roots, problems
		}
		if len(document.Content) != 1 || isNull(document.Content[0]) {
			continue
		}
		if n, found, allowed := checkSize(document.Content[0], 0, false, expansion); n != nil {
			problems.add(Problem{File: file.Name, Line: n.Line, Column: n.Column, Found: found, Allowed: allowed})
		} else {
			roots = append(roots, document.Content[0])
		}
	}
}

// syntaxProblem converts the parser's error. If the line has a tab or a no-break space,
// which editors do not show, it reports that instead.
func syntaxProblem(file string, data []byte, err error) Problem {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	p := Problem{File: file, Allowed: "YAML or JSON"}
	if _, err := fmt.Sscanf(message, "line %d: ", &p.Line); err == nil {
		_, message, _ = strings.Cut(message, ": ")
	}
	p.Found = "a syntax error (" + message + ")"
	// The parser may report the line before the mistake.
	lines := strings.Split(string(data), "\n")
	for n := max(p.Line, 1); n <= min(p.Line+1, len(lines)); n++ {
		line := lines[n-1]
		indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
		if at := strings.IndexByte(indent, '\t'); at >= 0 {
			return Problem{File: file, Line: n, Column: at + 1, Found: "a tab in the indentation", Allowed: "spaces"}
		}
		if before, _, found := strings.Cut(line, "\u00a0"); found {
			return Problem{File: file, Line: n, Column: utf8.RuneCountInString(before) + 1, Found: "a no-break space", Allowed: "a normal space"}
		}
	}
	return p
}

// checkSize returns the node at which a document is nested too deeply, has a cycle of aliases,
// or has aliases that expand too much. It returns nil if there is none.
func checkSize(n *yaml.Node, depth int, aliased bool, expansion *int) (at *yaml.Node, found, allowed string) {
	if aliased {
		*expansion++
	}
	switch {
	case depth > maxDepth:
		return n, "mappings and lists nested too deeply, or an alias within itself", fmt.Sprintf("%d levels", maxDepth)
	case *expansion > maxExpansion:
		return n, "aliases that expand to too many values", fmt.Sprintf("at most %d values from aliases", maxExpansion)
	case n.Kind == yaml.AliasNode:
		return checkSize(n.Alias, depth+1, true, expansion)
	}
	for i := 0; i < len(n.Content) && at == nil; i++ {
		at, found, allowed = checkSize(n.Content[i], depth+1, aliased, expansion)
	}
	return at, found, allowed
}

func hasAnyKey(n *yaml.Node, names ...string) bool {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if slices.Contains(names, n.Content[i].Value) {
			return true
		}
	}
	return false
}

// resolve follows aliases. checkSize has ruled out cycles.
func resolve(n *yaml.Node) *yaml.Node {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// describe returns a node as text for Problem.Found.
func describe(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case isNull(n):
		return "nothing"
	case n.Tag == "!!str" || n.Value == "":
		return federation.Quote(n.Value)
	default: // a number or a boolean, as written
		return strings.Trim(federation.Quote(n.Value), `"`)
	}
}

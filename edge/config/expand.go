package config

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// origin records what was substituted into a value of edge.yaml.
type origin struct {
	variables []string // environment variables
	files     []string // their content is secret
	failed    bool     // the value could not be expanded
}

const expansionRule = "${NAME}, ${NAME:-default} or ${file:/path}; $$ is a dollar sign"

var (
	referencePattern = regexp.MustCompile(`\$\$|\$\{[^}]*\}?`)
	variablePattern  = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
)

// expand replaces ${NAME}, ${NAME:-default} and ${file:/path} in the values below a node. It
// works on parsed values, so the content of a variable or file is never interpreted as YAML.
// An alias is expanded where its anchor is.
//
// A value that cannot be expanded counts as absent. A malformed reference is a problem. A
// variable or file that may exist where the edge runs is added to missing.
func (d *decoder) expand(n *yaml.Node, field string, missing *Problems) {
	for i, child := range n.Content {
		if n.Kind == yaml.SequenceNode {
			d.expand(child, itemField(field, i), missing)
		} else if i%2 == 1 {
			d.expand(child, join(field, n.Content[i-1].Value), missing)
		}
	}
	if n.Kind != yaml.ScalarNode || !strings.Contains(n.Value, "$") {
		return
	}
	var from origin
	var problem *Problem
	n.Value = referencePattern.ReplaceAllStringFunc(n.Value, func(reference string) (value string) {
		if problem == nil {
			value, problem = d.lookUp(reference, &from)
		}
		return value
	})
	if problem != nil {
		if problem.Allowed == expansionRule {
			missing = d.problems
		}
		missing.add(d.problem(n, field, problem.Found, problem.Allowed))
		d.origins[n], d.rejected[field] = origin{failed: true}, true
		n.Value, n.Tag, n.Style = "", "!!null", 0
		return
	}
	d.origins[n] = from
	// The type is determined again: "port: ${PORT}" is a number. Within [] and {}, YAML
	// requires quotes around a reference, so quotes do not turn a number into a text.
	tag := (&yaml.Node{Kind: yaml.ScalarNode, Value: n.Value}).ShortTag()
	if n.Style == 0 || n.Style&yaml.TaggedStyle == 0 && slices.Contains([]string{"!!int", "!!float", "!!bool"}, tag) {
		n.Tag = tag
	}
}

// lookUp returns the replacement for a match of referencePattern.
func (d *decoder) lookUp(reference string, from *origin) (string, *Problem) {
	inner, closed := strings.CutSuffix(reference[2:], "}")
	path, isFile := strings.CutPrefix(inner, "file:")
	name, fallback, hasFallback := strings.Cut(inner, ":-")
	value, set := os.LookupEnv(name)
	switch {
	case reference == "$$":
		return "$", nil
	case !closed:
		return "", &Problem{Found: federation.Quote(reference) + " without }", Allowed: expansionRule}
	case isFile:
		from.files = append(from.files, d.resolvePath(path))
		return readSecret(reference, d.resolvePath(path))
	case !variablePattern.MatchString(name) || strings.Contains(fallback, "${"):
		return "", &Problem{Found: federation.Quote(reference), Allowed: expansionRule}
	case hasFallback && value == "":
		return fallback, nil
	case !set:
		return "", &Problem{Found: reference + ", an environment variable that is not set", Allowed: "one that is set, or ${" + name + ":-default}"}
	}
	from.variables = append(from.variables, name)
	return value, nil
}

// readSecret returns a file's content without trailing newlines.
func readSecret(reference, path string) (string, *Problem) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // a pipe could block the edge's start
		return "", &Problem{Found: reference + ": not a regular file", Allowed: "a readable file"}
	}
	data, problems := readFile(path)
	if problems != nil {
		return "", &Problem{Found: reference + ": " + problems[0].Found, Allowed: "a readable file"}
	}
	return strings.TrimRight(string(data), "\r\n"), nil
}

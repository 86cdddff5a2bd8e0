package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/cmd/grayfed/releaseview"
)

// format is the value of -o. The zero value is the table.
type format string

const (
	asTable format = "table"
	asJSON  format = "json"
	asYAML  format = "yaml"
)

// String implements the flag.
func (f *format) String() string { return string(cmp.Or(*f, asTable)) }

// Set implements the flag.
func (f *format) Set(text string) error {
	switch format(text) {
	case asTable, asJSON, asYAML:
		*f = format(text)
		return nil
	default:
		return errors.New("allowed table, json or yaml")
	}
}

// Type returns the placeholder for the value in help texts.
func (f *format) Type() string { return "table|json|yaml" }

func (f *format) register(command *cobra.Command) {
	command.Flags().VarP(f, "output", "o", "output format")
	completeWords(command, "output", string(asTable), string(asJSON), string(asYAML))
}

// write prints a value as JSON, as YAML with the same keys in the same order, or by calling table.
func (f *format) write(out io.Writer, value any, table func(io.Writer) error) error {
	switch *f {
	case asJSON:
		return writeJSON(out, value, "  ")
	case asYAML:
		return writeYAML(out, value)
	default:
		return table(out)
	}
}

// print is like write, for a table that is already formatted.
func (f *format) print(cmd *cobra.Command, value any, table string) error {
	return f.write(cmd.OutOrStdout(), value, func(out io.Writer) error {
		_, err := io.WriteString(out, table)
		return err
	})
}

// unescapedControls matches the control characters that package json leaves as they are.
var unescapedControls = regexp.MustCompile(`[\x7f-\x9f]`)

// writeJSON prints a value, on one line if indent is "".
func writeJSON(out io.Writer, value any, indent string) error {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", indent)
	if err := encoder.Encode(value); err != nil {
		return err
	}
	_, err := io.WriteString(out, unescapedControls.ReplaceAllStringFunc(text.String(), func(control string) string {
		return fmt.Sprintf(`\u%04x`, []rune(control)[0])
	}))
	return err
}

// printableLines removes the control characters from a text, except for its line breaks.
func printableLines(text string) string {
	return strings.Join(collect(strings.Split(text, "\n"), releaseview.Printable), "\n")
}

// writeYAML encodes a value as JSON, which is YAML in flow style, and prints that in block style.
func writeYAML(out io.Writer, value any) error {
	var text bytes.Buffer
	var node yaml.Node
	if err := cmp.Or(writeJSON(&text, value, ""), yaml.Unmarshal(text.Bytes(), &node)); err != nil {
		return fmt.Errorf("print as YAML: %w", err)
	}
	blockStyle(&node)
	encoder := yaml.NewEncoder(out)
	encoder.SetIndent(2)
	return cmp.Or(encoder.Encode(&node), encoder.Close())
}

func blockStyle(node *yaml.Node) {
	node.Style = 0
	if len(node.Content) == 0 && node.Kind != yaml.ScalarNode {
		node.Style = yaml.FlowStyle // {} and [] have no other form
	}
	for _, child := range node.Content {
		blockStyle(child)
	}
}

// formatTable aligns rows below their headings. Without rows it returns the line ifEmpty.
func formatTable(head []string, rows [][]string, ifEmpty string) string {
	if len(rows) == 0 {
		return ifEmpty + "\n"
	}
	var text strings.Builder
	columns := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, row := range append([][]string{head}, rows...) {
		for i := range row {
			row[i] = cmp.Or(releaseview.Printable(row[i]), "-")
		}
		fmt.Fprintln(columns, strings.Join(row, "\t"))
	}
	_ = columns.Flush() // a strings.Builder does not fail
	return text.String()
}

// count returns "1 route" or "2 routes".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// collect returns the result of f for each item.
func collect[T, U any](items []T, f func(T) U) []U {
	results := make([]U, len(items))
	for i, item := range items {
		results[i] = f(item)
	}
	return results
}

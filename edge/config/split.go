package config

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// These limit the memory that a small input can take, in bytes.
const (
	// MaxDocumentSize limits one document of a workspace.
	MaxDocumentSize = 256 << 10
	// maxParsedWhole limits the files that cannot be cut by their lines, together and with their
	// aliases expanded. Parsing takes up to a hundred times their size.
	maxParsedWhole = 8 << 20
)

// Split returns the documents in files for [Merge], sorted by kind and name, without decoding their
// specs. A document keeps its text and comments unless it depends on the rest of its file, as in
// JSON or through an alias. A text that one of known has is not parsed at all; known must be
// sorted too. The error is a [Problems].
func Split(workspace string, files []File, known []Document) ([]Document, error) {
	byText := make(map[string]int, len(known))
	for i := range known {
		byText[known[i].Text] = i
	}
	// Known documents take their old positions, so that there is little to sort.
	all := make([]Document, len(known), len(known)+16)
	var problems Problems
	budget := maxParsedWhole
	for _, file := range files {
		documents, positions := splitText(file, known, byText)
		if documents == nil {
			all = append(all, splitNodes(file, &budget, &problems)...)
		}
		for i, d := range documents {
			if at := positions[i]; at >= 0 && all[at].Kind == "" {
				all[at] = d
			} else {
				all = append(all, d)
			}
		}
	}
	all = slices.DeleteFunc(all, func(d Document) bool { return d.Kind == "" })
	slices.SortStableFunc(all, func(a, b Document) int { return a.Compare(b.Ref) })
	for i := range all {
		d := &all[i]
		if d.Workspace = workspace; i > 0 && all[i-1].Ref == d.Ref {
			problems.add(Problem{File: d.File, Line: d.Line, Found: fmt.Sprintf("%s %q again", d.Kind, d.Name),
				Allowed: fmt.Sprintf("one (also at %s:%d)", all[i-1].File, all[i-1].Line)})
		}
	}
	return all, problems.sorted()
}

// splitText cuts a file into documents by its lines. It returns nil unless each part is one
// document with a valid kind and name. positions has each document's index in known, or -1.
func splitText(file File, known []Document, byText map[string]int) (documents []Document, positions []int) {
	if !utf8.Valid(file.Data) {
		return nil, nil
	}
	text := strings.ReplaceAll(strings.TrimPrefix(string(file.Data), "\ufeff"), "\r\n", "\n")
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	documents = cut(text)
	positions = slices.Repeat([]int{-1}, len(documents))
	for i := range documents {
		d := &documents[i]
		d.File = file.Name
		if at, ok := byText[d.Text]; ok {
			d.Ref, d.Text, positions[i] = known[at].Ref, known[at].Text, at // the same memory makes later comparisons cheap
			continue
		} else if len(d.Text) > MaxDocumentSize {
			return nil, nil
		}
		node, isItem := parseOne(d.Text, d.Line)
		if node == nil || isItem != (d.field != "") || expandedSize(node) > 2*len(d.Text)+4096 {
			return nil, nil
		}
		var problems Problems
		doc := readDraft(mode{}.root(d.File, d.field, node, &problems))
		if doc == nil || problems != nil {
			return nil, nil
		}
		d.Ref = doc.Ref
	}
	return documents, positions
}

// expandedSize returns about how many bytes a node has without aliases.
func expandedSize(n *yaml.Node) int {
	size := 1 + len(resolve(n).Value)
	for _, child := range resolve(n).Content {
		size += expandedSize(child)
	}
	return size
}

// cut divides text at each line "---", and a list at each item. Comments go with what follows
// them, and are dropped if nothing does. It returns nil for other markers and line breaks of YAML.
func cut(text string) (parts []Document) {
	for _, lineBreak := range []string{"\r", "\u0085", "\u2028", "\u2029"} {
		if strings.Contains(text, lineBreak) {
			return nil
		}
	}
	parts = make([]Document, 0, strings.Count(text, "\n-")+1)
	var start, next, nextLine int // where this part begins, and where the next one would
	offset, number, items, open := 0, 0, 0, false
	for line := range strings.Lines(text) {
		number++
		if open && isInner(line) { // most lines
			offset += len(line)
			parts[len(parts)-1].Text, nextLine = text[start:offset], 0
			continue
		}
		content := strings.TrimLeft(line, " \t")
		if content != "\n" && nextLine == 0 {
			next, nextLine = offset, number
		}
		offset += len(line)
		isItem := strings.HasPrefix(line, "- ") || line == "-\n"
		switch {
		case content == "\n" || line[0] == '#' || content[0] == '#' && !open:
			continue
		case strings.TrimRight(line, " \t\n") == "---":
			nextLine, items, open = 0, 0, false
			continue
		case strings.HasPrefix(line, "---") || strings.HasPrefix(line, "...") || line[0] == '%':
			return nil
		case !open || isItem && items > 0:
			start, open, parts = next, true, append(parts, Document{Line: nextLine})
			if isItem {
				parts[len(parts)-1].field = itemField("", items)
				items++
			}
		}
		parts[len(parts)-1].Text, nextLine = text[start:offset], 0
	}
	if len(parts) == 0 {
		return nil
	}
	return parts
}

// isInner reports whether a line certainly continues a document: it begins with a lower-case
// letter or a space, and is not blank.
func isInner(line string) bool {
	return ('a' <= line[0] && line[0] <= 'z' || line[0] == ' ') && line[len(line)-2] > ' '
}

// parseOne returns the only document in text, which may be the only item of a list, or nil.
// If firstLine is not 0, the lines are counted from it.
func parseOne(text string, firstLine int) (node *yaml.Node, isItem bool) {
	roots, problems := parseYAML(File{Data: []byte(text)})
	if problems != nil || len(roots) != 1 {
		return nil, false
	}
	shiftLines(roots[0], max(firstLine-1, 0))
	if node = roots[0]; node.Kind != yaml.SequenceNode {
		return node, false
	} else if len(node.Content) != 1 {
		return nil, false
	}
	return node.Content[0], true
}

func shiftLines(n *yaml.Node, by int) {
	n.Line += by
	for _, child := range n.Content {
		shiftLines(child, by)
	}
}

// splitNodes parses a whole file, and writes each document out again. It takes the file's size
// from budget, and what its aliases add.
func splitNodes(file File, budget *int, problems *Problems) (documents []Document) {
	tooLarge := Problem{
		File: file.Name, Found: "too much JSON, aliases or YAML with mistakes",
		Allowed: fmt.Sprintf("%d MiB in all files together; more as documents between lines with ---, after grayfed validate", maxParsedWhole>>20),
	}
	if len(file.Data) > *budget {
		problems.add(tooLarge)
		return nil
	}
	roots, unreadable := parseYAML(file)
	used := 0
	defer func() { *budget -= max(used, len(file.Data)) }()
	if problems.add(unreadable...); len(roots)+len(unreadable) == 0 {
		problems.add(Problem{File: file.Name, Found: "no document", Allowed: atLeastOneDocument})
	}
	for _, root := range roots {
		for field, n := range documentNodes(root) {
			size := expandedSize(n)
			if used += size; size > MaxDocumentSize {
				problems.add(Problem{File: file.Name, Line: n.Line, Found: fmt.Sprintf("a document of %d KiB", size>>10), Allowed: fmt.Sprintf("at most %d KiB", MaxDocumentSize>>10)})
				return nil
			} else if used > *budget {
				problems.add(tooLarge)
				return nil
			}
			doc := readDraft(mode{}.root(file.Name, field, n, problems))
			if doc == nil || doc.Name == "" {
				continue
			}
			out := standalone(n)
			if !isDocument(out) {
				out = &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{out}}
			}
			var text bytes.Buffer
			encoder := yaml.NewEncoder(&text)
			encoder.SetIndent(2)
			if err := encoder.Encode(out); err != nil {
				problems.add(doc.name.problem("a document that cannot be stored ("+err.Error()+")", "YAML or JSON"))
			}
			documents = append(documents, Document{Ref: doc.Ref, Text: text.String(), File: file.Name, Line: n.Line, field: field, node: n})
		}
	}
	return documents
}

// standalone returns a copy of a node without aliases and comments, in block style.
func standalone(n *yaml.Node) *yaml.Node {
	n = resolve(n)
	out := &yaml.Node{Kind: n.Kind, Tag: n.Tag, Value: n.Value}
	if strings.ContainsAny(n.Value, "\n\r\u0085\u2028\u2029") {
		out.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		out.Content = append(out.Content, standalone(child))
	}
	return out
}

package main

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/config"
)

// asSARIF selects SARIF 2.1.0, the format that GitHub code scanning reads. [format.write] cannot
// print it: a command that allows it calls writeSARIF.
const asSARIF format = "sarif"

// formatWithSARIF is the value of -o for commands that can also print SARIF.
type formatWithSARIF struct{ *format }

// Set implements the flag.
func (f formatWithSARIF) Set(text string) error {
	if format(text) == asSARIF {
		*f.format = asSARIF
	} else if f.format.Set(text) != nil {
		return errors.New("allowed table, json, yaml or sarif")
	}
	return nil
}

// Type returns the placeholder for the value in help texts.
func (f formatWithSARIF) Type() string { return f.format.Type() + "|sarif" }

// registerWithSARIF adds -o to a command, and allows sarif in addition to the usual formats.
func (f *format) registerWithSARIF(command *cobra.Command) {
	command.Flags().VarP(formatWithSARIF{f}, "output", "o", "output format")
	completeWords(command, "output", string(asTable), string(asJSON), string(asYAML), string(asSARIF))
}

// sarifNote describes a document that would be added, changed or removed.
type sarifNote struct {
	File string // empty if no file has the document
	Line int    // from 1; 0 for the whole file
	Text string
}

// writeSARIF prints a SARIF log with one run. Problems get the level error, warnings the level
// warning and notes the level note. Relative file names start from the working directory.
func writeSARIF(out io.Writer, problems, warnings []config.Problem, notes []sarifNote) error {
	dir, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("print as SARIF: %w", err)
	}
	files := sarifFiles{dir: dir, root: checkoutRoot(dir)}
	invalid := newSARIFRule("invalid-configuration", "error", "Invalid configuration",
		"An edge would reject this configuration. Change the field to what the message allows.")
	mistake := newSARIFRule("likely-mistake", "warning", "Likely mistake",
		"This is probably not intended, or it could not be checked here. The message says what would be better.")
	change := newSARIFRule("document-change", "note", "Changed document",
		"Applying the files would add, change or remove this document. Check that this is intended.")

	// An empty list means that nothing was found. Null would mean that the tool did not run.
	run := sarifRun{ColumnKind: "unicodeCodePoints", Results: []sarifResult{}}
	run.Tool.Driver = sarifDriver{Name: "grayfed", Version: version, Rules: []sarifRule{invalid, mistake, change}}
	add := func(rule sarifRule, text, file string, line, column int) {
		run.Results = append(run.Results, sarifResult{
			RuleID: rule.ID, Level: rule.Default.Level, Message: sarifText{text},
			Locations: []sarifLocation{files.locate(file, line, column)},
		})
	}
	addProblems := func(rule sarifRule, list []config.Problem) {
		for _, p := range list {
			withoutPosition := config.Problem{Field: p.Field, Found: p.Found, Allowed: p.Allowed}
			add(rule, withoutPosition.String(), p.File, p.Line, p.Column)
		}
	}
	addProblems(invalid, problems)
	addProblems(mistake, warnings)
	for _, note := range notes {
		add(change, note.Text, note.File, note.Line, 0)
	}
	encoding := asJSON
	return encoding.write(out, sarifLog{Schema: sarifSchema, Version: "2.1.0", Runs: []sarifRun{run}}, nil)
}

// checkoutRoot returns the top folder of the Git checkout that contains dir, or else dir.
func checkoutRoot(dir string) string {
	for folder := dir; ; folder = filepath.Dir(folder) {
		if _, err := os.Stat(filepath.Join(folder, ".git")); err == nil {
			return folder
		}
		if folder == filepath.Dir(folder) {
			return dir
		}
	}
}

// sarifFiles turns file names into URIs relative to root, which is how code scanning finds files.
type sarifFiles struct{ dir, root string }

// locate returns a location with a URI and a line, also if the file or the line is unknown:
// GitHub rejects the whole log if one result has no location. Without a file the URI is the root.
func (f sarifFiles) locate(file string, line, column int) sarifLocation {
	var l sarifLocation
	l.Physical.Artifact.URI, l.Physical.Region.StartLine = ".", 1
	if file == "" {
		return l
	}
	if !filepath.IsAbs(file) {
		file = filepath.Join(f.dir, file)
	}
	uri := url.URL{Scheme: "file", Path: filepath.ToSlash(file)}
	if relative, err := filepath.Rel(f.root, file); err == nil && filepath.IsLocal(relative) {
		uri = url.URL{Path: filepath.ToSlash(relative)}
	}
	l.Physical.Artifact.URI = uri.String()
	if line > 0 {
		l.Physical.Region.StartLine, l.Physical.Region.StartColumn = line, column
	}
	return l
}

const sarifSchema = "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json"

// The parts of SARIF that writeSARIF uses.
type (
	sarifLog struct {
		Schema  string     `json:"$schema"`
		Version string     `json:"version"`
		Runs    []sarifRun `json:"runs"`
	}
	sarifRun struct {
		Tool struct {
			Driver sarifDriver `json:"driver"`
		} `json:"tool"`
		ColumnKind string        `json:"columnKind"`
		Results    []sarifResult `json:"results"`
	}
	sarifDriver struct {
		Name    string      `json:"name"`
		Version string      `json:"version"`
		Rules   []sarifRule `json:"rules"`
	}
	sarifRule struct {
		ID      string    `json:"id"`
		Short   sarifText `json:"shortDescription"`
		Full    sarifText `json:"fullDescription"`
		Help    sarifText `json:"help"`
		Default struct {
			Level string `json:"level"`
		} `json:"defaultConfiguration"`
	}
	sarifResult struct {
		RuleID    string          `json:"ruleId"`
		Level     string          `json:"level"`
		Message   sarifText       `json:"message"`
		Locations []sarifLocation `json:"locations"`
	}
	sarifLocation struct {
		Physical struct {
			Artifact struct {
				URI string `json:"uri"`
			} `json:"artifactLocation"`
			Region struct {
				StartLine   int `json:"startLine"`
				StartColumn int `json:"startColumn,omitempty"`
			} `json:"region"`
		} `json:"physicalLocation"`
	}
	sarifText struct {
		Text string `json:"text"`
	}
)

func newSARIFRule(id, level, title, help string) sarifRule {
	rule := sarifRule{ID: id, Short: sarifText{title}, Full: sarifText{help}, Help: sarifText{help}}
	rule.Default.Level = level
	return rule
}

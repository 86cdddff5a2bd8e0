// Package config reads the settings of one edge (edge.yaml) and the documents that say what
// the federation serves (routes, services, releases). Decoding is strict. One problem rejects
// a whole set of documents, and all problems are reported at once with file, line, column
// and field. README.md explains how to add a key.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Problem is a mistake in one field of a file.
type Problem struct {
	File   string `json:"file"`
	Line   int    `json:"line,omitempty"`   // from 1; 0 for the whole file
	Column int    `json:"column,omitempty"` // from 1, in characters; 0 for the whole line
	// Field is the path from the top of the YAML document: "spec.rate_limit.rpm", or
	// "[2].methods[0]" in a list. It is empty for the whole document.
	Field   string `json:"field,omitempty"`
	Found   string `json:"found"`
	Allowed string `json:"allowed"`
}

// String returns one line: `routes.yaml:4:12: [0].explain: found "yes", allowed true or false`.
func (p Problem) String() string {
	position := p.File
	if p.Line > 0 {
		position += strings.TrimSuffix(fmt.Sprintf(":%d:%d", p.Line, p.Column), ":0")
	}
	parts := []string{position, p.Field, "found " + p.Found + ", allowed " + p.Allowed}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}

// place is the position of a key. Unlike a key, it keeps no YAML in memory.
type place struct {
	file, field  string
	line, column int
}

func (p place) problem(found, allowed string) Problem {
	return Problem{File: p.file, Line: p.line, Column: p.column, Field: p.field, Found: found, Allowed: allowed}
}

// location returns "file:line".
func (p place) location() string { return p.file + ":" + strconv.Itoa(p.line) }

// Problems is the error type of all decoding in this package. It holds at most 1000
// problems, sorted by file and position.
type Problems []Problem

const maxProblems = 1000

// Error returns one problem per line.
func (p Problems) Error() string {
	lines := make([]string, len(p))
	for i := range p {
		lines[i] = p[i].String()
	}
	return strings.Join(lines, "\n")
}

// Summary returns an error as one line for logs. Of [Problems] it shows the first and counts
// the others. It prefers a misspelled key to the report that the right key is missing.
func Summary(err error) string {
	problems, ok := errors.AsType[Problems](err)
	if !ok || len(problems) < 2 {
		return err.Error()
	}
	first := max(0, slices.IndexFunc(problems, func(p Problem) bool { return p.Found != "nothing" }))
	return fmt.Sprintf("%s (and %d more)", problems[first], len(problems)-1)
}

func (p *Problems) add(more ...Problem) {
	*p = append(*p, more[:min(len(more), maxProblems-len(*p))]...)
}

// sorted returns the problems in order and without duplicates, or nil if there are none.
func (p Problems) sorted() error {
	if len(p) == 0 {
		return nil
	}
	slices.SortStableFunc(p, comparePositions)
	return slices.Compact(p)
}

func comparePositions(a, b Problem) int {
	return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
}

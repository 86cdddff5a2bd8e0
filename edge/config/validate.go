package config

import (
	"errors"
	"maps"
	"slices"
)

// Report lists what [Validate] has read.
type Report struct {
	Files      []string   // sorted
	Bootstraps []string   // the files that hold the settings of an edge
	Documents  *Documents // from all other files; nil if there are none
	// Warnings start with those for edge.yaml: missing variables, files and documents, and their
	// consequences. An edge would not start with these. The documents' warnings follow.
	Warnings []Problem
}

// Validate checks files and folders without applying them. It tells edge.yaml from documents by
// content, and validates all documents as one set. If there are none, it validates the documents
// that each edge.yaml names, if they are on this machine. The error is a [Problems]; with an
// error, the report is incomplete.
func Validate(paths []string) (*Report, error) {
	var problems, warnings, folderWarnings Problems
	var documents []File
	report := &Report{}
	namedBy := make(map[string]string) // the edge.yaml for each path of documents
	for _, path := range paths {
		files, subfolders, unreadable := readStable(path)
		problems.add(unreadable...)
		for _, file := range files {
			if slices.Contains(report.Files, file.Name) {
				continue
			}
			report.Files = append(report.Files, file.Name)
			if roots, _ := parseYAML(file); len(roots) == 0 || !isBootstrap(resolve(roots[0])) {
				documents = append(documents, file)
				folderWarnings, subfolders = append(folderWarnings, subfolders...), nil // once per folder
				continue
			}
			report.Bootstraps = append(report.Bootstraps, file.Name)
			if bootstrap, err := parseBootstrap(file, &warnings); problems.ok(err) && bootstrap.Documents != "" {
				namedBy[bootstrap.Documents] = file.Name
			}
		}
	}
	slices.SortStableFunc(warnings, comparePositions)
	addSet := func(files []File, folderWarnings Problems) {
		if set, err := parseDocuments(files, folderWarnings); problems.ok(err) {
			report.Documents, warnings = set, append(warnings, set.Warnings...)
		}
	}
	if len(documents) > 0 {
		addSet(documents, folderWarnings)
		clear(namedBy)
	}
	for _, path := range slices.Sorted(maps.Keys(namedBy)) {
		if !exists(path) {
			warnings = append(warnings, Problem{File: namedBy[path], Field: "documents", Found: path + notOnThisMachine, Allowed: "a file or folder with documents"})
		} else if files, subfolders, unreadable := readStable(path); problems.ok(unreadable.sorted()) {
			for _, file := range files {
				report.Files = append(report.Files, file.Name)
			}
			addSet(files, subfolders)
		}
	}
	slices.Sort(report.Files)
	report.Warnings = warnings
	return report, problems.sorted()
}

// ok adds the problems of an error of this package, and reports whether the error is nil.
func (p *Problems) ok(err error) bool {
	more, _ := errors.AsType[Problems](err)
	p.add(more...)
	return err == nil
}

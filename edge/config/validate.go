package config

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"

	"go.yaml.in/yaml/v3"
)

// Report is what [Validate] found to be there.
type Report struct {
	Files      []string // that were read, sorted
	Bootstraps []string // those of them that are process settings
	// Documents are those of all the other files, as one set; nil when no file
	// has documents.
	Documents *Documents
	// Warnings are about process settings first: variables, files and documents that are
	// missing here, and what that may have led to. An edge does not start with them. Those
	// of the documents follow.
	Warnings []Problem
}

// Validate reads files and folders without using them: edge.yaml and files
// with documents, told apart by their content. All documents are validated as
// one set. Without any, those that each edge.yaml names are validated, set by set,
// where they are on this machine. The error is a [Problems] with everything that is
// wrong; the report is complete without one only.
func Validate(paths []string) (*Report, error) {
	var problems, warnings Problems
	var documents []File
	var unread []Problem // about the folders that they are in
	report := &Report{}
	seen := make(map[string]bool)
	named := make(map[string]string) // paths of documents, and the edge.yaml that names them
	for _, path := range paths {
		files, folder, err := readStable(path)
		problems.join(err)
		before := len(documents)
		for _, file := range files {
			if seen[file.Name] {
				continue
			}
			seen[file.Name] = true
			report.Files = append(report.Files, file.Name)
			if !isBootstrap(file) {
				documents = append(documents, file)
				continue
			}
			report.Bootstraps = append(report.Bootstraps, file.Name)
			process, err := parseBootstrap(file.Name, file.Data, &warnings)
			problems.join(err)
			if err == nil && process.Documents != "" {
				named[process.Documents] = file.Name
			}
		}
		if len(documents) > before {
			unread = append(unread, folder...)
		}
	}
	if len(documents) > 0 {
		report.add(documents, unread, &problems)
		named = nil
	}
	for _, path := range slices.Sorted(maps.Keys(named)) {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			report.Warnings = append(report.Warnings, Problem{
				File: named[path], Field: "documents", Found: path + notHere, Allowed: "a file or folder with documents",
			})
			continue
		}
		files, folder, err := readStable(path)
		problems.join(err)
		for _, file := range files {
			report.Files = append(report.Files, file.Name)
		}
		if err == nil {
			report.add(files, folder, &problems)
		}
	}
	slices.Sort(report.Files)
	slices.SortStableFunc(warnings, comparePlaces)
	report.Warnings = append(warnings, report.Warnings...)
	return report, problems.sorted()
}

// add validates a set of documents. The warnings are about its folder.
func (r *Report) add(files []File, warnings []Problem, problems *Problems) {
	documents, err := parseDocuments(files, warnings)
	problems.join(err)
	if err == nil {
		r.Documents = documents
		r.Warnings = append(r.Warnings, documents.Warnings...)
	}
}

// join adds an error of this package.
func (p *Problems) join(err error) {
	var more Problems
	if errors.As(err, &more) {
		for _, problem := range more {
			p.add(problem)
		}
	}
}

// isBootstrap reports whether a file's first YAML document is process settings.
func isBootstrap(file File) bool {
	var ignored Problems
	roots := parseYAML(file.Name, file.Data, &ignored)
	return len(roots) > 0 && resolve(roots[0]).Kind == yaml.MappingNode && !isDocument(roots[0]) && looksLikeBootstrap(roots[0])
}

package main

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/config"
)

func newValidateCommand() *cobra.Command {
	var as format
	command := &cobra.Command{
		Use:   "validate PATH...",
		Short: "Check settings and documents without an edge",
		Long: `Checks files as an edge would: each edge.yaml by itself, and all documents as one set.
PATH is a file, a folder with *.yaml, *.yml and *.json files, or - for standard input.
Given only edge.yaml, it also checks the documents named there, if they exist locally.

Prints each problem with file, line, column and field, and exits with 1 if there are any.
Likely mistakes are warnings. So are missing variables and files in edge.yaml, which may
exist where the edge runs. For each route that rewrites paths, it shows an example.`,
		Example: `  grayfed validate /etc/grayfed/edge.yaml
  grayfed validate edge.yaml documents/
  helm template my-routes | grayfed validate -
  grayfed validate -o json documents/ | jq .problems
  grayfed validate -o sarif documents/ > grayfed.sarif`,
		Args: argumentCount(1, math.MaxInt, "name files or folders: grayfed validate edge.yaml documents/"),
		RunE: func(cmd *cobra.Command, paths []string) error {
			report, err := config.Validate(withStdin(paths))
			v := newValidation(report, asProblems(err))
			if as == asSARIF {
				err = writeSARIF(cmd.OutOrStdout(), v.Problems, v.Warnings, nil)
			} else {
				err = as.print(cmd, v, v.text())
			}
			if err != nil {
				return err
			}
			if !v.Valid {
				return exitError{code: exitFailure}
			}
			return nil
		},
	}
	as.registerWithSARIF(command)
	return command
}

// asProblems returns the problems that an error holds. Any other error becomes one problem
// without a file, so that programs which read the output learn of every failure.
func asProblems(err error) config.Problems {
	if problems, ok := errors.AsType[config.Problems](err); ok || err == nil {
		return problems
	}
	return config.Problems{{Found: "an error (" + err.Error() + ")", Allowed: "no error"}}
}

// validation is what validate prints.
type validation struct {
	Valid bool     `json:"valid"`
	Files []string `json:"files"`
	Edges []string `json:"edges"` // the files that are settings
	// Numbers of documents by kind; 0 if the documents are invalid.
	Routes   int    `json:"routes"`
	Services int    `json:"services"`
	Releases int    `json:"releases"`
	Hash     string `json:"hash,omitempty"` // as edges show it
	// Rewrites are the routes that rewrite paths, each with a sample.
	Rewrites []rewritten      `json:"rewrites"`
	Problems []config.Problem `json:"problems"`
	Warnings []config.Problem `json:"warnings"`
}

// rewritten is a sample path of a route, before and after rewriting.
type rewritten struct {
	Route    string `json:"route"`
	Path     string `json:"path"`
	Upstream string `json:"upstream_path"`
}

func newValidation(report *config.Report, problems config.Problems) *validation {
	v := &validation{
		Valid:    len(problems) == 0,
		Files:    append([]string{}, report.Files...),
		Edges:    append([]string{}, report.Bootstraps...),
		Rewrites: []rewritten{},
		Problems: append([]config.Problem{}, problems...), Warnings: append([]config.Problem{}, report.Warnings...),
	}
	if d := report.Documents; d != nil {
		v.Routes, v.Services, v.Releases = len(d.Routes), len(d.Services), len(d.Releases)
		v.Hash = d.Hash
		for n := range d.Routes {
			if path, upstream, ok := d.Routes[n].SampleRewrite(); ok {
				v.Rewrites = append(v.Rewrites, rewritten{d.Routes[n].ID, path, upstream})
			}
		}
	}
	return v
}

func (v *validation) text() string {
	var text strings.Builder
	wrong := make(map[string]bool)
	for _, p := range v.Problems {
		fmt.Fprintln(&text, p)
		wrong[p.File] = true
	}
	for _, w := range v.Warnings {
		fmt.Fprintln(&text, "warning:", w)
	}
	for _, r := range v.Rewrites {
		if r.Path == r.Upstream {
			fmt.Fprintf(&text, "route %s: the rewrite leaves %s unchanged\n", r.Route, r.Path)
			continue
		}
		fmt.Fprintf(&text, "route %s: %s is rewritten to %s\n", r.Route, r.Path, r.Upstream)
	}
	summary := count(len(v.Problems), "problem") + " in " + count(len(wrong), "file")
	if v.Valid {
		summary = fmt.Sprintf("%s valid: %s, %s, %s, %s; %s", count(len(v.Files), "file"),
			count(len(v.Edges), "edge"), count(v.Routes, "route"), count(v.Services, "service"),
			count(v.Releases, "release"), count(len(v.Warnings), "warning"))
	}
	return text.String() + summary + "\n"
}

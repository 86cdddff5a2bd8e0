package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// changeReport is what a change prints as JSON or YAML, whether it succeeds or not.
type changeReport struct {
	ExitCode int              `json:"exit_code"`
	Error    string           `json:"error,omitempty"`
	Problems []config.Problem `json:"problems"`
	Plan     *api.Plan        `json:"plan,omitempty"`
	Progress *api.Progress    `json:"progress,omitempty"`
	// Risks are those that --accept must name, if the change was refused for them.
	Risks []api.Risk `json:"risks,omitempty"`
	// Conflict is the other change, with exit code 5.
	Conflict *federation.Generation `json:"conflict,omitempty"`
}

func configProblems(problems []api.FileProblem) []config.Problem {
	return collect(problems, func(p api.FileProblem) config.Problem { return config.Problem(p) })
}

// exitCodeOf returns the exit code for the error of a change.
func exitCodeOf(err error) int {
	if exit, ok := errors.AsType[exitError](err); ok {
		return exit.code
	}
	_, unreachable := errors.AsType[*api.UnreachableError](err)
	problem, answered := errors.AsType[*api.Problem](err)
	switch {
	case err == nil:
		return exitOK
	case unreachable, answered && problem.Status > http.StatusInternalServerError:
		return exitUnavailable
	case answered && (problem.Type == api.ProblemChanged || problem.Type == api.ProblemConflict || problem.Type == api.ProblemReleaseState):
		return exitConflict
	}
	return exitFailure
}

// plainError returns an edge's rejection of a change without the URL and the HTTP status. It keeps
// them where they help to find a wrong address or token.
func plainError(err error) error {
	problem, ok := errors.AsType[*api.Problem](err)
	switch {
	case !ok || problem.Type == api.ProblemBlank || problem.Type == api.ProblemToken:
		return err
	case problem.Type == api.ProblemRisk:
		return riskError(problem.Risks)
	case problem.Problems != nil:
		return config.Problems(configProblems(problem.Problems))
	case problem.Errors != nil:
		return fmt.Errorf("nothing was changed: %w", problem.Errors)
	case problem.Type == api.ProblemChanged && problem.Generation != nil && !problem.Generation.InProgress():
		return fmt.Errorf("%s; run the command again to see what it would change now", problem.Detail)
	case problem.Type == api.ProblemRole:
		return fmt.Errorf("forbidden (403), and nothing was changed: %s", problem.Detail)
	}
	return errors.New(cmp.Or(problem.Detail, problem.Title))
}

// finish prints the result in the format for programs, if there is one, and returns the error with
// its exit code. outcome may be nil.
func (c *change) finish(command *cobra.Command, outcome *api.Outcome, err error) error {
	report := changeReport{ExitCode: exitCodeOf(err), Problems: []config.Problem{}}
	if problem, ok := errors.AsType[*api.Problem](err); ok {
		report.Conflict, report.Risks = problem.Generation, problem.Risks
	}
	if outcome == nil { // later errors say what has become of the change
		err = plainError(err)
	}
	if err = c.advise(err); err != nil {
		report.Error = config.Summary(err)
	}
	if problems, ok := errors.AsType[config.Problems](err); ok {
		report.Problems = problems
	}
	var warnings []config.Problem
	var notes []sarifNote
	if outcome != nil {
		report.Plan, report.Progress = &outcome.Plan, outcome.Progress
		for _, w := range c.warnings {
			report.Plan.Warnings = append(report.Plan.Warnings, api.FileProblem(w))
		}
		warnings, notes = configProblems(report.Plan.Warnings), planNotes(report.Plan)
		warnings = append(warnings, collect(report.Plan.Risks, riskProblem)...)
		if c.exitCode && len(outcome.Plan.Differences) > 0 {
			report.ExitCode = exitDiffers
		}
	}
	var unprinted error
	if c.as == asSARIF {
		unprinted = writeSARIF(command.OutOrStdout(), asProblems(err), append(warnings, collect(report.Risks, riskProblem)...), notes)
	} else {
		unprinted = c.as.print(command, report, "")
	}
	if report.ExitCode == exitOK {
		return unprinted
	}
	if exit, ok := errors.AsType[exitError](err); ok {
		return exit
	}
	return exitError{report.ExitCode, err}
}

func planNotes(plan *api.Plan) []sarifNote {
	notes := collect(plan.Differences, func(d api.Difference) sarifNote {
		text := d.Document + " is " + d.Type
		if d.Type == api.Changed && d.Keys != nil {
			text += ": " + strings.Join(keyLines(&d), "; ")
		}
		return sarifNote{File: d.File, Line: d.Line, Text: text}
	})
	for _, r := range plan.Reroutes {
		notes = append(notes, sarifNote{Text: fmt.Sprintf("%s goes to %s instead of %s", r.Request, destinationText(r.After), destinationText(r.Before))})
	}
	return notes
}

// maxListed is how many differences and sample requests the text shows.
const maxListed = 200

// planText describes a plan for people.
func planText(plan *api.Plan, warnings []config.Problem) string {
	var text strings.Builder
	if plan.Generation == 0 {
		fmt.Fprintf(&text, "workspace %s is new\n", plan.Workspace)
	} else {
		fmt.Fprintf(&text, "workspace %s, at generation %d\n", plan.Workspace, plan.Generation)
	}
	if plan.Action != string(api.ActionApply) {
		fmt.Fprintln(&text, plan.Action)
	}
	counts := make(map[string]int)
	for n, d := range plan.Differences {
		// Removals are never left out.
		if counts[d.Type]++; n >= maxListed && d.Type != api.Removed {
			continue
		}
		fmt.Fprintf(&text, "%s %s", map[string]string{api.Added: "+", api.Changed: "~", api.Removed: "-"}[d.Type], d.Document)
		switch {
		case d.TextOnly:
			text.WriteString(" (only comments or layout)")
		case d.Workspace != "":
			text.WriteString(" (of workspace " + d.Workspace + ", which inherits the change)")
		}
		for _, line := range keyLines(&d) {
			text.WriteString("\n    " + line)
		}
		text.WriteByte('\n')
	}
	switch {
	case len(plan.Differences) == 0:
		text.WriteString("no differences\n")
	case len(plan.Differences) > maxListed:
		text.WriteString("... -o json lists all\n")
		fallthrough
	default:
		fmt.Fprintf(&text, "%d added, %d changed, %d removed\n", counts[api.Added], counts[api.Changed], counts[api.Removed])
	}
	if plan.Kept > 0 {
		fmt.Fprintf(&text, "not in the files, and kept without --prune: %s\n", andMore(strings.Join(plan.KeptExamples, ", "), plan.Kept-len(plan.KeptExamples)))
	}
	if plan.Rerouted > 0 {
		rows := collect(plan.Reroutes, func(r api.Reroute) []string {
			return []string{r.Request, destinationText(r.Before), destinationText(r.After)}
		})
		fmt.Fprintf(&text, "\n%s would go elsewhere:\n%s", count(plan.Rerouted, "sample request"), formatTable([]string{"REQUEST", "BEFORE", "AFTER"}, rows, ""))
	}
	for _, warning := range slices.Concat(warnings, configProblems(plan.Warnings)) {
		fmt.Fprintln(&text, "warning:", warning)
	}
	if len(plan.Risks) > 0 {
		fmt.Fprintf(&text, "\n%s\n", risksText(plan.Risks))
	}
	return printableLines(text.String())
}

func andMore(text string, more int) string {
	if more > 0 {
		return fmt.Sprintf("%s and %d more", text, more)
	}
	return text
}

func keyLines(d *api.Difference) []string {
	value := func(v any) string {
		if v == nil {
			return "(unset)"
		}
		return firstLine(valueText(api.Setting{Value: v}), 1000)
	}
	return collect(d.Keys, func(k api.KeyChange) string {
		switch d.Type {
		case api.Changed:
			return k.Key + ": " + value(k.From) + " -> " + value(k.To)
		case api.Removed:
			return k.Key + ": " + value(k.From)
		}
		return k.Key + ": " + value(k.To)
	})
}

func destinationText(d api.Destination) string {
	if d.Route == "" {
		return "no route"
	}
	text := strings.TrimSpace("route " + d.Route + ": " + d.Service + " " + d.Subset)
	if d.Path != "" {
		text += " as " + d.Path
	}
	if d.Auth != "" {
		text += " (auth: " + d.Auth + ")"
	}
	return text
}

// progressText describes a generation in progress.
func progressText(p *api.Progress) string {
	if p.State == federation.GenerationTrial {
		return "zone " + p.Zone + ": " + p.Comparison
	}
	return fmt.Sprintf("generation %d is %s, waiting for %s", p.Number, p.State, cmp.Or(strings.Join(api.EdgesThatAre(api.EdgeWaiting, "", p.Edges), ", "), "etcd"))
}

// resultText says what the edges run after a generation is done.
func resultText(p *api.Progress, took time.Duration) string {
	active, _ := p.ActiveIn("")
	text := fmt.Sprintf("generation %d is active", active)
	if active == 0 {
		text = "the workspace is empty"
	}
	if p.State == federation.GenerationReverted {
		text += " again"
	} else if p.Reason != "" {
		text = p.Reason + "\n" + text
	}
	if len(p.Edges) > 0 {
		text += " on " + count(len(api.EdgesThatAre(api.EdgeCurrent, "", p.Edges)), "edge")
	}
	text += fmt.Sprintf(", after %s\n", took.Round(time.Millisecond))
	for _, line := range edgeNotes(p.Edges) {
		text += line + "\n"
	}
	return text
}

// edgeNotes returns a line for each edge that does not run what the pointer says.
func edgeNotes(edges []api.EdgeProgress) (lines []string) {
	for _, e := range edges {
		if note := map[string]string{
			api.EdgeDown:     "is down, and catches up when it is back",
			api.EdgeFolder:   "reads its documents from files, and does not get changes",
			api.EdgeWaiting:  fmt.Sprintf("has not confirmed the newest generation; it last reported %d", e.Generation),
			api.EdgeRejected: fmt.Sprintf("keeps generation %d: %s", e.Generation, e.Error),
			api.EdgeHeld:     fmt.Sprintf("keeps generation %d: %s", e.Generation, e.Error),
		}[e.Status]; note != "" {
			lines = append(lines, "edge "+e.Edge+" "+note)
		}
	}
	return lines
}

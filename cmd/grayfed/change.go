package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// changeTimeout limits a call that plans or writes. Decoding 100,000 new routes takes about 30 s.
const changeTimeout = 2 * time.Minute

// change is a command that proposes a change of a workspace.
type change struct {
	workspaceConnection
	api.Proposal
	action api.Action
	as     format

	paths                 []string
	requestsFile          string
	commitTime            string
	dryRun, yes, exitCode bool
	warnings              []config.Problem // about the files
}

// run proposes the change and waits for it. It returns what is known even with an error.
func (c *change) run(command *cobra.Command, client *api.Client) (*api.Outcome, error) {
	ctx := command.Context()
	if err := c.prepare(ctx); err != nil {
		return nil, err
	}
	asks := c.asks(command)
	if c.dryRun || asks {
		outcome, err := client.Propose(ctx, c.workspace(), api.ActionDiff, c.Proposal)
		if err != nil {
			return nil, err
		}
		c.say(command, "%s", planText(&outcome.Plan, c.warnings))
		if c.dryRun || len(outcome.Plan.Differences) == 0 && c.action == api.ActionApply {
			return outcome, nil
		}
		question, risks := "Make this change", c.unaccepted(outcome.Plan.Risks)
		if risks != nil {
			question += ", and accept the risk of " + strings.ReplaceAll(risks.String(), ",", " and ")
		}
		if !confirm(command, question) {
			return outcome, errors.New("cancelled, nothing was changed")
		}
		c.Accept = append(c.Accept, risks...)
		c.IfGeneration = &outcome.Plan.Generation
	}
	began := time.Now()
	outcome, err := client.Propose(ctx, c.workspace(), c.action, c.Proposal)
	if isInDoubt(err) {
		return nil, fmt.Errorf("%w; grayfed history shows whether the change was written", err)
	} else if err != nil {
		return nil, err
	}
	if !asks {
		c.say(command, "%s", planText(&outcome.Plan, c.warnings))
	}
	if outcome.Progress == nil {
		return outcome, nil
	}
	return outcome, c.follow(command, client, outcome, began)
}

// isInDoubt reports whether a request failed without a response, after it may have reached the edge.
func isInDoubt(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return false
	}
	_, unanswered := errors.AsType[*api.UnreachableError](err)
	return unanswered || errors.Is(err, context.Canceled)
}

// prepare reads the files and fills in who makes the change.
func (c *change) prepare(ctx context.Context) (err error) {
	if c.commitTime != "" {
		if c.CommitTime, err = time.Parse(time.RFC3339, c.commitTime); err != nil {
			return usageError(fmt.Errorf("--commit-time: found %q, allowed a time such as 2026-03-02T09:14:00Z", c.commitTime))
		}
	}
	if c.requestsFile != "" {
		if c.Requests, err = readRequests(c.requestsFile); err != nil {
			return err
		}
	}
	// Nearly all that the command allocates is copies of the files, which it needs until it exits.
	debug.SetGCPercent(800)
	var files []config.File
	if files, c.warnings, err = config.ReadFiles(withStdin(c.paths)); err != nil {
		return err
	}
	for _, file := range files {
		c.Files = append(c.Files, api.File{Name: file.Name, Content: string(file.Data)})
	}
	if !c.dryRun {
		c.Origin = completeOrigin(ctx, c.Origin, c.paths)
	}
	return nil
}

// follow waits until a generation is done, and keeps outcome.Progress up to date. If the edge
// stops answering, it asks the others in GRAYFED_EDGE.
func (c *change) follow(command *cobra.Command, client *api.Client, outcome *api.Outcome, began time.Time) error {
	ctx, p := command.Context(), outcome.Progress
	cancelled := p.State == federation.GenerationReverted // by this rollback
	clients, answered, told := c.withOthers(client), time.Now(), ""
	var toldAt time.Time
	if p.State == federation.GenerationTrial {
		c.say(command, "\ngeneration %d runs in zone %s for %s; grayfed rollback ends the trial\n", p.Number, p.Zone, time.Duration(p.For))
	}
	for n := 0; !p.Done; {
		next, err := clients[n%len(clients)].Progress(ctx, p.Workspace, p.Number, time.Second)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("stopped waiting; the edges still apply or revert generation %d, and grayfed rollback takes it back", p.Number)
		case err != nil && (exitCodeOf(err) != exitUnavailable || time.Since(answered) > callTimeout):
			return fmt.Errorf("generation %d is written, and grayfed history shows how it ends: %w", p.Number, err)
		case err != nil:
			n++
			wait.Sleep(ctx, 100*time.Millisecond)
			continue
		case next.ID != p.ID:
			return exitError{exitConflict, fmt.Errorf("etcd has lost generation %d, and has another with that number", p.Number)}
		}
		p, outcome.Progress, answered = next, next, time.Now()
		if line := progressText(p); !p.Done && line != told && time.Since(toldAt) >= 10*time.Second {
			c.say(command, "%s\n", line)
			told, toldAt = line, time.Now()
		}
	}
	if p.State != federation.GenerationApplied && !cancelled {
		return exitError{exitReverted, fmt.Errorf("generation %d was reverted: %s\n%s", p.Number, p.Reason, strings.TrimSpace(resultText(p, time.Since(began))))}
	}
	c.say(command, "\n%s", resultText(p, time.Since(began)))
	if p.Silent != nil && !c.KeepOnTimeout {
		return exitError{exitUnavailable, fmt.Errorf("edge %s did not confirm generation %d within %s", strings.Join(p.Silent, ", "), p.Number, time.Duration(p.Timeout))}
	}
	return nil
}

// say prints text for people. With another output format it goes to standard error, and only if
// somebody is to be asked.
func (c *change) say(command *cobra.Command, format string, args ...any) {
	if c.as.String() == string(asTable) {
		_, _ = fmt.Fprintf(command.OutOrStdout(), format, args...)
	} else if c.asks(command) {
		_, _ = fmt.Fprintf(command.ErrOrStderr(), format, args...)
	}
}

// asks reports whether the command asks before it changes anything.
func (c *change) asks(command *cobra.Command) bool {
	return !c.dryRun && !c.yes && isTerminal(command.InOrStdin())
}

func isTerminal(in any) bool {
	file, ok := in.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(file.Fd()), unix.TCGETS)
	return err == nil
}

func confirm(command *cobra.Command, question string) bool {
	_, _ = fmt.Fprintf(command.ErrOrStderr(), "\n%s? [y/N] ", printableLines(question))
	answer := make(chan string, 1)
	go func() { // it ends with the process if Ctrl-C comes first
		line, _ := bufio.NewReader(command.InOrStdin()).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case text := <-answer:
		return text == "y" || text == "yes"
	case <-command.Context().Done():
		return false
	}
}

package main

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

const changeExitCodes = `Exit codes: 0 success, 1 invalid documents or another failure, 2 invalid flags, 4 there are
differences (only with --exit-code), 5 somebody else has changed the workspace or is changing it,
6 the change was reverted, 7 an edge or etcd is unavailable.`

func newApplyCommand() *cobra.Command {
	c := &change{action: api.ActionApply}
	command := &cobra.Command{
		Use:   "apply -f PATH...",
		Short: "Change the documents of all edges, or of none",
		Long: `Adds the documents in the files to a workspace, and replaces those with the same kind and name.
It validates them as the edges do, shows the difference, asks if it runs in a terminal, and waits
until every living edge runs the change. If an edge rejects it or does not confirm it in time,
all edges go back to the previous generation. The edges need documents: etcd in edge.yaml.

With --zone, one zone runs the change first. If its errors or latency get worse than before and
than in the other zones, the change is reverted. The edges finish a trial by themselves.

Some valid changes hurt unless they are meant. The plan lists them as risks. In a terminal, a yes
accepts them. Otherwise, and with --yes, --accept must name each kind:

  older-baseline   a Service document brings back a baseline that a release has replaced
  no-instances     a release with steps selects none of a service's instances
  skipped-steps    a Service document names the subset of a release in progress as its baseline
  moved-users      a release in progress identifies users differently, so some change sides
  unprotected      requests that needed credentials go to a route without auth

In a Git checkout without local changes to the files, the history records the last commit.

` + changeExitCodes,
		Example: `  grayfed apply -f documents/ --prune
  grayfed apply -f orders.yaml --workspace shop -m 'raise the timeout of orders'
  grayfed apply -f documents/ --zone az1 --for 2m
  grayfed apply -f documents/ --yes --accept no-instances
  grayfed apply -f documents/ --dry-run -o sarif`,
	}
	c.registerFiles(command)
	c.registerRollout(command)
	command.Flags().BoolVar(&c.KeepOnTimeout, "keep-on-timeout", false, "keep the change even if some edges do not confirm it in time")
	command.Flags().StringVar(&c.Commit, "commit", "", "Git commit of the files (default: the last one of their checkout)")
	command.Flags().StringVar(&c.commitTime, "commit-time", "", "time of that commit, in RFC 3339")
	c.registerAccept(command)
	complete(command, "commit", cobra.NoFileCompletions)
	complete(command, "commit-time", cobra.NoFileCompletions)
	return c.attachTo(command)
}

func newDiffCommand() *cobra.Command {
	c := &change{action: api.ActionApply, dryRun: true}
	command := &cobra.Command{
		Use:   "diff -f PATH...",
		Short: "Show what apply would change",
		Long: `Validates documents together with all workspaces, and shows which would be added, changed and
removed, and which sample requests would go elsewhere. It is the same as apply --dry-run.

The samples are made from the routes. --requests adds your own, one per line:
  POST shop.example.com/orders?draft=1 x-release-tag:v2-beta

` + changeExitCodes,
		Example: `  grayfed diff -f documents/ --prune
  grayfed diff -f documents/ --prune --exit-code -o json`,
	}
	c.registerFiles(command)
	return c.attachTo(command)
}

func newRollbackCommand() *cobra.Command {
	c := &change{action: api.ActionRollback, Proposal: api.Proposal{Rollback: true}}
	command := &cobra.Command{
		Use:   "rollback [GENERATION]",
		Short: "Go back to earlier documents on all edges",
		Long: `Makes the documents of an earlier generation the newest one. Without GENERATION, it takes back
the newest change, also one that is still in progress. Secrets stay as they are.
A rollback is kept even if some edges do not confirm it in time. If it brings back a baseline that
a release has replaced, it asks first, or needs --accept older-baseline.

` + changeExitCodes,
		Example:           "  grayfed rollback\n  grayfed rollback 7 --workspace shop --dry-run",
		Args:              argumentCount(0, 1, "name one generation, or none for the previous one"),
		ValidArgsFunction: cobra.NoFileCompletions,
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			if len(args) == 0 {
				return nil
			}
			if c.To, err = strconv.ParseInt(args[0], 10, 64); err != nil || c.To < 1 {
				return usageError(fmt.Errorf("found %q, allowed a generation from grayfed history", args[0]))
			}
			return nil
		},
	}
	c.registerRollout(command)
	c.registerAccept(command)
	return c.attachTo(command)
}

func newResolveCommand() *cobra.Command {
	c := &change{action: api.ActionResolve}
	command := &cobra.Command{
		Use:   "resolve --use edges|etcd",
		Short: "Decide between the edges and etcd after a restore",
		Long: `If etcd was restored from a backup, edges keep their newer documents and secrets, and accept no
change of the workspace. They also keep their documents if a pointer or bundle in etcd is broken.
grayfed get workspaces shows that. This command ends it with a new generation. It shows the
difference first, and asks if it runs in a terminal.

  --use edges   writes what this edge runs to etcd
  --use etcd    has all edges run what etcd has; their newer documents and secrets are lost

` + changeExitCodes,
		Example: "  grayfed resolve --use edges\n  grayfed resolve --use etcd --workspace shop --dry-run",
		Args:    noArguments,
		PreRunE: func(*cobra.Command, []string) error {
			if c.Use != "edges" && c.Use != "etcd" {
				return usageError(errors.New("choose --use edges or --use etcd"))
			}
			return nil
		},
	}
	command.Flags().StringVar(&c.Use, "use", "", "whose documents and secrets to use: edges or etcd")
	completeWords(command, "use", "edges", "etcd")
	c.registerCommon(command)
	return c.attachTo(command)
}

func (c *change) registerFiles(command *cobra.Command) {
	flags := command.Flags()
	flags.StringArrayVarP(&c.paths, "filename", "f", nil, "file or folder with documents, or - for standard input; more may follow")
	flags.BoolVar(&c.Prune, "prune", false, "remove the workspace's documents that are not in the files")
	flags.StringVar(&c.requestsFile, "requests", "", "file with sample requests, one per line: [METHOD] [HOST]/PATH [HEADER:VALUE...]")
	flags.BoolVar(&c.exitCode, "exit-code", false, "in a dry run, exit with 4 if there are differences")
	completeFiles(command, "filename", "yaml", "yml", "json")
	completeFiles(command, "requests")
	command.PreRunE = func(_ *cobra.Command, args []string) error {
		if c.paths == nil {
			return usageError(fmt.Errorf("name the documents: %s -f documents/", command.CommandPath()))
		}
		if c.exitCode && !c.dryRun {
			return usageError(errors.New("--exit-code needs --dry-run"))
		}
		c.paths = append(c.paths, args...) // as from -f *.yaml
		return nil
	}
}

func (c *change) registerCommon(command *cobra.Command) {
	command.Flags().BoolVar(&c.dryRun, "dry-run", false, "show the difference and change nothing")
	command.Flags().BoolVarP(&c.yes, "yes", "y", false, "do not ask")
	command.Flags().StringVarP(&c.Message, "message", "m", "", "why, for the history")
	command.Flags().StringVar(&c.Author, "author", "", "who, for the history (default: the author of the Git commit, else the user)")
	complete(command, "message", cobra.NoFileCompletions)
	complete(command, "author", cobra.NoFileCompletions)
}

func (c *change) registerRollout(command *cobra.Command) {
	c.registerCommon(command)
	flags := command.Flags()
	flags.StringVar(&c.Zone, "zone", "", "zone that runs the change first, as a trial")
	flags.DurationVar((*time.Duration)(&c.For), "for", 2*time.Minute, "length of the trial")
	flags.IntVar(&c.MinRequests, "min-requests", 0, "revert a trial whose zone got fewer requests than this")
	flags.DurationVar((*time.Duration)(&c.Timeout), "timeout", api.DefaultRolloutTimeout, "how long edges have to confirm the change")
	for _, flag := range []string{"zone", "for", "min-requests", "timeout"} {
		complete(command, flag, cobra.NoFileCompletions)
	}
}

// attachTo adds the flags that all changes have, and makes the command run c.
func (c *change) attachTo(command *cobra.Command) *cobra.Command {
	c.as.registerWithSARIF(command)
	c.registerWorkspace(command)
	c.timeout = changeTimeout
	c.attach(command, func(client *api.Client, _ []string) error {
		if c.Zone == "" && (command.Flags().Changed("for") || c.MinRequests != 0) {
			return usageError(errors.New("--for and --min-requests need --zone"))
		} else if c.Zone == "" {
			c.For = 0
		}
		outcome, err := c.run(command, client)
		return c.finish(command, outcome, err)
	})
	return command
}

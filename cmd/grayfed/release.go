package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/cmd/grayfed/releaseview"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

const releaseExitCodes = `Exit codes: 0 success, 1 failure, 2 invalid flags, 5 the command does not fit the release's state,
6 the watched release was aborted, 7 an edge or etcd is unavailable.`

const watchHelp = `--watch follows the release until it is complete or aborted: as a live view in a terminal, and
otherwise with one line, or one JSON object, per change. If its edge stops answering, it asks the
others in GRAYFED_EDGE. The release continues without it.

`

func newReleaseCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "release status|start|promote|pause|resume|abort|tag",
		Short: "Give a release to more and more users, or take it back",
		Long: `A release with steps goes to a growing share of users, the same users in all zones. The edges
compare its errors and slow answers with the baseline's, take the steps by themselves, and abort
it if it does harm. Applying a Release document starts nothing: grayfed release start does.

` + releaseExitCodes,
		Example: `  grayfed release start v2-beta --watch
  grayfed release status
  grayfed release abort v2-beta -m 'checkout fails'`,
		Args: knownCommand,
		RunE: func(*cobra.Command, []string) error {
			return usageError(errors.New("name what to do: status, start, promote, pause, resume, abort or tag"))
		},
	}
	command.AddCommand(
		releaseSubcommand("", &cobra.Command{
			Use: "status [NAME]", Short: "Show how far a release has come, or list all",
			Long: `Shows a release's phase and steps, what it waits for, its canaries beside the baseline, and its
latest changes. Without NAME, it lists all releases. The odds of harm say how strong the evidence is
that the canaries are worse than the document tolerates. At 1000 to 1, the edges abort the release.

` + watchHelp,
			Example: "  grayfed release status\n  grayfed release status v2-beta --watch\n  grayfed release status v2-beta -o json | jq .status.history",
		}),
		releaseSubcommand(rollout.CommandStart, &cobra.Command{
			Use: "start NAME", Short: "Begin a release at its first step",
			Long: `Begins a release. Its first step begins as soon as it has the healthy instances that it needs.
After an abort, start begins again at the first step, and the release's tag works again.

` + watchHelp,
			Example: "  grayfed release start v2-beta --watch\n  grayfed release start v2-beta -m 'new checkout'",
		}),
		releaseSubcommand(rollout.CommandPromote, &cobra.Command{
			Use: "promote NAME", Short: "Go to the next step now",
			Long: `Ends the current step without waiting for its time or for more evidence. Each call goes one step
further, so look at the status before you repeat it. A paused release runs again afterwards.

` + watchHelp,
			Example: "  grayfed release promote v2-beta\n  grayfed release promote v2-beta --full -m 'urgent fix'",
		}),
		releaseSubcommand(rollout.CommandPause, &cobra.Command{
			Use: "pause NAME", Short: "Stay at the current percentage",
			Long:    "Keeps a release at its percentage. Its users keep it, and the analysis can still abort it.\n\n",
			Example: "  grayfed release pause v2-beta -m 'until the morning'",
		}),
		releaseSubcommand(rollout.CommandResume, &cobra.Command{
			Use: "resume NAME", Short: "Continue a paused release",
			Long:    "Continues a paused release. The pause does not count towards the step's time.\n\n" + watchHelp,
			Example: "  grayfed release resume v2-beta --watch",
		}),
		releaseSubcommand(rollout.CommandAbort, &cobra.Command{
			Use: "abort NAME", Short: "Take a release back from all users",
			Long: `Takes a release back from all users and from requests with its tag, in every phase, and also when
etcd is down. It is safe to repeat. If the release is complete, the old baseline comes back, unless
the Service document already names the new one, the old one has no healthy instance, or the documents
differ between edges or are on trial. --force overrules all but the first. If users still get the
release for such a reason, it says so and exits with 5.

Without --edge, it goes to all edges in GRAYFED_EDGE at once, and one is enough. It then waits up to
2 s for the other edges and for etcd. If a living edge has not confirmed it by then, it exits with 7.

`,
			Example: "  grayfed release abort v2-beta -m 'checkout fails'",
		}),
		newReleaseTagCommand(),
	)
	return command
}

// releaseCall is one run of a subcommand of release.
type releaseCall struct {
	connection
	api.ReleaseCommand
	command *cobra.Command
	verb    rollout.Command // "" for status
	name    string
	as      format
	watches bool
}

// releaseSubcommand adds flags and behaviour to the help texts in command.
func releaseSubcommand(verb rollout.Command, command *cobra.Command) *cobra.Command {
	c, flags := &releaseCall{command: command, verb: verb}, command.Flags()
	command.Long += releaseExitCodes
	command.ValidArgsFunction = firstArgument(c.live(releaseNames))
	command.Args = argumentCount(0, 1, "name one release, or none for all")
	if verb != "" {
		command.Args = argumentCount(1, 1, "name one release; grayfed release status lists them")
		flags.StringVarP(&c.Reason, "reason", "m", "", "why, for the history")
		flags.StringVar(&c.Author, "author", "", "who, for the history (default: the user)")
		complete(command, "reason", cobra.NoFileCompletions)
		complete(command, "author", cobra.NoFileCompletions)
	}
	if verb == rollout.CommandPromote {
		flags.BoolVar(&c.Full, "full", false, "skip all remaining steps")
	}
	if verb == rollout.CommandAbort {
		flags.BoolVar(&c.Force, "force", false, "take back a complete release even if its old baseline has no healthy instance")
	}
	if verb != rollout.CommandPause && verb != rollout.CommandAbort {
		flags.BoolVar(&c.watches, "watch", false, "follow the release until it is complete or aborted")
	}
	c.as.register(command)
	c.attach(command, func(client *api.Client, args []string) error {
		edges := c.withOthers(client)
		defer closeAll(edges)
		if len(args) == 0 {
			return c.list(command.Context(), edges)
		}
		if c.name = args[0]; !federation.ValidName(c.name) {
			return usageError(fmt.Errorf("found %q, allowed the name of a release; grayfed release status lists them", c.name))
		}
		return c.run(command.Context(), edges)
	})
	return command
}

func closeAll(clients []*api.Client) {
	for _, client := range clients {
		client.Close()
	}
}

func (c *releaseCall) list(ctx context.Context, edges []*api.Client) error {
	if c.watches {
		return usageError(errors.New("--watch needs the name of a release"))
	}
	list, err := askInTurn(ctx, edges, func(ctx context.Context, edge *api.Client) (*api.Releases, error) { return edge.Releases(ctx) })
	if err != nil {
		return c.failure(err)
	}
	return c.as.print(c.command, list, releasesTable(list))
}

func (c *releaseCall) run(ctx context.Context, edges []*api.Client) (err error) {
	origin := completeOrigin(ctx, federation.Origin{Author: c.Author}, nil)
	c.Author, c.Reason = origin.Author, firstLine(c.Reason, rollout.MaxText)
	var release *api.Release
	switch c.verb {
	case rollout.CommandAbort:
		return c.abort(ctx, edges)
	case "":
		release, err = askInTurn(ctx, edges, c.read)
	default:
		release, err = c.sendOnce(ctx, edges)
	}
	switch {
	case err != nil:
		return c.failure(err)
	case c.watches && (c.verb == "" || release.Status.Phase != rollout.Idle): // a release without steps has no end
		return c.watch(ctx, edges, release)
	}
	width, _ := terminalSize(c.command.OutOrStdout())
	return c.as.print(c.command, release, releaseview.Page(release, time.Now(), width))
}

func (c *releaseCall) read(ctx context.Context, edge *api.Client) (*api.Release, error) {
	return edge.Release(ctx, c.name)
}

func (c *releaseCall) send(ctx context.Context, edge *api.Client) (*api.Release, error) {
	return edge.CommandRelease(ctx, c.name, c.verb, c.ReleaseCommand)
}

// sendOnce sends the command to the first edge that accepts a connection. It never sends it again,
// because a repeated promote would skip a step.
func (c *releaseCall) sendOnce(ctx context.Context, edges []*api.Client) (release *api.Release, err error) {
	for _, edge := range edges {
		release, err = c.send(ctx, edge)
		if problem, ok := errors.AsType[*api.Problem](err); isInDoubt(err) || ok && problem.Type == api.ProblemInDoubt {
			return nil, exitError{exitCodeOf(err), fmt.Errorf("%w; %s may have taken effect, so look at grayfed release status %s before you repeat it", plainError(err), c.verb, c.name)}
		}
		if _, unreachable := errors.AsType[*api.UnreachableError](err); !unreachable {
			break
		}
	}
	return release, err
}

// patience is how long a read waits for an edge if another edge can be asked.
const patience = 2 * time.Second

// askInTurn reads from the first edge that is available, and moves that edge to the front.
func askInTurn[T any](ctx context.Context, edges []*api.Client, read func(context.Context, *api.Client) (T, error)) (value T, err error) {
	for n, edge := range edges {
		limited, cancel := context.WithCancel(ctx)
		timer := time.AfterFunc(patience, cancel)
		if n == len(edges)-1 {
			timer.Stop()
		}
		value, err = read(limited, edge)
		late := limited.Err() != nil && err != nil
		timer.Stop()
		cancel()
		if !late && exitCodeOf(err) != exitUnavailable {
			edges[0], edges[n] = edge, edges[0]
			break
		}
	}
	return value, err
}

// failure returns an error with its exit code, and with the hints that fit.
func (c *releaseCall) failure(err error) error {
	if exit, ok := errors.AsType[exitError](err); ok {
		return exit
	}
	return exitError{exitCodeOf(err), c.advise(plainError(err))}
}

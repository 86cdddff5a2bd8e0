package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func newHistoryCommand() *cobra.Command {
	var in workspaceConnection
	command := &cobra.Command{
		Use:   "history [instances]",
		Short: "Show who changed the documents or the instances, and when",
		Long: `Lists the generations of a workspace, the newest first. * marks the active one. How many are
kept is set by history in edge.yaml.`,
		Example: "  grayfed history\n  grayfed history --workspace payments -o json\n  grayfed history instances user-service",
		Args:    knownCommand,
	}
	in.registerWorkspace(command)
	limit := command.Flags().Int("limit", api.DefaultHistoryLimit, fmt.Sprintf("number of generations to list, at most %d", api.MaxHistoryLimit))
	complete(command, "limit", cobra.NoFileCompletions)
	command.AddCommand(newInstanceHistoryCommand())
	return query(command, &in.connection, func(client *api.Client, ctx context.Context) (*api.History, error) {
		return client.History(ctx, in.workspace(), *limit)
	}, func(h *api.History) string { return generationsTable(in.workspace(), h) })
}

func generationsTable(workspace string, history *api.History) string {
	var active int64
	if len(history.Generations) > 0 {
		active, _ = history.Generations[0].ActiveIn("")
	}
	var notes strings.Builder
	rows := collect(history.Generations, func(g federation.Generation) []string {
		number := strconv.FormatInt(g.Number, 10)
		if g.Number == active {
			number += "*"
		}
		if g.State == federation.GenerationReverted {
			fmt.Fprintf(&notes, "%d was reverted: %s\n", g.Number, g.Reason)
		}
		return []string{
			number, g.Time.UTC().Format(time.RFC3339), stateOf(&g), g.Action, fmt.Sprintf("+%d ~%d -%d", g.Added, g.Changed, g.Removed),
			cmp.Or(g.Author, g.Client), short(g.Commit), g.Message,
		}
	})
	if history.More {
		notes.WriteString("There are older generations: raise --limit.\n")
	}
	head := []string{"GENERATION", "TIME", "STATE", "ACTION", "DOCUMENTS", "AUTHOR", "COMMIT", "MESSAGE"}
	return formatTable(head, rows, "workspace "+workspace+" has no generation; grayfed get workspaces lists the others") + notes.String()
}

func stateOf(g *federation.Generation) string {
	if g.State == federation.GenerationTrial {
		return "trial in " + g.Zone
	}
	return string(g.State)
}

func newInstanceHistoryCommand() *cobra.Command {
	var to connection
	command := &cobra.Command{
		Use:   "instances [SERVICE[/ID]]",
		Short: "List the changes of instances, the newest first",
		Long: `Lists who registered, changed, adopted or removed instances, at any edge. etcd has the last
change of each instance, until two days after its removal. It has earlier changes until they
are compacted: see etcd.compaction_retention in edge.yaml.`,
		Example:           "  grayfed history instances\n  grayfed history instances user-service/az1-v1 -o json",
		Aliases:           []string{"instance"},
		Args:              argumentCount(0, 1, "name one SERVICE or SERVICE/ID, or none for all"),
		ValidArgsFunction: firstArgument(to.live(instanceKeys)),
	}
	limit := command.Flags().Int("limit", api.DefaultHistoryLimit, fmt.Sprintf("number of changes to list, at most %d", api.MaxHistoryLimit))
	complete(command, "limit", cobra.NoFileCompletions)
	return query(command, &to, func(client *api.Client, ctx context.Context) (*federation.InstanceHistory, error) {
		name := command.Flags().Arg(0)
		service, id, _ := strings.Cut(name, "/")
		if name != "" && !federation.ValidName(service) || id != "" && !federation.ValidName(id) {
			return nil, usageError(fmt.Errorf("found %q, allowed SERVICE or SERVICE/ID", name))
		}
		return client.InstanceHistory(ctx, federation.Key{Service: service, ID: id}, *limit)
	}, historyTable)
}

func historyTable(history *federation.InstanceHistory) string {
	var notes string
	rows := collect(history.Changes, func(c federation.InstanceChange) []string {
		revision, at := strconv.FormatInt(c.Revision, 10), ""
		if c.EarlierCompacted {
			revision, notes = revision+"*", "* etcd has compacted the earlier changes of this instance.\n"
		}
		if !c.Time.IsZero() {
			at = c.Time.UTC().Format(time.RFC3339)
		}
		if c.Removed {
			c.Action = cmp.Or(c.Action, "remove")
		}
		return []string{revision, at, c.String(), c.Action, c.Author, c.Edge, c.Version, c.Address}
	})
	if history.More {
		notes += "There are older changes: raise --limit, or name a service or an instance.\n"
	}
	return formatTable([]string{"REVISION", "TIME", "INSTANCE", "ACTION", "AUTHOR", "EDGE", "VERSION", "ADDRESS"}, rows, "No matching instance. The argument is SERVICE or SERVICE/ID.") + notes
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func newHistoryCommand() *cobra.Command {
	command := &cobra.Command{
		Use:     "history instances",
		Short:   "Show who changed what, and when",
		Example: "  grayfed history instances user-service",
		Args:    knownCommand,
		RunE: func(*cobra.Command, []string) error {
			return usageError(errors.New("name the history to show: instances"))
		},
	}
	command.AddCommand(newInstanceHistoryCommand())
	return command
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

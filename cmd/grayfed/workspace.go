package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

// workspaceConnection is a connection for the commands that work on one workspace.
type workspaceConnection struct {
	connection
	name string
}

func (c *workspaceConnection) registerWorkspace(command *cobra.Command) {
	command.Flags().StringVarP(&c.name, "workspace", "w", "", "name of the workspace (default: $"+workspaceEnv+", else "+api.DefaultWorkspace+")")
	complete(command, "workspace", c.live(func(ctx context.Context, client *api.Client, _ string) ([]string, error) {
		list, err := client.Workspaces(ctx)
		if err != nil {
			return nil, err
		}
		return collect(list.Workspaces, func(w api.Workspace) string { return w.Name }), nil
	}))
}

func (c *workspaceConnection) workspace() string {
	return cmp.Or(c.name, os.Getenv(workspaceEnv), api.DefaultWorkspace)
}

// withOthers returns a client, followed by clients for the other edges in GRAYFED_EDGE.
func (c *connection) withOthers(client *api.Client) []*api.Client {
	clients := []*api.Client{client}
	for _, url := range edgesFromEnv()[1:] {
		if other, err := (&connection{credentials: c.credentials, edge: url}).client(callTimeout); err == nil && c.edge == "" {
			clients = append(clients, other)
		}
	}
	return clients
}

func newGetWorkspacesCommand() *cobra.Command {
	return query(&cobra.Command{
		Use: "workspaces", Short: "List the workspaces, and which edges run their newest generation", Aliases: []string{"workspace", "ws"}, Args: noArguments,
		Example: "  grayfed get workspaces",
	}, new(connection), (*api.Client).Workspaces, workspacesTable)
}

func workspacesTable(list *api.Workspaces) string {
	var notes strings.Builder
	rows := collect(list.Workspaces, func(w api.Workspace) []string {
		g, newest, at := &w.Newest, "", ""
		if g.Number != 0 {
			newest, at = fmt.Sprint(g.Number, " ", stateOf(&g.Generation)), g.Time.UTC().Format(time.RFC3339)
		}
		if g.Comparison != "" {
			fmt.Fprintf(&notes, "%s: %s\n", w.Name, progressText(g))
		}
		for _, line := range edgeNotes(g.Edges) {
			fmt.Fprintf(&notes, "%s: %s\n", w.Name, line)
		}
		return []string{
			w.Name, strconv.FormatInt(w.Generation, 10), short(w.Bundle), strconv.Itoa(w.Documents), newest,
			fmt.Sprintf("%d of %d", len(api.EdgesThatAre(api.EdgeCurrent, "", g.Edges)), len(g.Edges)), at, g.Author,
		}
	})
	head := []string{"WORKSPACE", "GENERATION", "BUNDLE", "DOCUMENTS", "NEWEST", "EDGES", "TIME", "AUTHOR"}
	return formatTable(head, rows, "there is no workspace yet; grayfed apply creates one") + notes.String()
}

func newGetDocumentsCommand() *cobra.Command {
	var (
		in         workspaceConnection
		as         format
		all        bool
		generation int64
	)
	command := &cobra.Command{
		Use:   "documents [KIND/NAME...]",
		Short: "List the active documents, or print them for grayfed apply",
		Long: `Lists the documents of a workspace that the edge runs. With -o yaml it prints them as they were
written, so that grayfed apply takes them again.`,
		Example: `  grayfed get documents -o yaml > documents.yaml
  grayfed get documents Route/users --generation 7 -o yaml
  grayfed get documents --all-workspaces`,
		Aliases:           []string{"document", "docs"},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	as.register(command)
	in.registerWorkspace(command)
	command.Flags().BoolVarP(&all, "all-workspaces", "A", false, "list the documents of all workspaces")
	command.Flags().Int64Var(&generation, "generation", 0, "a generation from grayfed history, instead of the active one")
	complete(command, "generation", cobra.NoFileCompletions)
	in.attach(command, func(client *api.Client, names []string) error {
		workspace := in.workspace()
		if all && generation != 0 {
			return usageError(errors.New("--generation is of one workspace, so it cannot be used with --all-workspaces"))
		} else if all {
			workspace = ""
		}
		list, err := client.DocumentTexts(command.Context(), workspace, generation)
		if err != nil {
			return err
		}
		if list.Documents, err = selectDocuments(list.Documents, names); err != nil {
			return err
		}
		if as == asYAML && len(list.Documents) == 0 { // an empty file would pass for a backup
			return errors.New("there is no document to print; grayfed get workspaces lists the workspaces")
		} else if as == asYAML {
			texts := collect(list.Documents, func(d api.DocumentText) string { return d.Text })
			_, err := io.WriteString(command.OutOrStdout(), strings.Join(texts, "---\n"))
			return err
		}
		rows := collect(list.Documents, func(d api.DocumentText) []string { return []string{d.Workspace, d.Kind, d.Name} })
		return as.print(command, list, formatTable([]string{"WORKSPACE", "KIND", "NAME"}, rows, "no documents; grayfed get workspaces lists the workspaces"))
	})
	return command
}

// selectDocuments returns the documents with the names, or all if there are no names.
func selectDocuments(all []api.DocumentText, names []string) (selected []api.DocumentText, err error) {
	if len(names) == 0 {
		return all, nil
	}
	for _, wanted := range names {
		kind, name, _ := strings.Cut(wanted, "/")
		n := slices.IndexFunc(all, func(d api.DocumentText) bool { return strings.EqualFold(d.Kind, kind) && d.Name == name })
		if n < 0 {
			return nil, fmt.Errorf("there is no document %q; name one as KIND/NAME, as grayfed get documents lists them", wanted)
		}
		selected = append(selected, all[n])
	}
	return selected, nil
}

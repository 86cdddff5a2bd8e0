package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

// callTimeout limits each call to an edge.
const callTimeout = 10 * time.Second

func newGetCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "get federation|services|instances|releases|routes|documents|workspaces|secrets|failover|events|config",
		Short: "Show what an edge knows",
		Long: `Shows one edge's view of the federation: edges, services, instances, releases, routes,
documents, workspaces, secrets, DNS failover, recent events, and the edge's own settings.`,
		Example: `  grayfed get federation
  grayfed get instances user-service
  grayfed get routes --edge http://127.0.0.1:9082 -o yaml`,
		Args: knownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return usageError(fmt.Errorf("name what to get: federation, services, instances, releases, routes, documents, workspaces, secrets, failover, events or config"))
		},
	}
	command.AddCommand(
		query(&cobra.Command{
			Use: "federation", Short: "List the edges and how up to date each is", Aliases: []string{"fed", "edges"}, Args: noArguments,
			Example: "  grayfed get federation\n  grayfed get federation -o json | jq -r '.edges[].status'",
		}, new(connection), (*api.Client).Federation, federationTable),
		query(&cobra.Command{
			Use: "services", Short: "List services", Aliases: []string{"service", "svc"}, Args: noArguments,
			Example: "  grayfed get services",
		}, new(connection), (*api.Client).Services, servicesTable),
		newGetInstancesCommand(),
		query(&cobra.Command{
			Use: "releases", Short: "List releases and previews", Aliases: []string{"release"}, Args: noArguments,
			Example: "  grayfed get releases -o yaml",
		}, new(connection), (*api.Client).Releases, releasesTable),
		query(&cobra.Command{
			Use: "routes", Short: "List the active routes", Aliases: []string{"route"}, Args: noArguments,
			Example: "  grayfed get routes",
		}, new(connection), (*api.Client).Routes, routesTable),
		query(&cobra.Command{
			Use: "failover", Short: "Show which edges are in DNS answers, and why", Aliases: []string{"dns"}, Args: noArguments,
			Example: "  grayfed get failover",
		}, new(connection), (*api.Client).Failover, failoverTable),
		query(&cobra.Command{
			Use: "events", Short: "List recent events, the oldest first", Aliases: []string{"event"}, Args: noArguments,
			Example: "  grayfed get events | tail",
		}, new(connection), (*api.Client).LatestEvents, eventsTable),
		newGetConfigCommand(), newGetDocumentsCommand(), newGetWorkspacesCommand(), newGetSecretsCommand(),
	)
	return command
}

func newGetInstancesCommand() *cobra.Command {
	var to connection
	command := &cobra.Command{
		Use:               "instances [SERVICE]",
		Short:             "List the instances of a service, or of all",
		Example:           "  grayfed get instances\n  grayfed get instances user-service -o json",
		Aliases:           []string{"instance"},
		Args:              argumentCount(0, 1, "name one service, or none for all"),
		ValidArgsFunction: firstArgument(to.live(serviceNames)),
	}
	return query(command, &to, func(client *api.Client, ctx context.Context) (*api.Instances, error) {
		return instances(ctx, client, command.Flags().Args())
	}, instancesTable)
}

// instances returns the instances of the named service, or else those of all services in one list.
func instances(ctx context.Context, client *api.Client, named []string) (*api.Instances, error) {
	if len(named) > 0 {
		list, err := client.Instances(ctx, named[0])
		if err == nil && len(list.Instances) == 0 {
			err = checkService(ctx, client, named[0])
		}
		return list, err
	}
	services, err := client.Services(ctx)
	if err != nil {
		return nil, err
	}
	all := &api.Instances{Revision: services.Revision, StaleSince: services.StaleSince, Instances: []api.Instance{}}
	for _, s := range services.Services {
		list, err := client.Instances(ctx, s.Name)
		if err != nil {
			return nil, err
		}
		all.Revision = max(all.Revision, list.Revision)
		all.Instances = append(all.Instances, list.Instances...)
	}
	return all, nil
}

// checkService returns an error if the edge does not know a service, whose name may be mistyped.
func checkService(ctx context.Context, client *api.Client, service string) error {
	names, err := serviceNames(ctx, client, "")
	if err != nil || slices.Contains(names, service) {
		return err
	}
	if len(names) == 0 {
		return fmt.Errorf("the edge knows no service %q, nor any other", service)
	}
	return fmt.Errorf("the edge knows no service %q; it knows %s", service, strings.Join(names, ", "))
}

package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

func newHealthcheckCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "healthcheck",
		Short: "Report whether an edge is ready",
		Long: `Checks an edge's /readyz. If the edge is not ready, prints the reason and exits with 1.
Container engines can run it inside the edge's container.`,
		Example: `  grayfed healthcheck`,
		Args:    noArguments,
	}
	new(connection).attach(command, func(client *api.Client, _ []string) error {
		err := client.Ready(command.Context())
		if err == nil {
			_, err = fmt.Fprintln(command.OutOrStdout(), "ready")
		}
		return err
	})
	return command
}

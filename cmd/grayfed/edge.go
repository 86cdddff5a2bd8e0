package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge"
	"github.com/grayfed/grayfed/edge/config"
)

// gcPercent limits the memory that waits for the garbage collector to 75 % of what is in
// use, as in Prometheus (Go: 100 %). It costs little, because requests allocate nothing. Most
// memory of an edge belongs to idle connections.
const gcPercent = 75

func newEdgeCommand() *cobra.Command {
	var file, clock string
	command := &cobra.Command{
		Use:   "edge -c FILE",
		Short: "Run the edge of one zone",
		Long: `Runs the edge of one zone with the settings in FILE: its gateway on the data
port, its HTTP API on the admin port, joined to the other edges by gossip and by
etcd. Routes, services and releases come from the documents that FILE names, and
are followed as they change.

SIGTERM stops it: it serves clients until load balancers have noticed, and then lets
requests end. A second SIGTERM ends it at once. SIGHUP has it read everything again at once: FILE, documents,
certificates, tokens and keys. It applies what can change in a running edge, and logs
which settings need a restart.

Everything that is wrong with FILE is printed, one problem a line.`,
		Example: `  grayfed edge -c /etc/grayfed/edge.yaml
  grayfed validate /etc/grayfed/edge.yaml /etc/grayfed/documents   # first`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				return usageError(fmt.Errorf("name the settings: grayfed edge -c edge.yaml"))
			}
			if os.Getenv("GOGC") == "" {
				debug.SetGCPercent(gcPercent)
			}
			signal.Ignore(syscall.SIGPIPE) // clients are served, whatever becomes of the log's reader
			hangups := make(chan os.Signal, 1)
			signal.Notify(hangups, syscall.SIGHUP)
			defer signal.Stop(hangups)
			settings, err := config.LoadBootstrap(file)
			if err != nil {
				return err
			}
			options := edge.Options{Bootstrap: settings, Version: version, Output: cmd.OutOrStdout(), Reload: hangups, OnPhase: reportPhase}
			if clock != "" {
				options.Now = edge.OffsetClock(clock)
			}
			e, err := edge.New(cmd.Context(), options)
			if err != nil {
				return err
			}
			reporting, stop := context.WithCancel(context.Background())
			var reports sync.WaitGroup
			reports.Go(func() { reportHealth(reporting, e) })
			defer reports.Wait()
			defer stop()
			return e.Run(cmd.Context())
		},
	}
	command.Flags().StringVarP(&file, "config", "c", "", "settings of the edge (edge.yaml)")
	command.Flags().StringVar(&clock, "clock-file", "", "file that sets the wall clock off, for drills: +1h")
	_ = command.Flags().MarkHidden("clock-file") // it is there
	completeFiles(command, "config", "yaml", "yml")
	return command
}

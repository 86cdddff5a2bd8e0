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
		Long: `Runs the edge of one zone with the settings in FILE. The edge proxies requests on the
data port, serves its HTTP API on the admin port, and joins the other edges through gossip
and etcd. Routes, services and releases come from documents: those in etcd, or the
files that FILE names, which are reloaded when they change. If FILE is invalid, each problem is printed on one line.

On SIGTERM the edge fails its readiness check, serves until load balancers have noticed,
and lets requests in flight finish. A second SIGTERM ends it immediately.

On SIGHUP it reloads FILE, documents, certificates, tokens and keys, and logs which
changed settings need a restart.`,
		Example: `  grayfed edge -c /etc/grayfed/edge.yaml
  grayfed validate /etc/grayfed/edge.yaml /etc/grayfed/documents   # check the files before starting`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				return usageError(fmt.Errorf("name the settings file: grayfed edge -c edge.yaml"))
			}
			if os.Getenv("GOGC") == "" {
				debug.SetGCPercent(gcPercent)
			}
			signal.Ignore(syscall.SIGPIPE) // keep serving if the reader of the log exits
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
	command.Flags().StringVar(&clock, "clock-file", "", "for drills: file with an offset for the wall clock, such as +1h")
	_ = command.Flags().MarkHidden("clock-file") // the flag exists
	completeFiles(command, "config", "yaml", "yml")
	return command
}

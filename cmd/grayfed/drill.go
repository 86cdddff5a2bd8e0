package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/chaos"
	"github.com/grayfed/grayfed/chaos/lab"
	"github.com/grayfed/grayfed/chaos/report"
)

// exitNotRun is the exit code of a drill that could not start or finish.
const exitNotRun = 3

// The built-in targets.
const (
	targetDev = "dev"
	targetLab = "lab"
)

func newDrillCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "drill",
		Short: "Inject faults under load and check how the federation recovers",
		Long: `A drill checks that a federation is in its steady state, sends load, injects
faults on a timeline and reverts them. It then judges what clients saw, and
whether the steady state returns.

Exit codes of run: 0 passed, 1 failed, 2 usage error, 3 could not be run or was
aborted.`,
		Example: `  grayfed drill list
  grayfed drill run edge-kill --target dev
  grayfed drill run az-loss --target lab --runs 20 --out reports`,
		Args: knownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	command.AddCommand(newDrillListCommand(), newDrillRunCommand(), newDrillReportCommand())
	return command
}

// listedDrill is a drill as list prints it.
type listedDrill struct {
	Name     string `json:"name"`
	Duration string `json:"duration"`
	Rate     int    `json:"rate"`
	NeedsDNS bool   `json:"needs_dns"`
	About    string `json:"about"`
}

func newDrillListCommand() *cobra.Command {
	var as format
	command := &cobra.Command{
		Use:     "list",
		Short:   "List the drills of the catalogue",
		Example: "  grayfed drill list",
		Args:    noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			drills, err := chaos.Catalogue()
			if err != nil {
				return err
			}
			list := make([]listedDrill, len(drills))
			rows := make([][]string, len(drills))
			for i, d := range drills {
				list[i] = listedDrill{d.Name, d.Load.Duration.String(), d.Load.Rate, d.NeedsDNS, d.About}
				about := d.About
				if d.NeedsDNS {
					about += " (needs DNS)"
				}
				rows[i] = []string{d.Name, list[i].Duration, strconv.Itoa(d.Load.Rate) + "/s", about}
			}
			return as.print(cmd, list, formatTable([]string{"NAME", "LOAD", "RATE", "ABOUT"}, rows, "no drills"))
		},
	}
	as.register(command)
	return command
}

// drillRun holds the flags of drill run.
type drillRun struct {
	target, out, log, binary string
	runs, rate               int
	seed                     int64
	dryRun                   bool
	as                       format
}

func newDrillRunCommand() *cobra.Command {
	var r drillRun
	command := &cobra.Command{
		Use:   "run NAME|FILE.yaml",
		Short: "Run a drill against dev, a lab or a real deployment",
		Long: `Runs a drill of the catalogue, or one in a file, against a target:

  dev    starts edges, etcd and instances on this machine's loopback
  lab    starts three zones as network namespaces; needs root
  FILE   uses the real deployment that a YAML file describes

Ctrl-C reverts all faults and stops the drill. An example of a target file:

  name: staging
  edges:    # zone is the name that drills use
    - {zone: az1, data: "http://203.0.113.1", admin: "https://10.0.1.5:9081", token_file: token, ca_file: ca.pem}
    - {zone: az3, data: "http://203.0.113.3", admin: "https://10.0.3.5:9081", token_file: token, ca_file: ca.pem, standby: true}
  dns: {servers: ["203.0.113.53:53"], name: gateway.example.com}
  request:  # responses name the instance's version and zone, in headers or as JSON keys
    path: /api/v1/users/42
    baseline: v1
    permissive: {tag: v2-beta, version: v2-beta}
    strict: {tag: v2-strict, version: v2-beta}
    version_header: X-Version
    zone_header: X-Zone
  faults:   # by kind, with $GRAYFED_FAULT_PARTS, _FROM, _TO, _ZONES and so on
    kill: {inject: [./kill.sh], revert: [./start.sh], timeout: 1m}`,
		Example: `  grayfed drill run subset-crash
  grayfed drill run az-loss --target lab --dry-run
  grayfed drill run edge-kill --target staging.yaml --runs 3 --out reports`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("name one drill: grayfed drill run edge-kill; grayfed drill list shows all drills")
			}
			return nil
		},
		ValidArgsFunction: completeDrills,
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.runs < 1 || r.runs > 1000 {
				return usageError(fmt.Errorf("--runs: found %d, allowed 1 to 1000", r.runs))
			}
			if r.rate < 0 || r.rate > 20_000 {
				return usageError(fmt.Errorf("--rate: found %d, allowed 1 to 20000 requests/s", r.rate))
			}
			if r.seed < 0 {
				return usageError(fmt.Errorf("--seed: found %d, allowed from 1", r.seed))
			}
			return r.run(cmd, args[0])
		},
	}
	flags := command.Flags()
	flags.StringVar(&r.target, "target", targetDev, "dev, lab, or a target file")
	flags.IntVar(&r.runs, "runs", 1, "number of runs; each waits for the steady state")
	flags.IntVar(&r.rate, "rate", 0, "requests/s (default: the drill's)")
	flags.Int64Var(&r.seed, "seed", 0, "seed of random faults in the first run; grows by one with each run (default: the drill's)")
	flags.StringVar(&r.out, "out", "", "folder for a JSON and an HTML report of each run")
	flags.StringVar(&r.log, "log", "", "file for the logs of the dev or lab processes (default: print their last lines on an error)")
	flags.StringVar(&r.binary, "binary", "", "grayfed binary that upgrade drills upgrade to (default: this one)")
	flags.BoolVar(&r.dryRun, "dry-run", false, "print the plan without running it")
	complete(command, "target", cobra.FixedCompletions([]cobra.Completion{targetDev, targetLab}, cobra.ShellCompDirectiveDefault))
	completeFiles(command, "log")
	completeFiles(command, "binary")
	r.as.register(command)
	return command
}

func completeDrills(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	drills, err := chaos.Catalogue()
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var names []cobra.Completion
	for _, d := range drills {
		names = append(names, cobra.CompletionWithDesc(d.Name, d.About))
	}
	return names, cobra.ShellCompDirectiveDefault
}

func (r *drillRun) run(cmd *cobra.Command, name string) error {
	drill, err := chaos.Find(name)
	if err != nil {
		return exitError{exitNotRun, err}
	}
	own, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the grayfed executable: %w", err)
	}
	options := chaos.Options{Drill: drill, Runs: r.runs, Rate: r.rate, Seed: r.seed, Binary: cmp.Or(r.binary, own), Version: version}
	options.Progress = report.NewProgress(cmd.ErrOrStderr(), terminal(cmd.ErrOrStderr()))
	labOptions := lab.Options{Binary: own, Output: io.Discard}
	if r.target == targetLab {
		labOptions.Namespaces, labOptions.Replicas = true, replicas
	}
	builtIn := r.target == targetDev || r.target == targetLab
	if builtIn {
		options.Target, err = chaos.LabPlan(r.target, labOptions)
	} else {
		options.Target, err = chaos.ReadTarget(r.target)
	}
	if err != nil {
		return exitError{exitNotRun, err}
	}
	defer options.Target.Close()
	plan, err := chaos.Plan(options) // also validates, before a lab is started
	if err != nil {
		return exitError{exitNotRun, err}
	}
	if r.dryRun {
		_, err := io.WriteString(cmd.OutOrStdout(), plan)
		return err
	}
	if r.out != "" {
		if err := os.MkdirAll(r.out, 0o755); err != nil {
			return exitError{exitNotRun, fmt.Errorf("folder for reports: %w", err)}
		}
	}
	ctx, restore := holdSignals(cmd)
	defer restore()
	options.Done = func(run *report.Run) error { return r.save(cmd, run) }
	var runs []*report.Run
	use := func(ctx context.Context, target *chaos.Target) (err error) {
		options.Target = target
		runs, err = chaos.Run(ctx, options)
		return err
	}
	if builtIn {
		err = r.withLab(ctx, cmd, labOptions, use)
	} else {
		err = use(ctx, options.Target)
	}
	if err != nil {
		if len(runs) > 0 {
			err = errors.Join(err, r.print(cmd, runs))
		}
		return exitError{exitNotRun, err}
	}
	return r.conclude(cmd, runs)
}

// withLab runs a built-in target. On an error without --log, it prints the end of the logs.
func (r *drillRun) withLab(ctx context.Context, cmd *cobra.Command, options lab.Options, use func(context.Context, *chaos.Target) error) (err error) {
	output := &chaos.Tail{Max: 32 << 10}
	options.Output = output
	if r.log != "" {
		var file *os.File
		if file, err = os.Create(r.log); err != nil {
			return fmt.Errorf("--log: %w", err)
		}
		defer func() { err = errors.Join(err, file.Close()) }()
		options.Output = file
	}
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "starting target %s\n", r.target)
	err = chaos.WithLab(ctx, r.target, options, use)
	if err != nil && ctx.Err() == nil {
		_, _ = fmt.Fprint(cmd.ErrOrStderr(), output)
	}
	return err
}

// terminal reports whether out is a terminal.
func terminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// holdSignals keeps a second Ctrl-C, Ctrl-Z, a lost terminal and a closed pipe from killing or
// suspending the program while faults may be active.
func holdSignals(cmd *cobra.Command) (_ context.Context, restore func()) {
	ctx, hangUp := signal.NotifyContext(cmd.Context(), syscall.SIGHUP)
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGPIPE, syscall.SIGTSTP)
	var printing sync.WaitGroup
	printing.Go(func() {
		for s := range signals {
			if s == syscall.SIGTSTP {
				_, _ = fmt.Fprintln(cmd.ErrOrStderr(), "\nnot suspending, because faults would stay active; Ctrl-C reverts them and stops the drill")
			} else if s != syscall.SIGPIPE {
				_, _ = fmt.Fprintln(cmd.ErrOrStderr(), "\nstopping after all faults are reverted")
			}
		}
	})
	return ctx, func() {
		signal.Stop(signals)
		close(signals)
		printing.Wait()
		hangUp()
	}
}

// save prints a run's verdict and writes its two reports. If one fails, it still writes
// the other.
func (r *drillRun) save(cmd *cobra.Command, run *report.Run) error {
	_, _ = fmt.Fprintln(cmd.ErrOrStderr(), report.Verdict(run))
	if r.out == "" {
		return nil
	}
	name := filepath.Join(r.out, fmt.Sprintf("%s-%s", run.Drill, run.Started.Format("20060102T150405.000Z")))
	write := func(file string, write func(io.Writer, *report.Run) error) error {
		if err := writeReport(file, run, write); err != nil {
			return err
		}
		_, _ = fmt.Fprintln(cmd.ErrOrStderr(), "  "+file)
		return nil
	}
	return errors.Join(write(name+".json", report.WriteJSON), write(name+".html", report.WriteHTML))
}

func (r *drillRun) print(cmd *cobra.Command, runs []*report.Run) error {
	return r.as.write(cmd.OutOrStdout(), runs, func(out io.Writer) error { return report.Compare(out, runs) })
}

// conclude prints the runs and returns their exit code as an error.
func (r *drillRun) conclude(cmd *cobra.Command, runs []*report.Run) error {
	if err := r.print(cmd, runs); err != nil {
		return exitError{exitNotRun, err} // an output error is not a failed drill
	}
	switch {
	case slices.ContainsFunc(runs, func(run *report.Run) bool { return run.Verdict != report.Passed && run.Verdict != report.Failed }):
		return exitError{code: exitNotRun}
	case slices.ContainsFunc(runs, func(run *report.Run) bool { return run.Verdict == report.Failed }):
		return exitError{code: exitFailure}
	}
	return nil
}

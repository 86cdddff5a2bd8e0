// Command grayfed runs an edge, registers and drains instances, changes the documents of a
// federation, steers releases, shows what an edge knows, and runs failover drills.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/config"
)

// version is set when it is built: -ldflags '-X main.version=...'.
var version = "unknown"

// Exit codes. The command register returns its program's instead.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
	// These are for the commands that change or compare documents, and for those of releases.
	exitDiffers     = 4
	exitConflict    = 5
	exitReverted    = 6
	exitUnavailable = 7
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	// The first signal starts a graceful stop and removes the handler, so the second one kills.
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// run is main without the process around it; it returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := newRootCommand()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	// Errors before a command begins are usage errors.
	begun := false
	root.PersistentPreRun = func(*cobra.Command, []string) { begun = true }
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	code := exitFailure
	if exit, ok := errors.AsType[exitError](err); ok {
		code, err = exit.code, exit.err
		if err == nil {
			return code
		}
	}
	if _, ok := errors.AsType[config.Problems](err); ok {
		// No prefix: each line begins with a position that editors and terminals can open.
		_, _ = fmt.Fprintln(stderr, err)
		return code
	}
	_, _ = fmt.Fprintln(stderr, "grayfed: "+printableLines(strings.TrimSpace(err.Error())))
	if !begun {
		return exitUsage
	}
	return code
}

func newRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "grayfed",
		Short: "Gray releases across availability zones",
		Long: `Gray releases across availability zones. One gateway, called an edge, runs in each zone.
A request with the header x-release-tag: NAME reaches a healthy instance of that release
in whichever zone has one.

GRAYFED_EDGE, GRAYFED_TOKEN_FILE, GRAYFED_CA_FILE and GRAYFED_WORKSPACE are the defaults of
--edge, --token-file, --ca-file and --workspace.

Exit codes: 0 success, 1 failure, 2 invalid flags or arguments, 3 a drill could not be
completed, 4 to 7 see grayfed apply --help and grayfed release --help.
register and preview exit with the code of their program.`,
		Version:       version,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          knownCommand,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("grayfed {{.Version}}\n")
	root.AddCommand(
		newDevCommand(), newDevEtcdCommand(), newDevInstanceCommand(),
		newEdgeCommand(), newRegisterCommand(), newPreviewCommand(),
		newGetCommand(), newHistoryCommand(), newExplainCommand(), newDrainCommand(), newUndrainCommand(), newWeightCommand(),
		newApplyCommand(), newDiffCommand(), newRollbackCommand(), newResolveCommand(), newSecretCommand(), newReleaseCommand(),
		newAPIKeyCommand(), newValidateCommand(), newSchemaCommand(), newHealthcheckCommand(), newDrillCommand(), newVersionCommand(),
	)
	return root
}

// knownCommand rejects unknown subcommands, and suggests known ones.
func knownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	if like := cmd.SuggestionsFor(args[0]); len(like) > 0 {
		return fmt.Errorf("%s has no command %q; did you mean %s?", cmd.CommandPath(), args[0], strings.Join(like, " or "))
	}
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	return fmt.Errorf("%s has no command %q; it has %s", cmd.CommandPath(), args[0], strings.Join(names, ", "))
}

func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("%s takes flags only and got %q; see %[1]s --help", cmd.CommandPath(), args[0])
	}
	return nil
}

// argumentCount accepts between least and most arguments. usage is the error message otherwise.
func argumentCount(least, most int, usage string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return errors.New(usage)
		}
		return nil
	}
}

// parsePairs parses the values of a repeatable flag, each a name, the separator and a value.
func parsePairs(flag, separator string, values []string) (map[string]string, error) {
	pairs := make(map[string]string)
	for _, pair := range values {
		name, value, ok := strings.Cut(pair, separator)
		if !ok || name == "" {
			return nil, usageError(fmt.Errorf("%s: found %q, allowed NAME%sVALUE", flag, pair, separator))
		}
		if _, twice := pairs[name]; twice {
			return nil, usageError(fmt.Errorf("%s: found %q twice, allowed each name once", flag, name))
		}
		pairs[name] = value
	}
	return pairs, nil
}

// usageError marks an error as caused by invalid flags or arguments.
func usageError(err error) error { return exitError{exitUsage, err} }

// exitError ends the program with a specific code. err is printed unless it is nil.
type exitError struct {
	code int
	err  error
}

func (e exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

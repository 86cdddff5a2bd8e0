package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"os/user"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/preview/client"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
)

// previewing holds the flags of preview.
type previewing struct {
	connection
	request     api.PreviewRequest
	protocol    string
	port        int
	page        string
	ready       readiness
	stopTimeout time.Duration
	as          format
}

func newPreviewCommand() *cobra.Command {
	var p previewing
	command := &cobra.Command{
		Use:   "preview SERVICE [flags] [-- PROGRAM [ARG...]]",
		Short: "Serve one service from this machine, for those who open a link",
		Long: `Opens a tunnel to an edge, runs PROGRAM, and prints a signed link once PROGRAM listens.
Whoever opens the link gets SERVICE from PROGRAM, and all other services from the baseline.
Nobody else reaches PROGRAM, and the edge reaches nothing else on this machine.

PROGRAM must listen on localhost, at the port in the environment variable PORT. Without
PROGRAM, the requests go to whatever listens at --port, such as a program in a debugger.
A request waits on a breakpoint for as long as its client does.

Ctrl-C, the end of PROGRAM, a lost connection or the expiry ends the preview. PROGRAM then
gets SIGTERM. Its standard input is empty. If it ends by itself, its exit code is returned.

The edges need preview.enabled in edge.yaml, and the routes need preview: true.`,
		Example: `  grayfed preview user-service -- go run .
  grayfed preview user-service --port 8080 --for 30m --url https://staging.example.com/account
  grayfed preview greeter --protocol h2c -- ./grpc-greeter`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash < 0 && len(args) == 1 || dash == 1 && len(args) > 1 {
				return nil
			}
			return errors.New("name one service, and write the program to run after --: grayfed preview SERVICE -- PROGRAM [ARG...]")
		},
	}
	p.attach(command, func(edge *api.Client, args []string) error {
		if err := p.check(args[0], len(args) > 1); err != nil {
			return err
		}
		return p.run(command, edge, args[1:])
	})
	p.as.register(command)
	flags := command.Flags()
	flags.IntVar(&p.port, "port", 0, "port on localhost that serves the requests (default with PROGRAM: a free one)")
	flags.StringVar(&p.protocol, "protocol", "http1", "protocol of PROGRAM: http1 (also WebSocket) or h2c (HTTP/2 without TLS, also gRPC)")
	flags.DurationVar(&p.request.For, "for", 0, "how long the preview lasts (default: 2h, or the edge's preview.max_duration if that is less)")
	flags.StringVar(&p.page, "url", "", "page that the link opens (default: a route of the service)")
	flags.StringVar(&p.request.Owner, "owner", "", "name that grayfed get releases shows (default: USER@HOST)")
	flags.DurationVar(&p.ready.timeout, "ready-timeout", 5*time.Minute, "how long PROGRAM may take until it listens")
	flags.DurationVar(&p.stopTimeout, "stop-timeout", 10*time.Second, "how long PROGRAM may take to end after SIGTERM before it is killed")
	completeWords(command, "protocol", "http1", "h2c")
	complete(command, "url", cobra.NoFileCompletions)
	complete(command, "owner", cobra.NoFileCompletions)
	return command
}

// check validates the flags, and completes the request and the program's address.
func (p *previewing) check(service string, hasProgram bool) error {
	p.request.Service, p.request.Owner = service, cmp.Or(p.request.Owner, userAtHost())
	p.request.Protocol = map[string]federation.Protocol{"http1": federation.HTTP1, "h2c": federation.H2C}[p.protocol]
	switch _, err := releasetag.Link(p.page, ""); {
	case p.page != "" && err != nil:
		return usageError(fmt.Errorf("--url: %w", err))
	case !federation.ValidName(service):
		return usageError(fmt.Errorf("found %q, allowed the name of a service", service))
	case p.request.Protocol == "":
		return usageError(fmt.Errorf("--protocol: found %q, allowed http1 or h2c", p.protocol))
	case p.port < 0 || p.port > 65535:
		return usageError(fmt.Errorf("--port: found %d, allowed 1 to 65535", p.port))
	case p.port == 0 && !hasProgram:
		return usageError(errors.New("name a program after --, or the port of a running one with --port N"))
	}
	if p.port == 0 {
		free, err := net.Listen("tcp", "localhost:0")
		if err != nil {
			return fmt.Errorf("find a free port: %w", err)
		}
		p.port = free.Addr().(*net.TCPAddr).Port
		_ = free.Close() // nothing has used it
	}
	p.ready.address = net.JoinHostPort("localhost", strconv.Itoa(p.port))
	if hasProgram && p.ready.check(context.Background()) == nil {
		return fmt.Errorf("another program listens at %s, and would get the requests; stop it, or leave out -- PROGRAM to preview it", p.ready.address)
	}
	return nil
}

func userAtHost() string {
	host, _ := os.Hostname() // it is only a label
	if current, err := user.Current(); err == nil {
		return current.Username + "@" + host
	}
	return host
}

// run opens the tunnel first, so that a refusal starts no program. It returns when both have ended.
func (p *previewing) run(cmd *cobra.Command, edge *api.Client, program []string) error {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)         // as in register
	ctx, end := signal.NotifyContext(cmd.Context(), syscall.SIGHUP) // the terminal was closed
	defer end()
	log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	tunnel, err := client.Open(ctx, edge, p.request)
	if err != nil {
		return err
	}
	var ended error
	var serving sync.WaitGroup
	serving.Go(func() {
		defer end()
		ended = tunnel.Run(ctx, p.ready.address, log)
	})
	defer serving.Wait()
	defer end()

	var running *child
	if len(program) > 0 {
		runtime.LockOSThread() // see startChild
		defer runtime.UnlockOSThread()
		if running, err = startChild(program, []string{"PORT=" + strconv.Itoa(p.port)}, cmd.OutOrStdout(), cmd.ErrOrStderr(), log); err != nil {
			return err
		}
		relaying, stopRelay := context.WithCancel(context.Background())
		var relay sync.WaitGroup
		relay.Go(func() { running.relay(relaying) })
		defer relay.Wait()
		defer stopRelay()
		defer running.stopGroup(p.stopTimeout)
		context.AfterFunc(running.running, end)
		err = p.ready.await(ctx, running.name, log)
	} else if p.ready.check(ctx) != nil {
		log.Warn("nothing listens yet, so requests get 502", "address", p.ready.address)
	}
	if err == nil {
		err = p.printLink(cmd, tunnel.PreviewLink)
	}
	if err != nil && ctx.Err() == nil {
		end()
		return err
	}
	serving.Wait()
	switch {
	case errors.Is(ended, client.ErrExpired):
		log.Info("preview has expired", "preview", tunnel.Name)
	case ended != nil:
		return ended
	case running != nil && running.running.Err() != nil && !running.stopping.Load() && running.code() != 0:
		return exitError{code: running.code()}
	default:
		log.Info("preview ended", "preview", tunnel.Name)
	}
	return nil
}

func (p *previewing) printLink(cmd *cobra.Command, link api.PreviewLink) (err error) {
	if p.page != "" {
		if link.Link, err = releasetag.Link(p.page, link.Token); err != nil {
			return err
		}
	}
	return p.as.print(cmd, link, printableLines(fmt.Sprintf(`%s serves %s from %s until %s. Ctrl-C ends it.

  link     %s
  header   x-release-tag: %s
`, link.Name, link.Service, p.ready.address, link.Expires.Local().Format("Jan 2 15:04 MST"), link.Link, link.Tag)))
}

// previewsTable lists previews, or is empty.
func previewsTable(list []api.Preview) string {
	if len(list) == 0 {
		return ""
	}
	rows := collect(list, func(p api.Preview) []string {
		return []string{p.Name, p.Service, p.Owner, p.Client, p.Edge, p.Expires.UTC().Format(time.RFC3339)}
	})
	return "\n" + formatTable([]string{"PREVIEW", "SERVICE", "OWNER", "CLIENT", "EDGE", "EXPIRES"}, rows, "")
}

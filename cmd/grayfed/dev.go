package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/chaos/lab"
)

// replicas is the number of instances per version and zone in a lab with namespaces. With
// two, a version survives the death of one.
const replicas = 2

// newDevCommand returns the command that runs a whole federation on this machine.
func newDevCommand() *cobra.Command {
	var (
		data, admin, gossip, dns []int
		opts                     lab.Options
		runFor                   time.Duration
		documents                string
	)
	command := &cobra.Command{
		Use:   "dev",
		Short: "Run three zones with a sample service on this machine",
		Long: `Runs zones az1 and az2 (region east) and the standby az3 (region south): an edge
in each, an etcd, and a sample user-service with version v1 in every zone and
v2-beta in az1 and az2. Each is a separate process: kill -9 any of them and watch
the others take over. Ctrl-C stops everything.

grayfed release start takes v2-beta to all users in steps. It aborts v3-bad, whose
instance in az2 fails some requests. While a release is in progress, simulated
users send requests. With --namespaces, there are no steps and no v3-bad.

The documents are in etcd, and grayfed apply changes them. If --data-dir is used
again, they stay as they were. With --documents folder, the edges read
documents.yaml in the data folder instead, which each start writes again.`,
		Example: `  grayfed dev
  grayfed dev --for 30s
  grayfed dev --documents folder --data-dir demo
  grayfed dev --data-ports 18081,18082,18083 --etcd-port 12379`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkDevFlags(cmd, opts.Namespaces, runFor); err != nil {
				return usageError(err)
			}
			if documents != "" && documents != "etcd" && documents != "folder" {
				return usageError(fmt.Errorf("--documents: found %q, allowed etcd or folder", documents))
			}
			opts.DocumentsInEtcd = documents == "etcd" || documents == "" && !opts.Namespaces
			for flag, ports := range map[string][]int{"--data-ports": data, "--admin-ports": admin, "--gossip-ports": gossip, "--dns-ports": dns} {
				if len(ports) != 3 {
					return usageError(fmt.Errorf("%s takes three ports, one per zone, but got %d", flag, len(ports)))
				}
			}
			var err error
			if opts.Binary, err = os.Executable(); err != nil {
				return fmt.Errorf("find the grayfed executable: %w", err)
			}
			opts.Output, opts.Zones = cmd.OutOrStdout(), lab.DefaultZones()
			for n := range opts.Zones {
				z := &opts.Zones[n]
				z.Data, z.Admin, z.Gossip, z.DNS = data[n], admin[n], gossip[n], dns[n]
			}
			if opts.Namespaces {
				opts.Replicas, opts.Ready = replicas, func(l *lab.Lab) { printLab(opts.Output, l, documentsTour(&opts, l)) }
			} else {
				opts.OneRelease, opts.Gradual = true, true
				opts.Ready = func(l *lab.Lab) { printTour(opts.Output, opts.Zones, releasesTour(&opts, l)+documentsTour(&opts, l)) }
			}
			return runLab(cmd.Context(), opts, runFor)
		},
	}
	flags := command.Flags()
	flags.IntSliceVar(&data, "data-ports", []int{8081, 8082, 8083}, "data ports of az1, az2 and az3")
	flags.IntSliceVar(&admin, "admin-ports", []int{9081, 9082, 9083}, "admin ports of az1, az2 and az3")
	flags.IntSliceVar(&gossip, "gossip-ports", []int{7946, 7947, 7948}, "gossip ports (TCP and UDP) of az1, az2 and az3")
	flags.IntSliceVar(&dns, "dns-ports", []int{8601, 8602, 8603}, "ports (TCP and UDP) of the name servers of az1, az2 and az3")
	flags.IntVar(&opts.Etcd, "etcd-port", 2379, "port of the embedded etcd")
	flags.IntVar(&opts.EtcdPeer, "etcd-peer-port", 2380, "peer port of the embedded etcd")
	flags.StringVar(&opts.DataDir, "data-dir", "", "folder for data and generated configuration (default: a temporary one, removed at the end)")
	flags.StringVar(&documents, "documents", "", "where the edges read their documents: etcd or folder (default: etcd, but folder with --namespaces)")
	completeWords(command, "documents", "etcd", "folder")
	flags.BoolVar(&opts.Namespaces, "namespaces", false, "give each zone a network namespace and a Consul server; needs root")
	flags.StringVar(&opts.Reach, "reach", "direct", "with --namespaces, how edges reach other zones: direct or gateway (through their edges)")
	flags.BoolVar(&opts.AccessLog, "access-log", false, "print a line for every request")
	flags.DurationVar(&runFor, "for", 0, "stop after this time (default: run until Ctrl-C)")
	return command
}

// checkDevFlags rejects flags that would have no effect.
func checkDevFlags(cmd *cobra.Command, namespaces bool, runFor time.Duration) error {
	if runFor < 0 {
		return fmt.Errorf("--for is %s, but must not be negative", runFor)
	}
	if !namespaces {
		if cmd.Flags().Changed("reach") {
			return errors.New("--reach requires --namespaces: otherwise all zones share one network")
		}
		return nil
	}
	for _, name := range []string{"data-ports", "admin-ports", "gossip-ports", "dns-ports", "etcd-port", "etcd-peer-port"} {
		if cmd.Flags().Changed(name) {
			return fmt.Errorf("--%s cannot be used with --namespaces, where each zone has its own address and fixed ports", name)
		}
	}
	return nil
}

func runLab(ctx context.Context, opts lab.Options, runFor time.Duration) error {
	federation, err := lab.New(opts)
	if err != nil {
		return err
	}
	if runFor > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, runFor)
		defer cancel()
	}
	return federation.Run(ctx)
}

// edgesSetting returns the variable that names all edges, so that commands survive the death of one.
func edgesSetting(opts *lab.Options, l *lab.Lab) string {
	return edgeEnv + "=" + strings.Join(collect(opts.Zones, func(z lab.Zone) string { return l.Edge(z.Name).Admin }), ",")
}

// releasesTour returns the part of a tour that starts releases.
func releasesTour(opts *lab.Options, l *lab.Lab) string {
	return fmt.Sprintf(`Release a version step by step. While a release is in progress, simulated users send about
%d requests per second. v3-bad answers %d%% of its requests with status 500.

  export %s
  %[4]s release start v2-beta --watch   # from 0 to 100%% of users
  %[4]s release start v3-bad --watch    # the edges take it back

`, lab.UserRate, lab.BadPercent, edgesSetting(opts, l), shellWord(opts.Binary))
}

// documentsTour returns the part of a tour that changes documents. Its commands name the program
// by its path, since it may not be on PATH.
func documentsTour(opts *lab.Options, l *lab.Lab) string {
	zone := opts.Zones[0].Name
	if !opts.DocumentsInEtcd {
		return fmt.Sprintf("The edge of %s reloads %s when it changes.\n", zone, l.Documents(zone))
	}
	environment := edgesSetting(opts, l)
	if caFile, tokenFile := l.Credentials(); caFile != "" {
		environment += fmt.Sprintf(" %s=%s %s=%s", caFileEnv, shellWord(caFile), tokenFileEnv, shellWord(tokenFile))
	}
	return fmt.Sprintf(`Change the documents of all edges, and take the change back:

  export %s
  %[2]s get documents -o yaml | sed 's/fallback: permissive/paused: true/' | %[2]s apply -f - -m 'pause v2-beta'
  curl -s -H 'x-release-tag: v2-beta' %[3]s/api/v1/users/42   # the baseline now
  %[2]s history
  %[2]s rollback --yes
`, environment, shellWord(opts.Binary), l.Edge(zone).Data)
}

// shellWord quotes a path for a shell, if it needs that.
func shellWord(path string) string {
	if !regexp.MustCompile(`[^\w./-]`).MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

func printTour(out io.Writer, zones []lab.Zone, documents string) {
	first, last := zones[0], zones[len(zones)-1]
	_, _ = fmt.Fprintf(out, `
ready

  curl -s http://127.0.0.1:%[1]d/api/v1/users/42                               # v1 in az1
  curl -s -H 'x-release-tag: v2-beta' http://127.0.0.1:%[1]d/api/v1/users/42   # v2-beta in az1
  curl -s -H 'x-release-tag: v2-beta' http://127.0.0.1:%[2]d/api/v1/users/42   # az3 has none: v2-beta in az1 or az2
  curl -si -H 'x-release-tag: v2-beta' -H 'x-gray-explain: 1' http://127.0.0.1:%[1]d/api/v1/users/42 | grep -i x-gray
  curl -s http://127.0.0.1:%[3]d/v1/federation
  dig @127.0.0.1 -p %[4]d +short gateway.%[5]s                           # where DNS sends clients
  pkill -9 -f 'zone az1 .*version v2-beta'                                    # then ask az1 for v2-beta again

%[6]s
Ctrl-C ends everything.

`, first.Data, last.Data, first.Admin, first.DNS, lab.Domain, documents)
}

func printLab(out io.Writer, l *lab.Lab, documents string) {
	zones := lab.DefaultZones()
	_, _ = fmt.Fprintf(out, "\nready\n\n  nodes  %s\n  parts  %s\n\n", strings.Join(l.Nodes(), ", "), strings.Join(l.Parts(), "\n         "))
	for _, zone := range zones {
		_, _ = fmt.Fprintf(out, "  curl -s -H 'x-release-tag: v2-beta' %s/api/v1/users/42   # via the edge of %s\n", l.Edge(zone.Name).Data, zone.Name)
	}
	server, _, _ := net.SplitHostPort(l.DNSServers()[0])
	caFile, tokenFile := l.Credentials()
	_, _ = fmt.Fprintf(out, `  dig @%s +short gateway.%s
  grayfed get failover --edge %s --ca-file %s --token-file %s
  ip netns exec %s ss -tlnp   # the listeners in a zone
  kill -9 any of the processes, and see the others take over

%s
Ctrl-C ends everything.

`, server, lab.Domain, l.Edge(zones[0].Name).Admin, caFile, tokenFile, l.Namespace(zones[0].Name), documents)
}

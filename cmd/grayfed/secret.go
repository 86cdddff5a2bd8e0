package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

func newSecretCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "secret set|delete|reencrypt",
		Short: "Store the secrets that documents name",
		Long: `Documents name secrets: a Certificate in spec.secret, and a route as ${secret:NAME} in
request_headers. The edge encrypts their values with secrets.key_file and stores them in etcd.
Each workspace has its own. grayfed get secrets lists them, and no command shows a value.`,
		Example: "  grayfed secret set shop-tls --from-file shop.crt --from-file shop.key",
		Args:    knownCommand,
		RunE: func(*cobra.Command, []string) error {
			return usageError(errors.New("name what to do: set, delete or reencrypt"))
		},
	}
	command.AddCommand(newSecretSetCommand(), newSecretDeleteCommand(), newSecretReencryptCommand())
	return command
}

// secretCommand makes a command change secrets and print the result.
func secretCommand[T any](command *cobra.Command, change func(ctx context.Context, client *api.Client, workspace string) (T, error), text func(T) string) *cobra.Command {
	in := &workspaceConnection{connection: connection{timeout: changeTimeout}}
	in.registerWorkspace(command)
	command.ValidArgsFunction = cobra.NoFileCompletions
	return query(command, &in.connection, func(client *api.Client, ctx context.Context) (T, error) {
		result, err := change(ctx, client, in.workspace())
		if code := exitCodeOf(err); code > exitUsage {
			return result, exitError{code, in.advise(plainError(err))}
		}
		return result, plainError(err)
	}, text)
}

func newSecretSetCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "set NAME",
		Short: "Create or replace a secret on all edges",
		Long: `Stores the content of the files, or else standard input, as a secret. It is rejected if a
document that names it cannot use the value. The command returns when all living edges have it.
If one cannot decrypt it, the previous value comes back.`,
		Example: `  grayfed secret set shop-tls --from-file shop.crt --from-file shop.key
  printf %s "$KEY" | grayfed secret set payment-key --workspace shop`,
		Args: argumentCount(1, 1, "name one secret; its value comes from --from-file or standard input"),
	}
	files := command.Flags().StringArray("from-file", nil, "file with the value; several are joined, such as a certificate and its key")
	completeFiles(command, "from-file")
	return secretCommand(command, func(ctx context.Context, client *api.Client, workspace string) (*api.Secret, error) {
		if *files == nil && isTerminal(command.InOrStdin()) {
			return nil, usageError(errors.New("pass the value with --from-file or through a pipe"))
		} else if *files == nil {
			*files = []string{"-"}
		}
		value, err := readSecretValue(withStdin(*files))
		if err != nil {
			return nil, err
		}
		return client.SetSecret(ctx, workspace, command.Flags().Arg(0), value)
	}, func(s *api.Secret) string {
		return fmt.Sprintf("secret %s of workspace %s is set on all living edges, and used by %s\n", s.Name, s.Workspace, cmp.Or(usersOf(s), "no document yet"))
	})
}

// usersOf returns the first documents that name a secret, or "".
func usersOf(s *api.Secret) string {
	shown := min(len(s.UsedBy), 3)
	return andMore(strings.Join(s.UsedBy[:shown], ", "), len(s.UsedBy)-shown)
}

func readSecretValue(files []string) (value string, err error) {
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return "", fmt.Errorf("read the secret: %w", err)
		}
		if !utf8.Valid(data) {
			return "", fmt.Errorf("%s: found binary data, allowed text such as PEM or base64", file)
		}
		if value != "" && !strings.HasSuffix(value, "\n") {
			value += "\n"
		}
		value += string(data)
	}
	return value, nil
}

func newSecretDeleteCommand() *cobra.Command {
	command := &cobra.Command{
		Use: "delete NAME", Short: "Remove a secret that no document names", Example: "  grayfed secret delete payment-key --workspace shop",
		Args: argumentCount(1, 1, "name one secret"),
	}
	type deleted struct {
		Name string `json:"deleted"`
	}
	return secretCommand(command, func(ctx context.Context, client *api.Client, workspace string) (deleted, error) {
		name := command.Flags().Arg(0)
		return deleted{name}, client.DeleteSecret(ctx, workspace, name)
	}, func(d deleted) string { return "secret " + d.Name + " is deleted\n" })
}

func newSecretReencryptCommand() *cobra.Command {
	return secretCommand(&cobra.Command{
		Use:   "reencrypt",
		Short: "Encrypt a workspace's secrets with the newest key",
		Long: `To replace the key, add the new one as the second line of secrets.key_file on all edges. Then make
it the first line, run this command for each workspace, and remove the old key.`,
		Example: "  grayfed secret reencrypt --workspace shop",
		Args:    noArguments,
	}, func(ctx context.Context, client *api.Client, workspace string) (*api.Secrets, error) {
		return client.ReencryptSecrets(ctx, workspace)
	}, func(done *api.Secrets) string { return count(len(done.Secrets), "secret") + " encrypted again\n" })
}

func newGetSecretsCommand() *cobra.Command {
	var in workspaceConnection
	command := &cobra.Command{
		Use: "secrets", Short: "List the secrets of a workspace, without their values", Aliases: []string{"secret"}, Args: noArguments,
		Example: "  grayfed get secrets --workspace shop",
	}
	in.registerWorkspace(command)
	return query(command, &in.connection, func(client *api.Client, ctx context.Context) (*api.Secrets, error) {
		return client.Secrets(ctx, in.workspace())
	}, func(list *api.Secrets) string {
		rows := collect(list.Secrets, func(s api.Secret) []string {
			return []string{s.Name, s.Time.UTC().Format(time.RFC3339), s.Client, s.Key, usersOf(&s)}
		})
		return formatTable([]string{"SECRET", "TIME", "CLIENT", "KEY", "USED BY"}, rows, "workspace "+in.workspace()+" has no secret in etcd")
	})
}

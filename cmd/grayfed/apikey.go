package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/filter/auth/apikey"
	"github.com/grayfed/grayfed/federation"
)

func newAPIKeyCommand() *cobra.Command {
	var (
		as       format
		entry    apikey.Key
		claims   []string
		lifetime time.Duration
	)
	command := &cobra.Command{
		Use:   "api-key NAME",
		Short: "Make an API key and the entry that accepts it",
		Long: `Prints a random key for a client, and an entry with its hash. Add the entry to api_keys.keys of
an Authenticator, or as a line to its api_keys.file. The key is stored nowhere, and no edge is asked.`,
		Example:           "  grayfed api-key acme\n  grayfed api-key acme --scope orders.read --claim plan=pro --for 2160h -o json",
		Args:              argumentCount(1, 1, "name the key, for example after the client that gets it"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if entry.Claims, err = parsePairs("--claim", "=", claims); err != nil {
				return err
			}
			if entry.Name = args[0]; lifetime > 0 {
				entry.Expires = time.Now().Add(lifetime).UTC().Format(time.RFC3339)
			} else if cmd.Flags().Changed("for") {
				return usageError(fmt.Errorf("--for: found %s, allowed a positive duration", lifetime))
			}
			key, entry, err := apikey.Generate(entry)
			if wrong, ok := errors.AsType[federation.FieldErrors](err); ok {
				return usageError(fmt.Errorf("found %s, allowed %s", wrong[0].Found, wrong[0].Allowed))
			}
			line, _ := json.Marshal(entry) // it has only strings
			return as.print(cmd, map[string]any{"key": key, "entry": entry}, fmt.Sprintf("key:   %s\nentry: %s\n", key, line))
		},
	}
	as.register(command)
	command.Flags().StringVar(&entry.Subject, "subject", "", "the claim sub (default: NAME)")
	command.Flags().StringArrayVar(&entry.Scopes, "scope", nil, "a scope of the key; may be repeated")
	command.Flags().StringArrayVar(&claims, "claim", nil, "a further claim as NAME=VALUE; may be repeated")
	command.Flags().DurationVar(&lifetime, "for", 0, "how long the key works (default: forever)")
	return command
}

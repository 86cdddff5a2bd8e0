package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

// completionTimeout limits how long the shell waits for an edge.
const completionTimeout = time.Second

// complete registers the shell completion of a flag.
func complete(command *cobra.Command, flag string, offer cobra.CompletionFunc) {
	if err := command.RegisterFlagCompletionFunc(flag, offer); err != nil {
		panic(err) // the flag was not defined: a mistake in this program
	}
}

// completeFiles offers files for a flag: those with the extensions, or any.
func completeFiles(command *cobra.Command, flag string, extensions ...string) {
	directive := cobra.ShellCompDirectiveDefault
	if len(extensions) > 0 {
		directive = cobra.ShellCompDirectiveFilterFileExt
	}
	complete(command, flag, cobra.FixedCompletions(extensions, directive))
}

// completeWords offers fixed values for a flag.
func completeWords(command *cobra.Command, flag string, words ...string) {
	complete(command, flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
}

// firstArgument limits a completion to the first argument.
func firstArgument(offer cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return offer(cmd, args, typed)
	}
}

// live returns a completion that queries an edge. It offers nothing if the edge does not answer.
func (c *connection) live(list func(context.Context, *api.Client, string) ([]string, error)) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		client, err := c.client(completionTimeout)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer client.Close()
		names, _ := list(cmd.Context(), client, typed) // none after an error
		directive := cobra.ShellCompDirectiveNoFileComp
		if len(names) > 0 && strings.HasSuffix(names[0], "/") {
			directive |= cobra.ShellCompDirectiveNoSpace
		}
		return names, directive
	}
}

func serviceNames(ctx context.Context, client *api.Client, _ string) ([]string, error) {
	list, err := client.Services(ctx)
	if err != nil {
		return nil, err
	}
	return collect(list.Services, func(s api.Service) string { return s.Name }), nil
}

func releaseNames(ctx context.Context, client *api.Client, _ string) ([]string, error) {
	list, err := client.Releases(ctx)
	if err != nil {
		return nil, err
	}
	return collect(list.Releases, func(r api.Release) string { return r.Name }), nil
}

// instanceKeys returns "SERVICE/" until a slash is typed, and then "SERVICE/ID".
func instanceKeys(ctx context.Context, client *api.Client, typed string) ([]string, error) {
	service, _, slash := strings.Cut(typed, "/")
	if !slash {
		names, err := serviceNames(ctx, client, typed)
		for i := range names {
			names[i] += "/"
		}
		return names, err
	}
	list, err := client.Instances(ctx, service)
	if err != nil {
		return nil, err
	}
	return collect(list.Instances, func(instance api.Instance) string { return service + "/" + instance.ID }), nil
}

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func newReleaseTagCommand() *cobra.Command {
	var body api.TagRequest
	command := &cobra.Command{
		Use: "tag NAME", Short: "Make a signed tag and a link for a tester",
		Long: `Makes a tag that reaches a release with access: { signed: true }, also on routes with tags: trusted.
It prints a header for programs, and a link for browsers. The link sets a cookie for its host.

Whoever has the tag can use it until it expires, so treat it like a password. To end all tags of a
release early, remove signed: true. The command needs a token that may write the release's
workspace, and the edge logs it.

Exit codes: 0 success, 1 failure, 2 invalid flags, 5 the release accepts no signed tags or the edge
has no key, 7 no edge is available.`,
		Example: `  grayfed release tag v2-beta --for 2h --url https://app.example.com/cart
  grayfed release tag v2-beta --for 10m -o json | jq -r .header`,
		Args: argumentCount(1, 1, "name one release; grayfed release status lists them"),
	}
	c, flags := &releaseCall{command: command}, command.Flags()
	command.ValidArgsFunction = firstArgument(c.live(releaseNames))
	flags.DurationVar((*time.Duration)(&body.For), "for", time.Hour, "how long the tag is valid, at most 720h")
	flags.StringVar(&body.URL, "url", "", "page that the link opens")
	flags.StringVarP(&body.Reason, "reason", "m", "", "why or for whom, for the edge's log")
	for _, name := range []string{"for", "url", "reason"} {
		complete(command, name, cobra.NoFileCompletions)
	}
	c.as.register(command)
	c.attach(command, func(client *api.Client, args []string) error {
		edges := c.withOthers(client)
		defer closeAll(edges)
		if !federation.ValidName(args[0]) {
			return usageError(fmt.Errorf("found %q, allowed the name of a release; grayfed release status lists them", args[0]))
		}
		body.Author = completeOrigin(command.Context(), federation.Origin{}, nil).Author
		tag, err := askInTurn(command.Context(), edges, func(ctx context.Context, edge *api.Client) (*api.SignedTag, error) {
			return edge.SignTag(ctx, args[0], body)
		})
		if err != nil {
			return c.failure(err)
		}
		return c.as.print(command, tag, printableLines(signedTagText(tag)))
	})
	return command
}

func signedTagText(t *api.SignedTag) string {
	text := fmt.Sprintf("Tag for release %s, valid until %s\n\n  curl     -H 'x-release-tag: %s'\n", t.Release, t.Expires.Format(time.RFC3339), t.Header)
	if t.Link != "" {
		text += "  browser  " + t.Link + "\n  leave    " + t.LeaveLink + "\n"
	} else {
		text += "  browser  add ?" + t.Query + " to a page's URL, or pass --url\n  leave    add ?grayfed-tag=off\n"
	}
	if !t.Restricted {
		text += "\nThe release has no access rule, so its plain name works for everybody, except on routes with tags: trusted.\n"
	}
	return text
}

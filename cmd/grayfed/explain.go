package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

func newExplainCommand() *cobra.Command {
	var (
		to      connection
		request api.ExplainRequest
		headers []string
	)
	command := &cobra.Command{
		Use:   "explain PATH",
		Short: "Show how an edge would route a request",
		Long: `Shows how an edge would route a request, without sending it: the route, the release, the
selected instance, and the path and host that the instance would receive. A table lists
the rungs, which are the steps in which the edge looks for an instance, and why each was
selected or skipped.

Credentials in --header are checked, and the output says why they or a release tag are refused.
No quota is used. The request has no client certificate, so mtls refuses it. An external
authorization service is not asked, and counts as consenting.`,
		Example: `  grayfed explain /api/v1/users/42 --release-tag v2-beta
  grayfed explain '/api/v1/users/42?lang=en' --method POST --host api.example.com
  grayfed explain / --header 'x-tenant: acme' -o json
  grayfed explain /orders/7 -H "authorization: Bearer $TOKEN" --client-ip 203.0.113.9`,
		Args: argumentCount(1, 1, "name one path: grayfed explain /api/v1/users/42"),
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			request.Path, request.Query, _ = strings.Cut(args[0], "?")
			request.Headers, err = parsePairs("--header", ":", headers)
			for name, value := range request.Headers {
				request.Headers[name] = strings.Trim(value, " \t")
			}
			return err
		},
	}
	flags := command.Flags()
	flags.StringVar(&request.Method, "method", "GET", "method of the request")
	flags.StringVar(&request.Host, "host", "", "Host header of the request")
	flags.StringVar(&request.Tag, "release-tag", "", "value of the x-release-tag header")
	flags.StringVar(&request.ClientIP, "client-ip", "", "address of the client, for routes with addresses, and releases that accept tags only from some networks")
	flags.StringArrayVarP(&headers, "header", "H", nil, "request header, NAME:VALUE (repeatable)")
	completeWords(command, "method", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
	complete(command, "release-tag", to.live(releaseNames))
	command.ValidArgsFunction = cobra.NoFileCompletions
	return query(command, &to, func(client *api.Client, ctx context.Context) (*api.Explanation, error) {
		return client.Explain(ctx, request)
	}, func(e *api.Explanation) string { return explainTable(request, e) })
}

func explainTable(request api.ExplainRequest, e *api.Explanation) string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s %s", request.Method, request.Path)
	if request.Tag != "" {
		fmt.Fprintf(&text, ", release tag %s", request.Tag)
	}
	text.WriteString("\n  " + verdict(e) + "\n")
	upstream := e.UpstreamPath
	if upstream != "" && e.UpstreamHost != "" {
		upstream += " with Host " + e.UpstreamHost
		if request.Host == "" && e.Endpoint != nil && e.UpstreamHost == e.Endpoint.Address {
			upstream += " (for a request without a Host; set one with --host)"
		}
	}
	// field prints a line for each value, the first with the name.
	field := func(name string, values ...string) {
		for _, value := range values {
			if value != "" {
				fmt.Fprintf(&text, "  %-10s%s\n", name, value)
			}
			name = ""
		}
	}
	for _, fact := range [][2]string{
		{"detail", e.Detail}, {"route", e.Route}, {"user", e.User}, {"upstream", upstream}, {"service", e.Service}, {"release", e.Release},
		{"subset", e.Subset}, {"rung", e.Rung}, {"zone", e.Zone}, {"reason", e.Reason},
	} {
		field(fact[0], fact[1])
	}
	if e.Reason == "address-denied" && request.ClientIP == "" {
		field("hint", "the route checks addresses, so name the client's with --client-ip")
	}
	if e.RejectedTag != "" {
		field("rejected", "the tag of release "+e.RejectedTag+": "+e.RejectedTagReason)
	}
	if e.Endpoint != nil {
		field("endpoint", candidate(*e.Endpoint))
	}
	field("next", collect(e.Next, candidate)...)
	field("near miss", collect(e.NearMisses, func(near api.NearMiss) string {
		if len(near.Needs) == 0 {
			return "route " + near.Route + " also matches, but " + e.Route + " takes precedence"
		}
		return "route " + near.Route + " would match with " + strings.Join(near.Needs, " and ")
	})...)
	if len(e.Steps) == 0 {
		return text.String()
	}
	var rows [][]string
	for _, s := range e.Steps {
		why := s.Reason
		if s.Demoted {
			why = strings.TrimPrefix(why+"; zone is demoted", "; ")
		}
		rows = append(rows, []string{
			s.Rung, s.Subset, s.Zone, fmt.Sprintf("%.4g%%", s.SharePercent),
			fmt.Sprintf("%d of %d", s.Usable, s.Registered), why,
		})
	}
	return text.String() + "\n" + formatTable([]string{"RUNG", "SUBSET", "ZONE", "SHARE", "USABLE", "REASON"}, rows, "")
}

// verdict describes the outcome in a few words.
func verdict(e *api.Explanation) string {
	switch e.Outcome {
	case api.OutcomeRouted:
		if e.Endpoint != nil {
			return "goes to " + e.Endpoint.ID + " in " + e.Endpoint.Zone
		}
		return "is forwarded"
	case api.OutcomeQueued:
		return "is queued: all healthy instances are at their request limit"
	case api.OutcomeNoRoute:
		return fmt.Sprintf("gets status %d: no route matches", e.Status)
	case api.OutcomeMethodNotAllowed:
		return fmt.Sprintf("gets status %d: its route does not allow the method", e.Status)
	case api.OutcomeBadRequest:
		return fmt.Sprintf("gets status %d: the request is malformed", e.Status)
	case api.OutcomeLocalReply:
		return fmt.Sprintf("gets status %d from the edge itself", e.Status)
	case api.OutcomeUnavailable:
		return fmt.Sprintf("gets status %d: no rung has a usable instance", e.Status)
	}
	return fmt.Sprintf("%s (%d)", e.Outcome, e.Status) // an edge of a later version
}

func candidate(c api.Candidate) string {
	text := c.ID + " at " + c.Address + " in " + c.Zone
	if c.Version != "" {
		text += ", version " + c.Version
	}
	if text += ", " + c.Rung; c.Through != "" {
		text += ", through edge " + c.Through
	}
	return text
}

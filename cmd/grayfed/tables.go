package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/cmd/grayfed/releaseview"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// shortHash is how much of a hash a table shows: enough to compare by eye.
const shortHash = 12

func federationTable(f *api.Federation) string {
	var rows [][]string
	for _, e := range f.Edges {
		id := e.ID
		if id == f.Edge {
			id += "*"
		}
		lag, age := "", ""
		if e.Status == "alive" { // otherwise the values are outdated
			lag, age = milliseconds(e.LagMS), milliseconds(e.ViewAgeMS)
		}
		rows = append(rows, []string{
			id, e.Zone, e.Region, e.Status, strconv.FormatInt(e.Revision, 10), strconv.FormatUint(e.Clock, 10),
			short(e.Digest), short(e.Config), lag, age,
		})
	}
	head := []string{"EDGE", "ZONE", "REGION", "STATUS", "REVISION", "CLOCK", "DIGEST", "CONFIG", "LAG", "VIEW AGE"}
	lines := []string{
		formatTable(head, rows, "no edge is known"),
		fmt.Sprintf("* this edge knows %s, %d unhealthy, and owns %d", count(f.Instances, "instance"), f.Unhealthy, f.Registry.Owned),
	}
	if f.Registry.Orphans > 0 {
		lines = append(lines, count(f.Registry.Orphans, "orphaned instance")+", owned by no live edge")
	}
	if f.Registry.Stale > 0 {
		lines = append(lines, count(f.Registry.Stale, "stale instance")+", kept although no heartbeat is accepted")
	}
	switch r := f.Registry; {
	case r.FromCache:
		lines = append(lines, "its view is cached from an earlier run: etcd has not answered since it started")
	case !r.StaleSince.IsZero():
		lines = append(lines, "its view is stale: etcd last confirmed it "+milliseconds(r.ViewAgeMS)+" ago")
	}
	if f.Registry.Error != "" {
		lines = append(lines, "etcd: "+f.Registry.Error)
	}
	if f.Registry.Queued > 0 {
		lines = append(lines, count(f.Registry.Queued, "write")+" waiting for etcd")
	}
	if f.SettingsError != "" {
		lines = append(lines, settingsRejected, f.SettingsError)
	}
	if f.Documents.Error != "" {
		lines = append(lines, fmt.Sprintf("its newest documents are rejected, it runs on %s, applied %s:",
			short(f.Documents.Hash), f.Documents.AppliedAt.Format(time.RFC3339)), f.Documents.Error)
	}
	for _, warning := range f.Documents.Warnings {
		lines = append(lines, "warning: "+warning)
	}
	return strings.Join(lines, "\n") + "\n"
}

func servicesTable(list *api.Services) string {
	var rows [][]string
	for _, s := range list.Services {
		rows = append(rows, []string{
			s.Name, strconv.Itoa(s.Instances), strconv.Itoa(s.Usable), strconv.Itoa(s.Unhealthy), strconv.Itoa(s.Draining),
			counts(s.Versions), counts(s.Zones), baseline(&s), strings.Join(s.Releases, ","),
		})
	}
	head := []string{"SERVICE", "INSTANCES", "USABLE", "UNHEALTHY", "DRAINING", "VERSIONS", "ZONES", "BASELINE", "RELEASES"}
	return formatTable(head, rows, "no service has an instance or a document") + staleNote(list.StaleSince)
}

// staleNote returns a note on the age of a list, or "" if etcd confirms the list.
func staleNote(since time.Time) string {
	if since.IsZero() {
		return ""
	}
	return fmt.Sprintf("\netcd does not answer this edge: this is what it knew %s ago\n", time.Since(since).Round(time.Second))
}

func instancesTable(list *api.Instances) string {
	var rows [][]string
	reasons := false // the column is omitted if it is empty
	for _, i := range list.Instances {
		health := i.Health.Status
		if health == "recovering" {
			health += fmt.Sprintf(" %d%%", i.Health.Percent)
		}
		rows = append(rows, []string{
			i.Service, i.ID, i.Version, i.Zone, i.Region, i.Address, i.Protocol, health, state(&i), weight(&i),
			strconv.FormatInt(i.InFlight, 10), i.Owner, reason(&i.Health),
		})
		reasons = reasons || reason(&i.Health) != ""
	}
	head := []string{"SERVICE", "ID", "VERSION", "ZONE", "REGION", "ADDRESS", "PROTOCOL", "HEALTH", "STATE", "WEIGHT", "IN FLIGHT", "OWNER", "REASON"}
	if !reasons {
		head = head[:len(head)-1]
		for n := range rows {
			rows[n] = rows[n][:len(head)]
		}
	}
	none := "no instance is registered"
	if list.Service != "" {
		none = "no instance of " + list.Service + " is registered"
	}
	return formatTable(head, rows, none) + staleNote(list.StaleSince)
}

// weight also shows the registered weight if an operator has set another.
func weight(i *api.Instance) string {
	text := strconv.Itoa(i.Weight)
	if i.RegisteredWeight != nil {
		text += fmt.Sprintf(" (registered %d)", *i.RegisteredWeight)
	}
	return text
}

// reason says why an instance is not healthy, and which edges see it differently.
func reason(h *api.Health) string {
	var parts []string
	if h.Reason != "" {
		text := h.Reason
		if h.Status == "recovering" {
			text = "after " + text
		}
		if h.Source != "own" && h.Observer != "" {
			text += " (reported by " + h.Observer + ")"
		}
		parts = append(parts, text)
	}
	for _, o := range h.OtherObservers {
		text := o.Status + " for " + o.Edge
		if o.Reason != "" {
			text += ": " + o.Reason
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

// state returns whether an instance gets requests, followed by its flags.
func state(i *api.Instance) string {
	text := "not usable"
	switch {
	case i.Draining:
		text = "draining"
	case i.Failed:
		text = "failed"
	case i.Usable:
		text = "usable"
	}
	if i.Orphaned {
		text += ", orphaned"
	}
	if i.Stale {
		text += ", stale"
	}
	return text
}

func eventsTable(list *api.Events) string {
	var rows [][]string
	for _, e := range list.Events {
		about := cmp.Or(e.Edge, e.Zone)
		if e.Instance != "" {
			about = e.Service + "/" + e.Instance
		}
		if e.Workspace != "" {
			about = "workspace " + e.Workspace
		}
		if e.Release != "" {
			about = "release " + e.Release
		}
		var facts []string
		if e.Generation != 0 {
			facts = append(facts, strings.TrimSuffix(fmt.Sprintf("generation %d by %s", e.Generation, e.Author), " by "))
		}
		if e.Status != "" {
			facts = append(facts, e.Status)
		}
		if e.PreviousOwner != "" {
			facts = append(facts, "from "+e.PreviousOwner+" to "+e.Owner)
		}
		if e.Detail != "" {
			facts = append(facts, e.Detail)
		}
		rows = append(rows, []string{e.Time.UTC().Format(time.RFC3339), string(e.Type), about, strings.Join(facts, ", ")})
	}
	return formatTable([]string{"TIME", "EVENT", "OBJECT", "DETAIL"}, rows, "no events since the edge started")
}

func releasesTable(list *api.Releases) string {
	var rows [][]string
	for _, r := range list.Releases {
		phase := string(r.Status.Phase)
		if r.Paused {
			phase += " (document paused)"
		}
		for _, service := range slices.Sorted(maps.Keys(r.Services)) {
			c := r.Services[service]
			rows = append(rows, []string{
				r.Name, phase, releaseview.Percent(r.Status.Percent), releaseview.Step(&r), string(r.Fallback), service, selects(&c.Selector, c.Instances),
				fmt.Sprintf("%d of %d", c.Usable, c.Instances), counts(c.Zones),
			})
		}
	}
	head := []string{"RELEASE", "PHASE", "USERS", "STEP", "FALLBACK", "SERVICE", "SELECTOR", "USABLE", "ZONES"}
	return formatTable(head, rows, "no release is declared") + previewsTable(list.Previews)
}

func routesTable(list *api.Routes) string {
	var rows [][]string
	for _, r := range list.Routes {
		if r.RateLimits == nil && r.RateLimit != nil { // from an edge of an earlier version
			r.RateLimits = []api.RateLimit{*r.RateLimit}
		}
		limit := strings.Join(collect(r.RateLimits, rateLimit), "; ")
		methods := cmp.Or(strings.Join(r.Methods, ","), "any")
		rows = append(rows, []string{
			r.ID, strconv.Itoa(r.Priority), r.Host, r.Path, methods, matches(r.Headers, r.Query), r.Service, r.Tags, r.Auth, limit,
		})
	}
	head := []string{"ROUTE", "PRIORITY", "HOST", "PATH", "METHODS", "MATCHES", "SERVICE", "TAGS", "AUTH", "RATE LIMIT"}
	return formatTable(head, rows, "no route is declared")
}

// rateLimit formats a limit as "600/min per claim sub, burst 60, global".
func rateLimit(l api.RateLimit) string {
	text := fmt.Sprintf("%d/min", l.RPM)
	if len(l.Key) > 0 {
		text += " per " + strings.Join(l.Key, " and ")
	}
	if text += fmt.Sprintf(", burst %d", l.Burst); l.Global {
		text += ", global"
	}
	return text
}

// matches formats a route's conditions on headers and query parameters.
func matches(headers, query []api.Match) string {
	words := collect(headers, match)
	for _, m := range query {
		words = append(words, "?"+match(m))
	}
	return strings.Join(words, " ")
}

func match(m api.Match) string {
	switch {
	case m.Present != nil && *m.Present:
		return m.Name
	case m.Present != nil:
		return "!" + m.Name
	case m.Regex != "":
		return m.Name + "~" + m.Regex
	}
	return m.Name + "=" + m.Exact
}

func baseline(s *api.Service) string {
	if s.Baseline == nil || s.BaselineInstances == nil {
		return ""
	}
	return selects(s.Baseline, *s.BaselineInstances)
}

// selects formats a selector, with a note if it matches no instance: its version may be mistyped.
func selects(s *federation.Selector, instances int) string {
	text := s.String()
	if instances == 0 {
		text += " (no instance)"
	}
	return text
}

// counts formats a map as "az1:2 az2:1".
func counts(of map[string]int) string {
	words := make([]string, 0, len(of))
	for _, name := range slices.Sorted(maps.Keys(of)) {
		words = append(words, cmp.Or(name, "none")+":"+strconv.Itoa(of[name]))
	}
	return strings.Join(words, " ")
}

func short(hash string) string { return hash[:min(len(hash), shortHash)] }

func milliseconds(n int64) string { return (time.Duration(n) * time.Millisecond).String() }

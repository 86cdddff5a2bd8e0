package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// shortHash is how much of a hash a table shows: enough to compare by eye.
const shortHash = 12

func federationTable(f *api.Federation, out io.Writer) error {
	var rows [][]string
	for _, e := range f.Edges {
		id := e.ID
		if id == f.Edge {
			id += "*"
		}
		lag := ""
		if e.Status == "alive" { // else it is what it was then
			lag = milliseconds(e.LagMS)
		}
		rows = append(rows, []string{
			id, e.Zone, e.Region, e.Status, number(e.Revision), strconv.FormatUint(e.Clock, 10),
			short(e.Digest), short(e.Config), lag,
		})
	}
	head := []string{"EDGE", "ZONE", "REGION", "STATUS", "REVISION", "CLOCK", "DIGEST", "CONFIG", "LAG"}
	if err := writeTable(out, head, rows, "no edge is known"); err != nil {
		return err
	}
	lines := []string{
		fmt.Sprintf("\n* answered; it knows %s, %d unhealthy, and owns %d", count(f.Instances, "instance"), f.Unhealthy, f.Registry.Owned),
	}
	if f.Registry.Orphans > 0 {
		lines = append(lines, count(f.Registry.Orphans, "instance")+" without a living owner")
	}
	if f.Registry.Stale > 0 {
		lines = append(lines, count(f.Registry.Stale, "instance")+" kept although no heartbeat is accepted")
	}
	switch r := f.Registry; {
	case r.FromCache:
		lines = append(lines, "its view is that of an earlier run: etcd has not answered since it started")
	case !r.StaleSince.IsZero():
		lines = append(lines, "its view is stale: etcd confirmed it last "+milliseconds(r.LagMS)+" ago")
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
	_, err := fmt.Fprintln(out, strings.Join(lines, "\n"))
	return err
}

func servicesTable(list *api.Services, out io.Writer) error {
	var rows [][]string
	for _, s := range list.Services {
		rows = append(rows, []string{
			s.Name, strconv.Itoa(s.Instances), strconv.Itoa(s.Usable), strconv.Itoa(s.Unhealthy), strconv.Itoa(s.Draining),
			counts(s.Versions), counts(s.Zones), baseline(&s), strings.Join(s.Releases, ","),
		})
	}
	head := []string{"SERVICE", "INSTANCES", "USABLE", "UNHEALTHY", "DRAINING", "VERSIONS", "ZONES", "BASELINE", "RELEASES"}
	if err := writeTable(out, head, rows, "no service has an instance or a document"); err != nil {
		return err
	}
	return writeAge(out, list.StaleSince)
}

// writeAge says how old a list is, if etcd does not confirm it.
func writeAge(out io.Writer, staleSince time.Time) error {
	if staleSince.IsZero() {
		return nil
	}
	_, err := fmt.Fprintf(out, "\netcd does not answer this edge: this is what it knew %s ago\n", time.Since(staleSince).Round(time.Second))
	return err
}

func instancesTable(list *api.Instances, out io.Writer) error {
	var rows [][]string
	reasons := false // a column for them only where there is one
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
	if err := writeTable(out, head, rows, none); err != nil {
		return err
	}
	return writeAge(out, list.StaleSince)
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
			text += " (says " + h.Observer + ")"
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

// state is what becomes of requests to an instance.
func state(i *api.Instance) string {
	var words []string
	switch {
	case i.Draining:
		words = append(words, "draining")
	case i.Failed:
		words = append(words, "failed")
	case i.Usable:
		words = append(words, "usable")
	default:
		words = append(words, "not usable")
	}
	if i.Orphaned {
		words = append(words, "orphaned")
	}
	if i.Stale {
		words = append(words, "stale")
	}
	return strings.Join(words, ", ")
}

func eventsTable(list *api.Events, out io.Writer) error {
	var rows [][]string
	for _, e := range list.Events {
		about := cmp.Or(e.Edge, e.Zone)
		if e.Instance != "" {
			about = e.Service + "/" + e.Instance
		}
		var facts []string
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
	return writeTable(out, []string{"TIME", "EVENT", "OBJECT", "DETAIL"}, rows, "nothing has happened since the edge started")
}

func releasesTable(list *api.Releases, out io.Writer) error {
	var rows [][]string
	for _, r := range list.Releases {
		paused := "no"
		if r.Paused {
			paused = "yes"
		}
		for _, service := range slices.Sorted(maps.Keys(r.Services)) {
			c := r.Services[service]
			rows = append(rows, []string{
				r.Name, string(r.Fallback), paused, service, selects(&c.Selector, c.Instances),
				fmt.Sprintf("%d of %d", c.Usable, c.Instances), counts(c.Zones),
			})
		}
	}
	head := []string{"RELEASE", "FALLBACK", "PAUSED", "SERVICE", "SELECTOR", "USABLE", "ZONES"}
	return writeTable(out, head, rows, "no release is declared")
}

func routesTable(list *api.Routes, out io.Writer) error {
	var rows [][]string
	for _, r := range list.Routes {
		limit := ""
		if r.RateLimit != nil {
			limit = fmt.Sprintf("%d/min, burst %d", r.RateLimit.RPM, r.RateLimit.Burst)
		}
		methods := strings.Join(r.Methods, ",")
		if methods == "" {
			methods = "any"
		}
		rows = append(rows, []string{
			r.ID, strconv.Itoa(r.Priority), r.Host, r.Path, methods, matches(r.Headers, r.Query), r.Service, r.Tags, limit,
		})
	}
	head := []string{"ROUTE", "PRIORITY", "HOST", "PATH", "METHODS", "MATCHES", "SERVICE", "TAGS", "RATE LIMIT"}
	return writeTable(out, head, rows, "no route is declared")
}

// matches is how conditions on headers and query read in a table.
func matches(headers, query []api.Match) string {
	var words []string
	for _, m := range headers {
		words = append(words, match(m))
	}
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

// selects is a selector, with a note if it matches no instance: its version may be mistyped.
func selects(s *federation.Selector, instances int) string {
	text := s.String()
	if instances == 0 {
		text += " (no instance)"
	}
	return text
}

// counts is "az1:2 az2:1".
func counts(of map[string]int) string {
	words := make([]string, 0, len(of))
	for _, name := range slices.Sorted(maps.Keys(of)) {
		label := name
		if label == "" {
			label = "none"
		}
		words = append(words, label+":"+strconv.Itoa(of[name]))
	}
	return strings.Join(words, " ")
}

func number(n int64) string { return strconv.FormatInt(n, 10) }

func short(hash string) string { return hash[:min(len(hash), shortHash)] }

func milliseconds(n int64) string { return (time.Duration(n) * time.Millisecond).String() }

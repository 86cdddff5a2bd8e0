package releaseview

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Line returns the status in one line, for a log.
func Line(r *api.Release, now time.Time) string {
	s := &r.Status
	parts := []string{headline(r), s.Summary}
	if len(s.History) > 0 {
		if c := s.History[len(s.History)-1]; c.Client != "" && !strings.Contains(s.Summary, c.Reason) {
			parts = append(parts, fmt.Sprintf("%s by %s: %s", c.Action, c.Author, c.Reason))
		}
	}
	for _, check := range s.Checks {
		if check.Outcome != rollout.CheckPass && !strings.Contains(s.Summary, check.Name) {
			parts = append(parts, fmt.Sprintf("check %s: %s%s", check.Name, check.Outcome, inParentheses(check.Detail)))
		}
	}
	for _, tags := range s.LostTags {
		if tags.Lost > 0 {
			parts = append(parts, tags.Service+" drops release tags")
		}
	}
	for _, warning := range s.Warnings {
		parts = append(parts, "warning: "+warning)
	}
	return now.UTC().Format(time.RFC3339) + " " + Printable(strings.Join(parts, "; "))
}

// measurement matches a number or a duration that is not part of a name.
var measurement = regexp.MustCompile(`\b\d[\d.hms]*( (second|minute|hour)s?)?`)

// Changed reports whether a status is worth a new line. Counts and countdowns alone are not.
func Changed(before, after *api.Release) bool {
	essence := func(r *api.Release) string {
		s := &r.Status
		return fmt.Sprint(s.Generation, s.Percent, s.Missing, measurement.ReplaceAllString(Line(r, time.Time{}), ""))
	}
	return essence(before) != essence(after)
}

// Frame returns the page and a footer in at most height lines of at most width characters. If the
// page is too long, it leaves out old changes first, then empty lines, and then its end.
func Frame(r *api.Release, now time.Time, footer string, width, height int) []string {
	var lines []string
	end := wrap(Printable(footer), width)
	end = end[:min(len(end), height/4)]
	room := height - len(end)
	for changes := historyRows; changes >= 0; changes-- {
		if lines = page(r, now, width, changes); len(lines) < room {
			return slices.Concat(lines, []string{""}, end)
		}
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	if len(lines) > room && room > 2 {
		lines[room-1] = "..."[:min(3, width)]
	}
	return append(lines[:min(len(lines), room)], end...)
}

// wrap breaks a line at spaces. The rest continues below the line's last column if that has room.
func wrap(line string, width int) (lines []string) {
	rest, indent := []rune(line), 0
	if at := strings.LastIndex(line, gap); at >= 0 {
		if indent = len([]rune(line[:at])) + len(gap); width-indent < indent/2 {
			indent = min(len(gap), width/2)
		}
	}
	for len(rest) > width {
		cut := width
		for cut > indent && rest[cut] != ' ' {
			cut--
		}
		if cut == indent { // one long word
			cut = width
		}
		lines = append(lines, strings.TrimRight(string(rest[:cut]), " "))
		rest = []rune(strings.Repeat(" ", indent) + strings.TrimLeft(string(rest[cut:]), " "))
	}
	return append(lines, string(rest))
}

package controller

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestArmedLog logs one line when a standby has not been armed for a while and one when it is
// armed again, and nothing about a start or an election.
func TestArmedLog(t *testing.T) {
	var out strings.Builder
	log := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
	var a armedLog
	now := time.Now()
	for _, step := range []struct {
		notArmed string
		lasts    time.Duration
		want     string
	}{
		{"not ready", 10 * time.Second, ""},
		{"", time.Minute, ""},
		{"no leader", 10 * time.Second, ""},
		{"", time.Second, ""},
		{"no leader", time.Hour, "level=WARN msg=\"standby is not armed, and would stay out of service if all primaries died now\" reason=\"no leader\"\n"},
		{"not ready", time.Hour, ""},
		{"", time.Hour, "level=INFO msg=\"standby is armed again, and goes into service when all primaries are dead\" after=2h0m0s\n"},
	} {
		out.Reset()
		for end := now.Add(step.lasts); now.Before(end); now = now.Add(500 * time.Millisecond) {
			a.update(log, step.notArmed, now)
		}
		if out.String() != step.want {
			t.Errorf("%q for %s: logged %q, want %q", step.notArmed, step.lasts, out.String(), step.want)
		}
	}
}

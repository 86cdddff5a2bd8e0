package edge

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/grayfed/grayfed/edge/config"
)

// Options configure an [Edge].
type Options struct {
	// Bootstrap is the settings of edge.yaml. Required.
	Bootstrap *config.Bootstrap
	// Version is the program's, for people.
	Version string
	// Output takes the access log and the process log. Required.
	Output io.Writer
	// Now is the wall clock, for whatever has a date; nil: time.Now. Spans are
	// measured by Go's monotonic clock, which no leap of the wall clock moves.
	Now func() time.Time
	// Reload has the running edge read its configuration again at each value, and
	// change what can change without a restart; nil: never.
	Reload <-chan os.Signal
	// OnPhase is told what the edge does from now on, and how long a stop may take; nil:
	// nobody is.
	OnPhase func(phase Phase, atMost time.Duration)
}

// Phase is a part of an edge's life.
type Phase string

// After PhaseReloading comes PhaseReady again.
const (
	PhaseReady     Phase = "ready"
	PhaseReloading Phase = "reloading"
	PhaseStopping  Phase = "stopping"
)

func (o *Options) onPhase() func(Phase, time.Duration) {
	if o.OnPhase != nil {
		return o.OnPhase
	}
	return func(Phase, time.Duration) {}
}

func (o *Options) now() func() time.Time {
	if o.Now != nil {
		return o.Now
	}
	return time.Now
}

func (o *Options) validate() error {
	if o.Bootstrap == nil || o.Output == nil {
		return errors.New("an edge needs its settings and an output")
	}
	return o.Bootstrap.Validate()
}

// newLog returns the process log as the settings want it, its level, and what bounds it.
func newLog(settings config.Log, out io.Writer) (*slog.Logger, *slog.LevelVar, *logLimit) {
	level := new(slog.LevelVar)
	level.Set(logLevel(settings))
	options := &slog.HandlerOptions{Level: level}
	var handler slog.Handler = slog.NewJSONHandler(out, options)
	if settings.Format == "text" {
		handler = slog.NewTextHandler(out, options)
	}
	limit := &logLimit{out: handler, messages: make(map[string]*messageCount)}
	return slog.New(limitedHandler{handler, limit}), level, limit
}

func logLevel(settings config.Log) (level slog.Level) {
	if err := level.UnmarshalText([]byte(settings.Level)); err != nil {
		return slog.LevelInfo // validated; unreachable for read settings
	}
	return level
}

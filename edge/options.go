package edge

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/grayfed/grayfed/edge/config"
)

// Options configure an [Edge].
type Options struct {
	// Bootstrap is the settings of edge.yaml. Required.
	Bootstrap *config.Bootstrap
	// Version is the program's version, for logs and metrics.
	Version string
	// Output receives the access log and the process log. Required.
	Output io.Writer
	// Now is the wall clock, for dates. Durations use Go's monotonic clock. Defaults to time.Now.
	Now func() time.Time
	// Reload makes the edge read its configuration again for each value. Optional.
	Reload <-chan os.Signal
	// OnPhase is called when a phase begins. atMost is how long PhaseStopping may take. Optional.
	OnPhase func(phase Phase, atMost time.Duration)
}

// Phase is a stage of an edge's lifecycle.
type Phase string

// After PhaseReloading comes PhaseReady again.
const (
	PhaseReady     Phase = "ready"
	PhaseReloading Phase = "reloading"
	PhaseStopping  Phase = "stopping"
)

// validate also fills in the defaults.
func (o *Options) validate() error {
	if o.Bootstrap == nil || o.Output == nil {
		return errors.New("edge: Options.Bootstrap and Options.Output are required")
	}
	if o.OnPhase == nil {
		o.OnPhase = func(Phase, time.Duration) {}
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o.Bootstrap.Validate()
}

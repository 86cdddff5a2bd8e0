package main

import (
	"context"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/edge"
)

// startReport is how often systemd is notified that an edge is still starting.
const startReport = 10 * time.Second

// notifySystemd sends lines of the protocol of sd_notify(3). It does nothing when systemd has
// not started this program as a unit of Type=notify.
func notifySystemd(format string, values ...any) {
	_, _ = daemon.SdNotify(false, fmt.Sprintf(format, values...)) // best effort
}

// reportPhase notifies systemd of the edge's new phase.
func reportPhase(phase edge.Phase, atMost time.Duration) {
	switch phase {
	case edge.PhaseReady:
		notifySystemd("READY=1\nSTATUS=serving clients")
	case edge.PhaseReloading:
		var now unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // every Linux has it
		notifySystemd("RELOADING=1\nMONOTONIC_USEC=%d\nSTATUS=reading the configuration again", now.Nano()/1000)
	case edge.PhaseStopping:
		notifySystemd("STOPPING=1\nEXTEND_TIMEOUT_USEC=%d\nSTATUS=stopping, which takes %s at most", atMost.Microseconds(), atMost)
	}
}

// reportHealth keeps systemd from giving up on an edge that still starts, and feeds its
// watchdog as long as the edge answers on its data port. It returns when ctx ends.
func reportHealth(ctx context.Context, e *edge.Edge) {
	watchdog, _ := daemon.SdWatchdogEnabled(false) // 0 if the variable is malformed
	every := startReport
	if watchdog > 0 {
		every = watchdog / 2
	}
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		if reason := e.Starting(); reason != nil {
			notifySystemd("EXTEND_TIMEOUT_USEC=%d\nSTATUS=starting: %s", (3 * every).Microseconds(), reason)
		}
		if watchdog > 0 {
			asking, cancel := context.WithTimeout(ctx, every/2)
			err := e.Alive(asking)
			cancel()
			if err == nil {
				notifySystemd("WATCHDOG=1")
			} else if ctx.Err() == nil {
				notifySystemd("STATUS=the data port does not answer: %s", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/cmd/grayfed/releaseview"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// watchInterval is half of the interval at which edges exchange their counts.
	watchInterval = 250 * time.Millisecond
	// watchOutage is how long a watch continues without an answer: enough for an edge to restart.
	watchOutage = time.Minute
)

// watch shows a release until it has ended. The error tells how it has ended.
func (c *releaseCall) watch(ctx context.Context, edges []*api.Client, release *api.Release) error {
	out := c.command.OutOrStdout()
	var view watchView = &changeLog{out: out, notes: c.command.ErrOrStderr(), as: c.as}
	if width, _ := terminalSize(out); width > 0 && c.as.String() == string(asTable) && os.Getenv("TERM") != "dumb" {
		view = &liveScreen{terminal: out}
	}
	release, err := c.poll(ctx, edges, release, view)
	if err := cmp.Or(view.end(release), err); err != nil {
		return err
	}
	switch s := &release.Status; s.Phase {
	case rollout.Complete:
		return nil
	case rollout.Aborted:
		return exitError{exitReverted, fmt.Errorf("release %s was aborted", c.name)}
	default:
		return fmt.Errorf("release %s has stopped before it was complete", c.name)
	}
}

// poll returns the last status that it has seen, also with an error.
func (c *releaseCall) poll(ctx context.Context, edges []*api.Client, release *api.Release, view watchView) (*api.Release, error) {
	answered, begun, trouble := time.Now(), false, ""
	for phase := release.Status.Phase; phase.InProgress() || phase == rollout.Idle && !begun; phase = release.Status.Phase {
		begun = phase != rollout.Idle
		if err := view.show(release, trouble); err != nil {
			return release, err
		}
		wait.Sleep(ctx, watchInterval)
		next, err := askInTurn(ctx, edges, func(ctx context.Context, edge *api.Client) (*api.Release, error) {
			next, err := c.read(ctx, edge)
			// An edge that lags may still show the abort before this start.
			if err == nil && next.Status.Generation < release.Status.Generation {
				err = exitError{exitUnavailable, fmt.Errorf("edge %s has an older state of the release", edge.URL())}
			}
			return next, err
		})
		switch {
		case ctx.Err() != nil && !begun:
			return release, fmt.Errorf("stopped watching; release %s has not been started", c.name)
		case ctx.Err() != nil:
			return release, fmt.Errorf("stopped watching; the release continues, and grayfed release abort %s takes it back", c.name)
		case err == nil:
			release, answered, trouble = next, time.Now(), ""
		case exitCodeOf(err) != exitUnavailable:
			return release, c.failure(err)
		case time.Since(answered) > watchOutage:
			return release, exitError{exitUnavailable, fmt.Errorf("stopped watching after %s without an answer; the release continues on the edges that run: %w", watchOutage, err)}
		default:
			trouble = fmt.Sprintf("no status since %s UTC, still trying: %v", answered.UTC().Format(time.TimeOnly), err)
		}
	}
	return release, nil
}

// watchView is where a watch shows a release.
type watchView interface {
	// show presents the latest status. trouble is "" unless that status is out of date.
	show(release *api.Release, trouble string) error
	// end leaves the last status in the output.
	end(release *api.Release) error
}

var _, _ watchView = (*changeLog)(nil), (*liveScreen)(nil)

// changeLog prints one line, JSON object or YAML document per change.
type changeLog struct {
	out, notes io.Writer
	as         format
	last       *api.Release
	troubled   bool
}

func (l *changeLog) show(release *api.Release, trouble string) (err error) {
	if trouble != "" && !l.troubled {
		_, _ = fmt.Fprintln(l.notes, "warning:", releaseview.Printable(trouble))
	}
	if l.troubled = trouble != ""; l.last != nil && !releaseview.Changed(l.last, release) {
		return nil
	}
	l.last = release
	var text bytes.Buffer
	switch l.as {
	case asJSON:
		err = writeJSON(&text, release, "")
	case asYAML:
		text.WriteString("---\n")
		err = writeYAML(&text, release)
	default:
		fmt.Fprintln(&text, releaseview.Line(release, time.Now()))
	}
	if err == nil {
		_, err = text.WriteTo(l.out)
	}
	return err
}

func (l *changeLog) end(release *api.Release) error { return l.show(release, "") }

// terminalSize returns zeros unless out is a terminal that knows its size.
func terminalSize(out io.Writer) (width, height int) {
	if file, ok := out.(*os.File); ok {
		if size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ); err == nil {
			return int(size.Col), int(size.Row)
		}
	}
	return 0, 0
}

// Control sequences of xterm, which all common terminals understand.
const (
	enterScreen, leaveScreen = "\x1b[?1049h", "\x1b[?1049l"
	wrapOff, wrapOn          = "\x1b[?7l", "\x1b[?7h"
	cursorHome               = "\x1b[H"
	eraseLine, eraseBelow    = "\x1b[2K", "\x1b[J"
)

// liveScreen redraws the status on the terminal's alternate screen. There, neither typing nor a
// change of the window's size leaves parts of old frames behind.
type liveScreen struct {
	terminal io.Writer
	entered  bool
}

func (s *liveScreen) show(release *api.Release, trouble string) error {
	width, height := terminalSize(s.terminal)
	now := time.Now()
	footer := cmp.Or(trouble, "as of "+now.UTC().Format(time.TimeOnly)+" UTC; Ctrl-C stops watching, not the release")
	// The cursor needs a column: at the right margin, erasing would remove the last character.
	lines := releaseview.Frame(release, now, footer, max(1, width-1), max(1, height))
	// Without wrapping, characters of double width cannot make the screen scroll.
	frame := wrapOff + cursorHome + eraseLine + strings.Join(lines, "\r\n"+eraseLine) + eraseBelow + wrapOn
	if !s.entered {
		frame, s.entered = enterScreen+frame, true
	}
	_, err := io.WriteString(s.terminal, frame)
	return err
}

func (s *liveScreen) end(release *api.Release) error {
	width, _ := terminalSize(s.terminal)
	page := releaseview.Page(release, time.Now(), width)
	if s.entered {
		page = leaveScreen + page
	}
	_, err := io.WriteString(s.terminal, page)
	return err
}

package report

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

const (
	// progressWidth is a line length that fits any terminal.
	progressWidth = 79
	// progressEvery is the interval of status lines in a file or a CI log.
	progressEvery = 5 * time.Second
)

// Live is the current status of a run.
type Live struct {
	Elapsed, Of time.Duration
	Rate        float64 // recent requests/s
	P50, P99    time.Duration
	Lost, Wrong int
	Faults      []string // the active faults
}

// Progress prints a run's status: on a terminal as one line that is updated in place,
// otherwise as periodic lines. It is safe for concurrent use.
type Progress struct {
	mu    sync.Mutex
	w     io.Writer
	tty   bool
	shown bool          // the terminal shows a status line
	next  time.Duration // when the next periodic line is due
}

// NewProgress returns a Progress that writes to w. tty says whether w is a terminal.
func NewProgress(w io.Writer, tty bool) *Progress { return &Progress{w: w, tty: tty} }

// Update shows the status. It ignores write errors.
func (p *Progress) Update(live Live) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf("%5.1f/%.0f s  %.0f/s  p50 %s  p99 %s  lost %s  wrong %s", live.Elapsed.Seconds(), live.Of.Seconds(),
		live.Rate, span(live.P50), span(live.P99), count(live.Lost), count(live.Wrong))
	if len(live.Faults) > 0 {
		line += "  | " + sanitize(strings.Join(live.Faults, ", "))
	}
	if !p.tty {
		if live.Elapsed >= p.next {
			p.next = live.Elapsed - live.Elapsed%progressEvery + progressEvery
			_, _ = fmt.Fprintln(p.w, line)
		}
		return
	}
	if letters := []rune(line); len(letters) > progressWidth {
		line = string(letters[:progressWidth-3]) + "..."
	}
	// Erase in Line (ECMA-48, EL) removes the rest of a longer previous line.
	_, _ = fmt.Fprint(p.w, "\r"+line+"\x1b[K")
	p.shown = true
}

// Print writes a permanent line, such as an injected fault.
func (p *Progress) Print(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
	margin := text[:len(text)-len(strings.TrimLeft(text, " "))]
	_, _ = fmt.Fprintln(p.w, margin+sanitize(text))
}

// Begin starts the next run.
func (p *Progress) Begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
	p.next = 0
}

// End clears the status line.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
}

func (p *Progress) clear() {
	if p.shown {
		_, _ = fmt.Fprint(p.w, "\r\x1b[K")
		p.shown = false
	}
}

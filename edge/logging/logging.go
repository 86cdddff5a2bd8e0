// Package logging writes an edge's log, which neither floods its reader nor waits for it.
package logging

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"
)

// At most Burst lines with the same message are written per window. When a zone dies with
// hundreds of instances, the first lines and a count say enough.
const (
	Burst  = 10
	window = 10 * time.Second
)

// Log limits the lines of each message and writes them to its Output.
type Log struct {
	*slog.Logger
	Unlimited *slog.Logger // for lines that must never be suppressed
	Output    *Output

	level slog.LevelVar

	mu       sync.Mutex
	messages map[string]*messageCount // few, since messages are constant
}

type messageCount struct {
	since time.Time
	lines int
	level slog.Level
}

// New returns a log in the format "text", or else in JSON.
func New(out io.Writer, format, level string) *Log {
	l := &Log{messages: make(map[string]*messageCount)}
	l.SetLevel(level)
	l.Output = newOutput(out, func(lines int) { l.Warn("log lines dropped because the output is not being read", "lines", lines) })
	options := &slog.HandlerOptions{Level: &l.level}
	var handler slog.Handler = slog.NewJSONHandler(l.Output, options)
	if format == "text" {
		handler = slog.NewTextHandler(l.Output, options)
	}
	l.Logger, l.Unlimited = slog.New(limitedHandler{handler, l}), slog.New(handler)
	return l
}

// SetLevel sets the level by its name in slog. It ignores an unknown name.
func (l *Log) SetLevel(level string) { _ = l.level.UnmarshalText([]byte(level)) }

// admit counts a line and reports whether to write it.
func (l *Log) admit(r *slog.Record) bool {
	l.Flush(r.Time)
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.messages[r.Message]
	if m == nil {
		m = &messageCount{since: r.Time, level: r.Level}
		l.messages[r.Message] = m
	}
	m.lines++
	return m.lines <= Burst
}

// Flush logs the number of suppressed lines for each message whose window has ended.
func (l *Log) Flush(now time.Time) {
	var summaries []slog.Record
	l.mu.Lock()
	for message, m := range l.messages {
		if now.Sub(m.since) < window {
			continue
		}
		delete(l.messages, message)
		if m.lines > Burst {
			r := slog.NewRecord(now, m.level, "lines with the same message left out", 0)
			r.Add("message", message, "count", m.lines-Burst, "since", m.since)
			summaries = append(summaries, r)
		}
	}
	l.mu.Unlock()
	for _, r := range summaries {
		_ = l.Unlimited.Handler().Handle(context.Background(), r) // slog ignores this error too
	}
}

// FlushAll is like Flush, but ends all windows.
func (l *Log) FlushAll() { l.Flush(time.Now().Add(window)) }

type limitedHandler struct {
	slog.Handler
	log *Log
}

func (h limitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if !h.log.admit(&r) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h limitedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return limitedHandler{h.Handler.WithAttrs(attrs), h.log}
}

func (h limitedHandler) WithGroup(name string) slog.Handler {
	return limitedHandler{h.Handler.WithGroup(name), h.log}
}

// Lazy is a value that is computed only if its line is written.
type Lazy func() any

// LogValue implements [slog.LogValuer].
func (f Lazy) LogValue() slog.Value { return slog.AnyValue(f()) }

package gossip

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// logBurst is how many lines of memberlist are logged per second; the rest are counted. An
// attacker can cause one line per packet.
const logBurst = 20

// logWriter turns memberlist's lines into slog records, and counts those that report a
// discarded packet or stream.
type logWriter struct {
	log   *slog.Logger
	stats *Stats

	mu     sync.Mutex
	second time.Time // mu
	lines  int       // mu; in that second
}

// Write is called with one line at a time by log.Logger.
func (w *logWriter) Write(line []byte) (int, error) {
	n, level := len(line), slog.LevelDebug
	prefix, text, _ := strings.Cut(strings.TrimSpace(string(line)), " ")
	switch prefix {
	case "[ERR]", "[ERROR]", "[WARN]": // its errors are nearly always caused by another machine
		level = slog.LevelWarn
	case "[INFO]":
		level = slog.LevelInfo
	}
	text = strings.TrimPrefix(text, "memberlist: ")
	text, _, _ = strings.Cut(text, " meta:(") // what follows is hundreds of numbers
	if level == slog.LevelWarn && rejects(text) {
		w.stats.Rejected.Add(1)
	}
	// memberlist closes its sockets before its loops have ended.
	if strings.Contains(text, "use of closed network connection") {
		level = slog.LevelDebug
	}
	if !w.log.Enabled(context.Background(), level) {
		return n, nil
	}
	if !w.admit(time.Now()) {
		w.stats.LogsDropped.Add(1)
		return n, nil
	}
	w.log.Log(context.Background(), level, "membership", "text", text)
	return n, nil
}

// rejects reports whether a line is about invalid input. memberlist has no callback for that.
func rejects(text string) bool {
	if strings.Contains(text, errImplausible.Error()) {
		return false // already counted as implausible
	}
	for _, part := range []string{
		"Decrypt packet failed", "ailed to decode", "failed to receive",
		"not supported", "nvalid msgType", "missing message type", "invalid checksum",
		"ailed to decompress", "unacceptable label", "too short", "Failed to read remote state",
		"Failed to receive user message", "truncated",
	} {
		if strings.Contains(text, part) {
			return true
		}
	}
	return strings.Contains(text, "label") && strings.Contains(text, "from=")
}

func (w *logWriter) admit(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.second) >= time.Second {
		w.second, w.lines = now, 0
	}
	w.lines++
	return w.lines <= logBurst
}

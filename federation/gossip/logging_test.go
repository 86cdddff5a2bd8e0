package gossip

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

// TestLogWithoutMeta: memberlist logs the metadata of edges as numbers, byte by byte.
func TestLogWithoutMeta(t *testing.T) {
	var out bytes.Buffer
	w := &logWriter{log: slog.New(slog.NewTextHandler(&out, nil)), stats: &Stats{}}
	if _, err := w.Write([]byte("[WARN] memberlist: Refuting an alive message for 'e0' (127.0.0.1:7946) meta:([1 1 69] VS [1 2 69]), vsn:([1 5] VS [1 5])\n")); err != nil {
		t.Fatal(err)
	}
	if got := strings.TrimSpace(out.String()); !strings.HasSuffix(got, `text="Refuting an alive message for 'e0' (127.0.0.1:7946)"`) {
		t.Errorf("logged %s", got)
	}
}

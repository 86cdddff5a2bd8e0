package logging

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// TestPanicsAreSeen: a panic raises a metric and an ERROR that has its stack and
// what was being done.
func TestPanicsAreSeen(t *testing.T) {
	var log strings.Builder
	reg := prometheus.NewRegistry()
	onPanic := PanicHandlers(slog.New(slog.NewTextHandler(&log, nil)), reg)
	onPanic("http1")
	onPanic("http2").Do(func() { panic("a slip") })
	families, err := reg.Gather()
	if err != nil || len(families) != 1 || families[0].GetName() != "grayfed_panics_recovered_total" {
		t.Fatalf("gathered %v, %v", families, err)
	}
	for n, component := range []string{"http1", "http2"} {
		m := families[0].GetMetric()[n]
		if m.GetLabel()[0].GetValue() != component || int(m.GetCounter().GetValue()) != n {
			t.Errorf("got %v", m)
		}
	}
	for _, part := range []string{"level=ERROR", "component=http2", `panic="a slip"`, "panics_test.go"} {
		if !strings.Contains(log.String(), part) {
			t.Errorf("the log lacks %s: %s", part, log.String())
		}
	}
}

package logging

import (
	"fmt"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/federation/guard"
)

// PanicHandlers returns a function that makes the panic handler of a component, which counts and
// logs recovered panics. A panic must not end the process: all edges have the same configuration
// and the same clients, so one bug could take down every zone at once.
func PanicHandlers(log *slog.Logger, reg prometheus.Registerer) func(component string) guard.Handler {
	counters := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_panics_recovered_total",
		Help: "Panics that ended a request, a message or a connection, by component. Each is a bug: the log has its stack.",
	}, []string{"component"})
	return func(component string) guard.Handler {
		counter := counters.WithLabelValues(component)
		return func(recovered *guard.Panic) {
			counter.Inc()
			args := append([]any{"component", component, "panic", fmt.Sprint(recovered.Value)}, recovered.Context...)
			log.Error("recovered from a panic", append(args, "stack", string(recovered.Stack))...)
		}
	}
}

package observe

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// logMetrics count the lines of an access log.
type logMetrics struct {
	written, dropped, failed prometheus.Counter
}

func newLogMetrics(reg prometheus.Registerer) logMetrics {
	f := promauto.With(reg)
	lost := f.NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_access_log_lost_lines_total", Help: "Access log lines lost, by reason."}, []string{"reason"})
	return logMetrics{
		written: f.NewCounter(prometheus.CounterOpts{Name: "grayfed_access_log_written_lines_total", Help: "Access log lines written."}),
		dropped: lost.WithLabelValues("queue-full"),
		failed:  lost.WithLabelValues("write-failed"),
	}
}

package observe

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"
)

// logMetrics count the lines of an access log.
type logMetrics struct {
	written, dropped, failed prometheus.Counter
}

func newLogMetrics(reg prometheus.Registerer) (m logMetrics, err error) {
	m.written = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "grayfed_access_log_written_lines_total", Help: "Access log lines written."})
	lost := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_access_log_lost_lines_total", Help: "Access log lines lost, by reason."}, []string{"reason"})
	m.dropped, m.failed = lost.WithLabelValues("queue-full"), lost.WithLabelValues("write-failed")
	if reg != nil {
		err = cmp.Or(reg.Register(m.written), reg.Register(lost))
	}
	return m, err
}

package health

import (
	"cmp"
	"context"
	"crypto/tls"
	"math/rand/v2"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

const (
	defaultPath = "/healthz" // of HTTP probes, if neither the instance nor its service has one

	// healthyThreshold is the number of consecutive successful probes that readmit an
	// endpoint. It is HAProxy's default for "rise": a single success could be luck.
	healthyThreshold = 2

	// An ejection lasts baseEjectionTime times the number of recent ejections, up to
	// maxEjectionTime. Each baseEjectionTime without an ejection lowers that number by one.
	// The values are Envoy's defaults.
	baseEjectionTime = 30 * time.Second
	maxEjectionTime  = 300 * time.Second
)

// recoveryPercents are the shares of its weight that a recovering endpoint gets, step by step.
var recoveryPercents = [...]uint8{10, 25, 50, 75}

// Probing configures active health checks.
type Probing struct {
	// Interval is the time between two probes of an endpoint, with 10% jitter either way.
	// Defaults to 1 s.
	Interval time.Duration
	// Timeout bounds one probe. Defaults to 2 s.
	Timeout time.Duration
	// UnhealthyThreshold is the number of consecutive failed probes that mark an endpoint
	// unhealthy. Defaults to 3.
	UnhealthyThreshold int
	// Concurrency limits the probes in flight; further ones wait. Defaults to 256.
	Concurrency int
	// ConnectOnly makes every probe a TCP check.
	ConnectOnly bool
	// TLS is used for endpoints that speak TLS. Defaults to the system's roots.
	TLS *tls.Config
	// Dial opens connections. Defaults to a plain dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// OutlierDetection configures when failed requests eject an endpoint.
//
// Gateway failures and the failure percentage eject an endpoint only if its siblings do
// better; see [Monitor.SetLanes]. (Envoy ejects whatever reaches its thresholds, up to 10% of
// a cluster.)
type OutlierDetection struct {
	// ConsecutiveConnectFailures counts failed connections. Defaults to 3.
	ConsecutiveConnectFailures int
	// ConsecutiveGatewayFailures counts responses 502, 503 and 504, and aborted requests.
	// Defaults to 5, as Envoy's consecutive_gateway_failure.
	ConsecutiveGatewayFailures int
	// FailurePercentageThreshold is the share of failed requests in the last minute. It
	// catches failures that alternate with successes. Defaults to 15 (Envoy: 85).
	FailurePercentageThreshold int
	// FailurePercentageRequestVolume is the minimum of requests for that rule. Defaults to 50.
	FailurePercentageRequestVolume int
}

// Options configure a [Monitor]. A zero field means its default. Package config checks the
// ranges.
type Options struct {
	// Self, Zone and Incarnation identify this edge, the observer of the records.
	Self, Zone  string
	Incarnation uint64

	Probing          Probing
	OutlierDetection OutlierDetection
	// RecoveryStep is how long each step of a recovery lasts. Defaults to 2.5 s, 10 s in all.
	RecoveryStep time.Duration

	// RefreshInterval is how often a watched endpoint's record is repeated. Defaults to 2 s.
	RefreshInterval time.Duration
	// Sink gets this edge's records: changes at once, and all records at each refresh
	// interval, including healthy ones. Run calls it with a slice that it may keep. The
	// records of an endpoint are ordered by Seq.
	Sink func([]federation.HealthRecord)

	// OnPanic gets the panics of probes, which count as failed.
	OnPanic guard.Handler
	// Registerer gets the metrics. Optional.
	Registerer prometheus.Registerer
	// Rand returns numbers in [0, 1) for jitter. Defaults to math/rand/v2.
	Rand func() float64

	// probe replaces the real probe in tests.
	probe func(context.Context, *federation.Instance, Check) error
}

func (o Options) withDefaults() Options {
	p, e := &o.Probing, &o.OutlierDetection
	p.Interval = cmp.Or(p.Interval, time.Second)
	p.Timeout = cmp.Or(p.Timeout, 2*time.Second)
	p.UnhealthyThreshold = cmp.Or(p.UnhealthyThreshold, 3)
	p.Concurrency = cmp.Or(p.Concurrency, 256)
	if p.Dial == nil {
		p.Dial = (&net.Dialer{}).DialContext
	}
	e.ConsecutiveConnectFailures = cmp.Or(e.ConsecutiveConnectFailures, 3)
	e.ConsecutiveGatewayFailures = cmp.Or(e.ConsecutiveGatewayFailures, 5)
	e.FailurePercentageThreshold = cmp.Or(e.FailurePercentageThreshold, 15)
	e.FailurePercentageRequestVolume = cmp.Or(e.FailurePercentageRequestVolume, 50)
	o.RecoveryStep = cmp.Or(o.RecoveryStep, 2500*time.Millisecond)
	o.RefreshInterval = cmp.Or(o.RefreshInterval, 2*time.Second)
	if o.Sink == nil {
		o.Sink = func([]federation.HealthRecord) {}
	}
	if o.Rand == nil {
		o.Rand = rand.Float64
	}
	return o
}

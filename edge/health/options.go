package health

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

// Probing is how endpoints are asked. Zero fields mean their defaults.
type Probing struct {
	// Path is the path of HTTP probes where neither the endpoint nor its service has
	// one. Defaults to "/healthz".
	Path string
	// Interval is the time between two probes of one endpoint, jittered by a
	// tenth either way. 1 s.
	Interval time.Duration
	// Timeout bounds one probe. 2 s.
	Timeout time.Duration
	// UnhealthyThreshold in a row make an endpoint unhealthy. 3.
	UnhealthyThreshold int
	// HealthyThreshold in a row make it well again. 2, as HAProxy's "rise": one
	// could be luck.
	HealthyThreshold int
	// Concurrency bounds the probes under way; what is due beyond waits.
	// 256.
	Concurrency int
	// ConnectOnly makes a completed connection a success and asks nothing.
	ConnectOnly bool
	// TLS is used for endpoints that speak TLS; nil: the system's roots.
	TLS *tls.Config
	// Dial connects; nil: a plain dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// OutlierDetection is when observed failures take an endpoint out. Zero fields mean
// their defaults.
//
// GatewayFailures and WindowPercent eject an endpoint only if others that can take its
// requests do better; see [Monitor.SetLanes]. (Envoy ejects whatever reaches its thresholds,
// up to 10% of a cluster.)
type OutlierDetection struct {
	// ConsecutiveConnectFailures in a row eject. 3.
	ConsecutiveConnectFailures int
	// ConsecutiveGatewayFailures in a row eject: answers 502, 503, 504 and requests
	// that broke off. 5, as Envoy's consecutive_gateway_failure.
	ConsecutiveGatewayFailures int
	// FailurePercentageThreshold of failures in the last minute eject, when there were
	// MinRequests or more: what comes between successes never makes a row.
	// 15 (the complement of Envoy's failure_percentage_threshold) and 50.
	FailurePercentageThreshold, FailurePercentageRequestVolume int
	// BaseEjectionTime and Max bound how long an ejection lasts: Base times the number
	// of ejections of late, at most Max. One is forgiven for each Base
	// without another. 30 s and 300 s (Envoy: base_ejection_time,
	// max_ejection_time).
	BaseEjectionTime, MaxEjectionTime time.Duration
}

// Recovery is how an endpoint comes back. Zero fields mean their defaults.
type Recovery struct {
	// Steps are the percentages of its weight that it gets one after the
	// other, before all of it. 10, 25, 50, 75.
	Steps []uint8
	// Step is how long each lasts. 2500 ms, so all of them 10 s.
	Step time.Duration
}

// Options configure a [Monitor].
type Options struct {
	// Self is this edge's id, Zone its zone, Incarnation its life: they are
	// the observer of the records.
	Self, Zone  string
	Incarnation uint64

	Probing          Probing
	OutlierDetection OutlierDetection
	Recovery         Recovery

	// RefreshInterval is how often a record is repeated while its endpoint
	// is watched. 2 s.
	RefreshInterval time.Duration
	// Sink gets this edge's own evidence: changes at once, the rest once
	// every refresh interval, healthy ones too. It is called from the
	// goroutine of Run, with a slice that is its own to keep. Records of one
	// endpoint come in the order of Seq.
	Sink func([]federation.HealthRecord)

	// OnPanic gets the panics of probes, which count as failed.
	OnPanic guard.Handler
	// Registerer takes the metrics; nil: none are published.
	Registerer prometheus.Registerer
	// Rand gives numbers in [0, 1) for jitter; nil: math/rand/v2.
	Rand func() float64

	// probe replaces the real probe in tests of time.
	probe func(context.Context, *federation.Instance, Check) error
}

func (o Options) withDefaults() Options {
	p, e, r := &o.Probing, &o.OutlierDetection, &o.Recovery
	p.Path = cmp.Or(p.Path, "/healthz")
	p.Interval = cmp.Or(p.Interval, time.Second)
	p.Timeout = cmp.Or(p.Timeout, 2*time.Second)
	p.UnhealthyThreshold = cmp.Or(p.UnhealthyThreshold, 3)
	p.HealthyThreshold = cmp.Or(p.HealthyThreshold, 2)
	p.Concurrency = cmp.Or(p.Concurrency, 256)
	if p.Dial == nil {
		p.Dial = (&net.Dialer{}).DialContext
	}
	e.ConsecutiveConnectFailures = cmp.Or(e.ConsecutiveConnectFailures, 3)
	e.ConsecutiveGatewayFailures = cmp.Or(e.ConsecutiveGatewayFailures, 5)
	e.FailurePercentageThreshold = cmp.Or(e.FailurePercentageThreshold, 15)
	e.FailurePercentageRequestVolume = cmp.Or(e.FailurePercentageRequestVolume, 50)
	e.BaseEjectionTime = cmp.Or(e.BaseEjectionTime, 30*time.Second)
	e.MaxEjectionTime = cmp.Or(e.MaxEjectionTime, 300*time.Second)
	if r.Steps == nil {
		r.Steps = []uint8{10, 25, 50, 75}
	}
	r.Step = cmp.Or(r.Step, 2500*time.Millisecond)
	o.RefreshInterval = cmp.Or(o.RefreshInterval, 2*time.Second)
	if o.Sink == nil {
		o.Sink = func([]federation.HealthRecord) {}
	}
	if o.Rand == nil {
		o.Rand = rand.Float64
	}
	return o
}

// validate checks options that have their defaults.
func (o Options) validate() error {
	var errs []error
	span := func(name string, v, low, high time.Duration) {
		if v < low || v > high {
			errs = append(errs, fmt.Errorf("health: %s is %s, allowed %s to %s", name, v, low, high))
		}
	}
	count := func(name string, v, high int) {
		if v < 1 || v > high {
			errs = append(errs, fmt.Errorf("health: %s is %d, allowed 1 to %d", name, v, high))
		}
	}
	if !federation.ValidName(o.Self) {
		errs = append(errs, fmt.Errorf("health: edge id %s is not a name", federation.Quote(o.Self)))
	}
	if o.Probing.Path[0] != '/' {
		errs = append(errs, fmt.Errorf("health: probe path %s does not begin with /", federation.Quote(o.Probing.Path)))
	}
	span("probe interval", o.Probing.Interval, 10*time.Millisecond, time.Hour)
	span("probe timeout", o.Probing.Timeout, time.Millisecond, time.Minute)
	count("probe failures", o.Probing.UnhealthyThreshold, 1000)
	count("probe successes", o.Probing.HealthyThreshold, 1000)
	count("probe concurrency", o.Probing.Concurrency, 100_000)
	count("connection failures to eject", o.OutlierDetection.ConsecutiveConnectFailures, maxStreak)
	count("gateway failures to eject", o.OutlierDetection.ConsecutiveGatewayFailures, maxStreak)
	count("window percent", o.OutlierDetection.FailurePercentageThreshold, 100)
	count("window requests", o.OutlierDetection.FailurePercentageRequestVolume, 1_000_000)
	span("ejection base", o.OutlierDetection.BaseEjectionTime, time.Millisecond, time.Hour)
	span("ejection maximum", o.OutlierDetection.MaxEjectionTime, o.OutlierDetection.BaseEjectionTime, 24*time.Hour)
	span("recovery step", o.Recovery.Step, time.Millisecond, time.Hour)
	for _, s := range o.Recovery.Steps {
		count("recovery percent", int(s), 99)
	}
	span("refresh interval", o.RefreshInterval, 10*time.Millisecond, time.Hour)
	return errors.Join(errs...)
}

// Package breaker stops sending requests to an endpoint that fails most of
// them: a circuit breaker on gobreaker, with a hot path that neither locks nor
// allocates.
package breaker

import (
	"fmt"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Bounds and defaults of [Options].
const (
	MaxMinRequests          = 1_000_000
	MinDuration             = 100 * time.Millisecond
	MaxDuration             = time.Hour
	MaxHalfOpenRequests     = 1000
	DefaultHalfOpenRequests = 5
	minFailureRatio         = 0.01
)

// Options describe when a breaker opens and how it closes again.
type Options struct {
	// FailureRatio is the share of failures among a window's finished requests that opens the
	// breaker, 0.01 to 1.
	FailureRatio float64
	// MinRequests is how many requests of a window must have finished before
	// the ratio counts, 1 to MaxMinRequests.
	MinRequests int
	// OpenFor is how long the breaker stays open, MinDuration to MaxDuration.
	OpenFor time.Duration
	// Window is how often a closed breaker resets its counts, MinDuration to MaxDuration.
	// Defaults to OpenFor.
	Window time.Duration
	// HalfOpenRequests is how many requests a half-open breaker admits, 1 to
	// MaxHalfOpenRequests. It closes if all succeed. Defaults to DefaultHalfOpenRequests.
	HalfOpenRequests int
}

// Profile returns the options of that name: high-frequency, steady or
// low-frequency, for endpoints with hundreds, some and few requests a second.
func Profile(name string) (o Options, ok bool) {
	switch name {
	case "high-frequency":
		return Options{FailureRatio: 0.8, MinRequests: 20, OpenFor: 30 * time.Second}, true
	case "steady":
		return Options{FailureRatio: 0.6, MinRequests: 10, OpenFor: time.Minute}, true
	case "low-frequency":
		return Options{FailureRatio: 0.4, MinRequests: 5, OpenFor: 2 * time.Minute}, true
	}
	return Options{}, false
}

// Profiles returns the names that [Profile] knows.
func Profiles() []string { return []string{"high-frequency", "steady", "low-frequency"} }

// Validate returns nil or a [federation.FieldErrors].
func (o Options) Validate() error {
	var wrong federation.FieldErrors
	// Written so that NaN is rejected.
	if !(o.FailureRatio >= minFailureRatio && o.FailureRatio <= 1) {
		wrong.Add("failure_ratio", strconv.FormatFloat(o.FailureRatio, 'g', -1, 64), fmt.Sprintf("%g to 1", minFailureRatio))
	}
	if o.MinRequests < 1 || o.MinRequests > MaxMinRequests {
		wrong.Add("min_requests", strconv.Itoa(o.MinRequests), fmt.Sprintf("1 to %d requests", MaxMinRequests))
	}
	duration := fmt.Sprintf("%v to %v", MinDuration, MaxDuration)
	if o.OpenFor < MinDuration || o.OpenFor > MaxDuration {
		wrong.Add("open_for", o.OpenFor.String(), duration)
	}
	if o.Window != 0 && (o.Window < MinDuration || o.Window > MaxDuration) {
		wrong.Add("window", o.Window.String(), duration)
	}
	if o.HalfOpenRequests < 0 || o.HalfOpenRequests > MaxHalfOpenRequests {
		wrong.Add("half_open_requests", strconv.Itoa(o.HalfOpenRequests), fmt.Sprintf("1 to %d requests", MaxHalfOpenRequests))
	}
	return wrong.Err()
}

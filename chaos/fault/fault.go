// Package fault injects faults into a federation and reverts them. It knows its target
// only through small interfaces. The target is the lab on this machine, or a deployment
// that brings its own commands.
package fault

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// ErrUnsupported is wrapped by the error for a fault that the target cannot inject.
var ErrUnsupported = errors.New("the target does not support this fault")

// The kinds that a drill's judgement of a release depends on.
const (
	KindRelease      = "release"
	KindReleaseAbort = "release-abort"
)

// Fault is a failure that can be injected and reverted. It is not safe for concurrent
// use.
type Fault interface {
	// Inject injects the fault. After an error, part of it may be active until Revert.
	Inject(ctx context.Context) error
	// Revert undoes what Inject did, if anything, in reverse order. It continues after
	// errors and joins them. The next call retries the steps that failed.
	Revert(ctx context.Context) error
	// String describes the fault and its location in a few words.
	String() string
}

// Effective is implemented by faults that can verify that they took effect. A fault
// without effect proves nothing.
type Effective interface {
	// Effect returns an error unless the fault took effect. It is called between Inject and
	// Revert, and may wait until ctx ends.
	Effect(ctx context.Context) error
}

// Spec is a fault in a drill's YAML. Fields that do not apply to its kind must be
// omitted.
type Spec struct {
	// Kind is one of [Kinds].
	Kind string `yaml:"kind"`
	// Parts are the processes, as patterns of path.Match over the target's
	// parts: "az1/*", "*/edge", "*/user-service v2-beta".
	Parts []string `yaml:"parts"`
	// From and To are patterns over the target's nodes. An empty To means all
	// nodes that are not in From.
	From []string `yaml:"from"`
	To   []string `yaml:"to"`
	// Client adds the load generator's machine to To.
	Client bool `yaml:"client"`
	// Zones are names of zones, or "*" for all that have an edge.
	Zones []string `yaml:"zones"`
	// Percent is the share of packets or requests that fail, 1 to 100.
	Percent int `yaml:"percent"`
	// Delay is the added latency (one way, for links), the downtime of a restart, the
	// pause between two edges of a rolling upgrade, or the length of a release's steps.
	Delay time.Duration `yaml:"delay"`
	// Rate is bytes/s for slow-link, registrations/s for registration-storm.
	Rate int64 `yaml:"rate"`
	// Jump is added to the wall clock; it may be negative.
	Jump time.Duration `yaml:"jump"`
	// Count is the number of instances that register.
	Count int `yaml:"count"`
	// Memory is how many more bytes each process may allocate.
	Memory int64 `yaml:"memory"`
	// CPU is percent of one CPU for each process.
	CPU int `yaml:"cpu"`
	// Port is the edges' gossip port.
	Port int `yaml:"port"`
	// Binary is the path of another version of the program.
	Binary string `yaml:"binary"`
	// Seed determines the links that asymmetric-partition blocks; at least 1. For that kind,
	// From names the primaries and To the standbys.
	Seed int64 `yaml:"seed"`
	// Flaw is the defect of a bad configuration, one of [Flaws].
	Flaw string `yaml:"flaw"`
	// Service and Version select the instances of a release.
	Service string `yaml:"service"`
	Version string `yaml:"version"`
	// Steps are the percentages of users who get a release, growing from 1 to 99. Each step lasts
	// at least Delay, and the last one until the revert.
	Steps []int `yaml:"steps"`
}

// Commands is a target with its own implementations of faults. They take precedence.
type Commands interface {
	Command(spec Spec) (Fault, bool)
}

// Kinds returns the kinds of fault, sorted.
func Kinds() []string {
	return slices.Sorted(maps.Keys(kinds()))
}

// New validates spec against target and returns the fault, without injecting it. If the
// target lacks something that the kind needs, the error wraps [ErrUnsupported].
func New(spec Spec, target any) (Fault, error) {
	k, known := kinds()[spec.Kind]
	if !known {
		return nil, fmt.Errorf("fault kind %q is unknown; the kinds are %s", spec.Kind, strings.Join(Kinds(), ", "))
	}
	if err := spec.check(&k); err != nil {
		return nil, fmt.Errorf("fault %s: %w", spec.Kind, err)
	}
	if commands, ok := target.(Commands); ok {
		if f, ok := commands.Command(spec); ok {
			return f, nil
		}
	}
	b := &builder{Spec: spec, target: target}
	for _, name := range k.needs {
		if !slices.ContainsFunc(spec.given(), func(f field) bool { return f.name == name }) {
			b.fail("it needs %q", name)
		}
	}
	f := k.build(b)
	if b.err != nil {
		return nil, fmt.Errorf("fault %s: %w", spec.Kind, b.err)
	}
	return f, nil
}

// kinds returns the fields and the constructor of each kind of fault.
func kinds() map[string]kind {
	return map[string]kind{
		"asymmetric-partition": {needs: []string{"from", "to", "seed"}, build: newAsymmetricPartition},
		"kill":                 {needs: []string{"parts"}, build: newKill},
		"freeze":               {needs: []string{"parts"}, build: newFreeze},
		"restart":              {needs: []string{"parts"}, takes: []string{"delay"}, build: newRestart},
		"partition":            {needs: []string{"from"}, takes: []string{"to", "client"}, build: newPartition},
		"one-way-partition":    {needs: []string{"from"}, takes: []string{"to", "client"}, build: newOneWayPartition},
		"loss":                 {needs: []string{"from", "percent"}, takes: []string{"to", "client"}, build: newLoss},
		"slow-link":            {needs: []string{"from"}, takes: []string{"to", "client", "delay", "rate"}, build: newSlowLink},
		"gossip-loss":          {needs: []string{"from", "port"}, takes: []string{"to"}, build: newGossipLoss},
		"etcd-leader-kill":     {build: newEtcdLeaderKill},
		"etcd-gone":            {build: newEtcdGone},
		"consul-gone":          {build: newConsulGone},
		"subset-crash":         {needs: []string{"parts"}, build: newSubsetCrash},
		"subset-errors":        {needs: []string{"parts", "percent"}, build: newSubsetErrors},
		"subset-slow":          {needs: []string{"parts", "delay"}, build: newSubsetSlow},
		"certificate-expired":  {needs: []string{"zones"}, build: newCertificateExpired},
		"bad-configuration":    {needs: []string{"zones", "flaw"}, build: newBadConfiguration},
		"registration-storm":   {needs: []string{"zones", "count", "rate"}, build: newRegistrationStorm},
		"clock-jump":           {needs: []string{"zones", "jump"}, build: newClockJump},
		"memory-squeeze":       {needs: []string{"parts", "memory"}, build: newMemorySqueeze},
		"cpu-squeeze":          {needs: []string{"parts", "cpu"}, build: newCPUSqueeze},
		"rolling-upgrade":      {needs: []string{"binary"}, takes: []string{"parts", "delay"}, build: newRollingUpgrade},
		KindRelease:            {needs: []string{"service", "version", "steps"}, takes: []string{"delay"}, build: newRelease},
		KindReleaseAbort:       {needs: []string{"zones"}, build: newReleaseAbort},
	}
}

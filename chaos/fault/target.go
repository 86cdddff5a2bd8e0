package fault

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

// The capabilities that a target may have. Each fault requires only those it uses.
type (
	// Processes controls the target's parts, such as "az1/edge" or "az1/user-service v1".
	Processes interface {
		Parts() []string
		// Signal wraps os.ErrProcessDone if the part has exited. Signal 0 only checks that.
		Signal(part string, signal syscall.Signal) error
		// Start restarts a part and waits until it listens. If ctx ends first, the part is left
		// stopped. It is called concurrently for different parts.
		Start(ctx context.Context, part string) error
	}
	// Links drops packets between nodes, one direction per call.
	Links interface {
		Nodes() []string
		Block(from, to string, on bool) error
		Lose(from, to string, percent int) error
	}
	// Shaper delays a link and limits its bandwidth. Zero values restore it.
	Shaper interface {
		Slow(from, to string, delay time.Duration, bytesPerSecond int64) error
	}
	// Ports blocks UDP and TCP to one port.
	Ports interface {
		BlockPort(from, to string, port int, on bool) error
	}
	// LinkChecker asks the network itself whether a link is impaired as requested. It also
	// returns an error for a link with no requested impairment.
	LinkChecker interface {
		Impaired(ctx context.Context, from, to string) error
	}
	// Pids knows the process of a part.
	Pids interface {
		Pid(part string) (int, error)
	}
	// Leader knows which part leads etcd.
	Leader interface {
		EtcdLeader(ctx context.Context) (part string, err error)
	}
	// Documents knows the file of a zone's documents; "" for none.
	Documents interface {
		Documents(zone string) string
	}
	// Certificates replaces the certificate of the TLS listener of a zone's edge.
	Certificates interface {
		IssueCertificate(zone string, notBefore, notAfter time.Time) error
	}
	// Clocks knows the file that shifts a zone's clock; "" for none.
	Clocks interface {
		ClockFile(zone string) string
	}
	// Instances makes an instance fail or delay requests. Zero values restore it.
	Instances interface {
		Behave(ctx context.Context, part string, errorPercent int, delay time.Duration) error
	}
	// Binaries sets the program of a part's next start; "" is the target's own.
	Binaries interface {
		SetBinary(part, path string) error
	}
	// Clients connects to the API of a zone's edge.
	Clients interface {
		Client(zone string) (*api.Client, error)
	}
)

// builder resolves a spec against a target. It keeps the first error, so constructors need
// not check each step: after an error nothing matches, and New discards the plan.
type builder struct {
	Spec
	target any
	err    error
}

func (b *builder) fail(format string, args ...any) {
	b.err = cmp.Or(b.err, fmt.Errorf(format, args...))
}

// need returns a capability of the target, or fails and returns nil.
func need[T any](b *builder, what string) T {
	capability, ok := b.target.(T)
	if !ok {
		b.fail("%w: it has no %s", ErrUnsupported, what)
	}
	return capability
}

// match returns the names that match any pattern, in their order. Every pattern must match.
func (b *builder) match(what string, patterns, names []string) []string {
	if len(names) == 0 {
		b.fail("%w: it has no %s", ErrUnsupported, what)
	}
	wanted := make(map[string]bool)
	for _, pattern := range patterns {
		found := false
		for _, name := range names {
			if ok, err := path.Match(pattern, name); err != nil {
				b.fail("%s: pattern %q: %w", what, pattern, err)
			} else if ok {
				wanted[name], found = true, true
			}
		}
		if !found {
			b.fail("%s: %q matches none of %s", what, pattern, list(names))
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return b.err != nil || !wanted[name] })
}

func (b *builder) processes() Processes { return need[Processes](b, "processes") }

func (b *builder) allParts() []string {
	if processes := b.processes(); processes != nil {
		return processes.Parts()
	}
	return nil
}

// parts returns the parts that the spec names.
func (b *builder) parts() []string { return b.match("parts", b.Parts, b.allParts()) }

// partsNamed returns the parts called name or "ZONE/name". There must be one.
func (b *builder) partsNamed(name string) []string {
	parts := slices.DeleteFunc(slices.Clone(b.allParts()), func(part string) bool { return path.Base(part) != name })
	if len(parts) == 0 {
		b.fail("%w: it has no %s", ErrUnsupported, name)
	}
	return parts
}

// zones returns the zones that the spec names, among those that have an edge.
func (b *builder) zones() []string {
	var known []string
	for _, part := range b.partsNamed("edge") {
		known = append(known, path.Dir(part))
	}
	return b.match("zones", b.Zones, known)
}

func list(names []string) string { return strings.Join(names, ", ") }

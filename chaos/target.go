package chaos

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/edge/api"
)

// Target is the federation that a drill runs against, from a target file or a lab.
type Target struct {
	Name  string
	Edges []Edge // at least one
	DNS   DNS
	// Roots verifies the TLS listeners. Defaults to the system's roots.
	Roots *x509.CertPool
	// Request is what the load sends.
	Request Request
	// Faults is the target argument of fault.New.
	Faults any

	mayEnd bool   // it can end by itself, which cancels the run with errTargetEnded
	sender sender // replaces the HTTP client in tests
}

var errTargetEnded = errors.New("the target has ended, so no fault is left to revert")

const noDNSNote = " has no DNS: all requests go directly to the edges, and DNS checks are skipped"

// Edge is one edge of a target.
type Edge struct {
	Zone string
	// Data and TLS are the URLs of its data listeners. TLS may be empty.
	Data, TLS string
	// Addresses are the addresses that DNS returns for it. Defaults to the host of Data.
	Addresses []netip.Addr
	// Standby means that DNS may return it only when no primary can serve.
	Standby bool
	Client  Client
}

// Client is the part of [api.Client] that drills use.
type Client interface {
	Ready(ctx context.Context) error
	Federation(ctx context.Context) (*api.Federation, error)
	Services(ctx context.Context) (*api.Services, error)
	Instances(ctx context.Context, service string) (*api.Instances, error)
	Release(ctx context.Context, name string) (*api.Release, error)
	Events(ctx context.Context, after string) iter.Seq2[api.Event, error]
	Close()
}

var _ Client = (*api.Client)(nil)

// DNS is where clients of the target find its edges.
type DNS struct {
	Servers []string `yaml:"servers"` // ip:port; empty if the target has no DNS
	Name    string   `yaml:"name"`    // that clients resolve
}

// Request describes the load's requests and how to identify the instance that answers.
type Request struct {
	Path       string  `yaml:"path"`
	Host       string  `yaml:"host"`     // defaults to the edge's address
	Baseline   string  `yaml:"baseline"` // the version that answers untagged requests
	Permissive Release `yaml:"permissive"`
	Strict     Release `yaml:"strict"`
	// VersionHeader and ZoneHeader name response headers. Without them, the keys version and
	// zone of a JSON body are used.
	VersionHeader string `yaml:"version_header"`
	ZoneHeader    string `yaml:"zone_header"`
}

// Release is a release tag and the version that must answer it.
type Release struct {
	Tag     string `yaml:"tag"`
	Version string `yaml:"version"`
}

func (r *Request) release(c class) Release {
	return [classCount]Release{untagged: {Version: r.Baseline}, permissive: r.Permissive, strict: r.Strict}[c]
}

func (t *Target) hasDNS() bool { return len(t.DNS.Servers) != 0 }

// check verifies that the target has the zones, listeners and releases that a drill uses.
func (t *Target) check(d *Drill) error {
	var errs []error
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	checkZones := func(key string, zones []string) {
		for _, zone := range zones {
			if t.zone(zone) < 0 {
				fail("%s names zone %s, but the target has only %s", key, zone, t.zones())
			}
		}
	}
	for _, s := range d.Load.Streams {
		checkZones("load.streams", slices.Sorted(maps.Keys(s.Edges)))
		for _, e := range t.Edges {
			if s.TLS && s.of(e.Zone) > 0 && e.TLS == "" {
				fail("the load uses TLS, but the edge of %s has no TLS listener", e.Zone)
			}
		}
	}
	for _, s := range d.Faults {
		checkZones("faults.loses", s.Loses)
		for _, spec := range s.Do {
			if canary := t.Request.Permissive.Version; spec.Kind == fault.KindRelease && spec.Version != canary {
				fail("the drill releases version %s, but the target's request.permissive.version is %q", spec.Version, canary)
			}
		}
	}
	checkZones("slo.detected.of", d.SLO.Detected.Of)
	if dns := t.hasDNS(); !dns && d.NeedsDNS {
		fail("drill %s needs DNS, but target %s has none", d.Name, t.Name)
	} else if !dns && !slices.ContainsFunc(d.Load.Streams, func(s Stream) bool { return s.Via == ViaEdges }) {
		fail("all streams use DNS, but the target has none")
	}
	m := d.Load.Mix
	if m.Permissive > 0 && t.Request.Permissive.Tag == "" || m.Strict > 0 && t.Request.Strict.Tag == "" {
		fail("the load has tagged requests, but the target names no release for them")
	}
	return errors.Join(errs...)
}

func (t *Target) zone(name string) int {
	return slices.IndexFunc(t.Edges, func(e Edge) bool { return e.Zone == name })
}

func (t *Target) zones() string {
	names := make([]string, len(t.Edges))
	for i, e := range t.Edges {
		names[i] = e.Zone
	}
	return strings.Join(names, ", ")
}

// primaries returns the indexes of the edges that are not standbys.
func (t *Target) primaries() []int {
	var list []int
	for i, e := range t.Edges {
		if !e.Standby {
			list = append(list, i)
		}
	}
	return list
}

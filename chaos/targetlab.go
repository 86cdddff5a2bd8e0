package chaos

import (
	"context"
	"errors"
	"fmt"

	"github.com/grayfed/grayfed/chaos/lab"
	"github.com/grayfed/grayfed/chaos/lab/freeport"
	"github.com/grayfed/grayfed/federation/guard"
)

// WithLab starts a lab and calls use once it serves. The lab runs until use returns, even after
// ctx ends, so that faults can be reverted. If the lab ends by itself, use's context ends.
func WithLab(ctx context.Context, name string, opts lab.Options, use func(context.Context, *Target) error) error {
	ready := make(chan struct{})
	opts.Ready = func(*lab.Lab) { close(ready) }
	l, err := newLab(&opts)
	if err != nil {
		return fmt.Errorf("target %s: %w", name, err)
	}
	using, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	go func() {
		err := guard.Do(func() error { return l.Run(running) })
		if err != nil {
			err = fmt.Errorf("target %s: %w", name, err)
			cancel(fmt.Errorf("%w: %w", errTargetEnded, err))
		}
		ended <- err
	}()
	select {
	case <-using.Done():
		if ctx.Err() != nil {
			err = fmt.Errorf("interrupted before target %s was ready: %w", name, ctx.Err())
		}
	case <-ready:
		var t *Target
		if t, err = labTarget(name, l, opts.Zones); err == nil {
			defer t.Close()
			err = guard.Do(func() error { return use(using, t) })
		}
	}
	stop()
	return errors.Join(err, <-ended)
}

// LabPlan returns a lab's target for [Plan], without starting the lab.
func LabPlan(name string, opts lab.Options) (*Target, error) {
	l, err := newLab(&opts)
	if err != nil {
		return nil, fmt.Errorf("target %s: %w", name, err)
	}
	return labTarget(name, l, opts.Zones)
}

func labTarget(name string, l *lab.Lab, zones []lab.Zone) (*Target, error) {
	t := &Target{
		Name: name, Roots: l.CA(), Faults: l, mayEnd: true,
		DNS: DNS{Servers: l.DNSServers(), Name: "gateway." + lab.Domain},
		Request: Request{
			Path: "/api/v1/users/42", Baseline: "v1",
			Permissive: Release{Tag: lab.SampleTag, Version: lab.SampleTag},
			Strict:     Release{Tag: lab.StrictTag, Version: lab.SampleTag},
		},
	}
	for _, z := range zones {
		at := l.Edge(z.Name)
		edge := Edge{Zone: z.Name, Data: at.Data, TLS: at.DataTLS, Standby: z.Region != zones[0].Region}
		var err error
		if edge.Client, err = l.Client(z.Name); err != nil {
			t.Close()
			return nil, err
		}
		t.Edges = append(t.Edges, edge)
	}
	return t, nil
}

// Close closes the connections to the edges' APIs.
func (t *Target) Close() {
	for _, e := range t.Edges {
		e.Client.Close()
	}
}

// newLab creates a lab. On loopback it picks free ports, so that several labs can run at once.
func newLab(opts *lab.Options) (*lab.Lab, error) {
	if len(opts.Zones) == 0 {
		opts.Zones = lab.DefaultZones()
	}
	if opts.Namespaces {
		return lab.New(*opts)
	}
	ports, err := freeport.Take(2 + 3*len(opts.Zones))
	if err != nil {
		return nil, err
	}
	opts.Etcd, opts.EtcdPeer = ports[0], ports[1]
	for n := range opts.Zones {
		z := &opts.Zones[n]
		z.Data, z.Admin, z.Gossip = ports[2+3*n], ports[3+3*n], ports[4+3*n]
	}
	return lab.New(*opts)
}

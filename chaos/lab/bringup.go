package lab

import (
	"context"
	"fmt"
	"slices"
	"time"
)

const pollInterval = 50 * time.Millisecond

// bringUp starts etcd and Consul, then the edges, then the instances, and waits for each
// stage. It fails as soon as a process exits.
func (l *Lab) bringUp(ctx context.Context) error {
	if err := l.configure(); err != nil {
		return err
	}
	for _, stage := range []struct {
		kinds []string
		what  string
		done  func(context.Context) error
	}{
		{[]string{etcdPart, consulPart}, "etcd and Consul to listen", l.storesListen},
		// Instances would retry on their own, but would log errors meanwhile.
		{[]string{edgePart}, "the edges to be ready", l.onEdges(ready)},
		{nil, "the sample documents to be applied", l.applySample},
		{nil, "all edges to run the documents in etcd", l.onEdges(l.following)},
		{[]string{instancePart}, "all edges to serve all versions", l.onEdges(l.serving)},
		{nil, "Consul to have a leader", l.consulLeads},
		{nil, "the edges to be in DNS", l.onEdges(l.resolving)},
	} {
		for _, p := range l.partsOf(stage.kinds...) {
			if _, err := l.start(p); err != nil {
				return err
			}
		}
		if err := l.await(ctx, stage.what, stage.done); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.parts {
		p.expected = false
	}
	return nil
}

func (l *Lab) partsOf(kinds ...string) []*part {
	return slices.DeleteFunc(slices.Clone(l.parts), func(p *part) bool { return !slices.Contains(kinds, p.kind) })
}

// storesListen checks that all etcd members and Consul servers listen.
func (l *Lab) storesListen(ctx context.Context) error {
	for _, p := range l.partsOf(etcdPart, consulPart) {
		if err := l.listens(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// await polls until check passes, a process exits or ctx ends.
func (l *Lab) await(ctx context.Context, what string, check func(context.Context) error) error {
	for err := check(ctx); err != nil; err = check(ctx) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out waiting for %s: %w", what, err)
		case d := <-l.exits:
			return fmt.Errorf("%s died while starting: %s; see its log above", d.part.name, d.process.describe())
		case <-time.After(pollInterval):
		}
	}
	return nil
}

// stopAll stops the instances first, so that they can drain and deregister, then the
// edges, then etcd and Consul. Cluster members are killed, because each would wait for
// the others to take over.
func (l *Lab) stopAll() {
	l.mu.Lock()
	close(l.ended) // under the lock, so that no part's process changes from here on
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), 3*grace)
	defer cancel()
	terminate(ctx, l.partsOf(instancePart))
	terminate(ctx, l.partsOf(edgePart))
	if l.network != nil {
		cancel()
	}
	terminate(ctx, l.partsOf(etcdPart, consulPart))
	l.watchers.Wait()
}

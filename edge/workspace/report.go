package workspace

import (
	"context"
	"reflect"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/bundle"
)

// maxReason limits the texts of errors in etcd, in bytes.
const maxReason = 1000

func shorten(text string) string {
	if len(text) <= maxReason {
		return text
	}
	return strings.ToValidUTF8(text[:maxReason], "") + "..."
}

// report writes this edge's reports when they change. Each second it measures the trials, and
// writes again what etcd has lost.
func (m *Manager) report(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	retry := wait.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond}
	written := make(map[string]bundle.Report)
	var measured map[string]*bundle.Measurement // by the generation's id
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wakeReport:
		case <-ticker.C:
			measured = m.meter.measure(m.state.Load().documents)
			clear(written)
		}
		for name, w := range m.state.Load().workspaces {
			if w.seen == nil {
				continue
			}
			r := w.report(measured)
			last, ok := written[name]
			if !ok {
				last = m.snapshot.Load().Workspace(name).Reports[m.self]
			}
			if reflect.DeepEqual(r, last) {
				continue
			}
			if m.store.PutReport(ctx, name, m.self, &r) != nil {
				retry.Sleep(ctx)
				wait.Wake(m.wakeReport)
				break
			}
			retry.Reset()
			written[name] = r
		}
	}
}

func (w *status) report(measured map[string]*bundle.Measurement) bundle.Report {
	p := &w.seen.Pointer
	r := bundle.Report{Seen: p.ID, Generation: w.Generation, Bundle: w.Bundle.Hash, Highest: w.Pointer.Number, Held: w.held, SecretErrors: w.secretErrors}
	if w.err != nil {
		r.Error = shorten(w.err.Error())
	}
	for _, secret := range w.seen.Secrets {
		r.Secrets = max(r.Secrets, secret.Revision)
	}
	if p.State == federation.GenerationTrial {
		r.Trial = measured[p.ID]
	}
	return r
}

package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// takeOverAfter is how long other edges leave a decision to the edge that wrote the generation.
const takeOverAfter = 300 * time.Millisecond

// edgeProgress returns what each edge runs of a workspace, sorted by edge.
func edgeProgress(w *bundle.Workspace, edges []Edge) []api.EdgeProgress {
	g := &w.Pointer.Generation
	all := make([]api.EdgeProgress, 0, len(edges))
	for _, e := range edges {
		r, reported := w.Reports[e.ID]
		p := api.EdgeProgress{Edge: e.ID, Zone: e.Zone, Generation: r.Generation, Status: api.EdgeWaiting}
		_, want := g.ActiveIn(e.Zone)
		// A generation that is reverted need not have been seen.
		seen := reported && (r.Seen == g.ID || g.State == federation.GenerationReverted)
		switch {
		case e.Down:
			p.Status = api.EdgeDown
		case !e.Follows:
			p.Status, p.Generation = api.EdgeFolder, 0
		case r.Held && r.Seen == g.ID:
			p.Status, p.Error = api.EdgeHeld, r.Error
		case r.Error != "" && r.Seen == g.ID && (g.State != federation.GenerationReverted || r.Bundle != want):
			p.Status, p.Error = api.EdgeRejected, r.Error
		case seen && r.Bundle == want:
			p.Status = api.EdgeCurrent
		}
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b api.EdgeProgress) int { return cmp.Compare(a.Edge, b.Edge) })
	return all
}

// decide returns the next state of a generation in progress, or nil if it stays. reachable is how
// long it has had its state while etcd has answered without a break.
func decide(w *bundle.Workspace, edges []Edge, reachable time.Duration) *federation.Generation {
	g, progress := w.Pointer.Generation, edgeProgress(w, edges)
	become := func(state federation.GenerationState, format string, args ...any) *federation.Generation {
		g.State, g.Reason = state, shorten(fmt.Sprintf(format, args...))
		return &g
	}
	for _, e := range progress {
		if e.Status == api.EdgeRejected {
			return become(federation.GenerationReverted, "edge %s rejected it: %s", e.Edge, e.Error)
		}
	}
	zone := ""
	if g.State == federation.GenerationTrial {
		zone = g.Zone
	}
	silent := append(api.EdgesThatAre(api.EdgeWaiting, zone, progress), api.EdgesThatAre(api.EdgeHeld, zone, progress)...)
	timedOut := len(silent) > 0 && reachable >= time.Duration(g.Timeout)
	if timedOut && !g.KeepOnTimeout {
		return become(federation.GenerationReverted, "edge %s did not confirm it within %s", strings.Join(silent, ", "), time.Duration(g.Timeout))
	}
	if g.State == federation.GenerationPending {
		if len(silent) > 0 && !timedOut {
			return nil
		}
		g.State, g.Silent = federation.GenerationApplied, silent
		return &g
	}
	harmful, summary, measured := judge(w, edges)
	switch runs := len(api.EdgesThatAre(api.EdgeCurrent, zone, progress)) > 0; {
	case harmful:
		return become(federation.GenerationReverted, "zone %s got worse: %s", zone, summary)
	case !runs && (len(silent) == 0 || timedOut):
		return become(federation.GenerationReverted, "no edge of zone %s is left to try it", zone)
	case !measured.Complete && reachable >= time.Duration(g.For+g.Timeout):
		return become(federation.GenerationReverted, "no edge of zone %s reported on all %s of the trial", zone, time.Duration(g.For))
	case !measured.Complete || len(silent) > 0 && !timedOut:
		return nil
	case measured.Workspace.During.Requests < uint64(g.MinRequests):
		return become(federation.GenerationReverted, "zone %s got %d requests in %s, and %d are required", zone, measured.Workspace.During.Requests, time.Duration(g.For), g.MinRequests)
	}
	return become(federation.GenerationPending, "zone %s ran it for %s: %s", zone, time.Duration(g.For), summary)
}

// judge adds up the reports of a trial. It compares the affected routes, where a
// small harm shows, and all routes of the workspace. zone is the sum of the trial's zone, and is
// complete if one of its reports is.
func judge(w *bundle.Workspace, edges []Edge) (harmful bool, summary string, zone bundle.Measurement) {
	var others bundle.Measurement
	add := func(sum *bundle.Window, more bundle.Window) {
		sum.Before, sum.During = sum.Before.Add(more.Before), sum.During.Add(more.During)
	}
	for _, e := range edges {
		if r := w.Reports[e.ID]; r.Trial != nil && r.Seen == w.Pointer.ID {
			sum := &others
			if e.Zone == w.Pointer.Zone {
				sum = &zone
			}
			add(&sum.Workspace, r.Trial.Workspace)
			add(&sum.Routes, r.Trial.Routes)
			sum.Complete = sum.Complete || r.Trial.Complete
		}
	}
	if harmful, summary = compareTraffic(zone.Routes, others.Routes); harmful {
		summary = "on the changed routes, " + summary
	} else {
		harmful, summary = compareTraffic(zone.Workspace, others.Workspace)
	}
	return harmful, summary, zone
}

// drive moves the generations in progress to their next state. All edges decide alike, and the
// compare-and-swap lets one of them write.
func (m *Manager) drive(ctx context.Context) {
	due := make(map[federation.Fingerprint]time.Time) // by pointer: since when a decision is open
	m.await(ctx, func(*snapshot) bool {
		if m.broken.Load() { // edges cannot report meanwhile, so their silence means nothing
			return false
		}
		snap := m.snapshot.Load()
		still := make(map[federation.Fingerprint]time.Time)
		for name, w := range snap.Workspaces {
			p := &w.Pointer
			if !p.InProgress() || m.state.Load().workspace(name).held || !m.opts.KnowsEdges() {
				continue
			}
			next := decide(w, m.opts.Edges(), min(time.Since(snap.since[name]), time.Since(snap.recovered)))
			if next == nil {
				continue
			}
			since := cmp.Or(due[p.Fingerprint], time.Now())
			if still[p.Fingerprint] = since; since.After(time.Now()) || p.Edge != m.self && time.Since(since) < takeOverAfter {
				continue
			}
			if err := m.advance(ctx, p, next); err == nil || errors.Is(err, bundle.ErrConflict) {
				still[p.Fingerprint] = time.Now().Add(time.Second) // until the watch shows it
			}
		}
		due = still
		return false
	})
}

func (m *Manager) advance(ctx context.Context, from *bundle.Pointer, next *federation.Generation) error {
	if err := m.store.Advance(ctx, from, next); err != nil {
		return err
	}
	m.metrics.generations.WithLabelValues(string(next.State)).Inc()
	log := m.opts.Changes.With("workspace", next.Workspace, "generation", next.Number, "author", next.Author)
	switch {
	case next.State == federation.GenerationReverted:
		log.Warn("change reverted, the previous generation is active again", "reason", next.Reason, "active", next.Previous)
	case next.Silent != nil:
		log.Warn("change applied, but some edges have not confirmed it", "edges", next.Silent)
	case next.State == federation.GenerationPending:
		log.Info("trial passed, sending the change to all zones", "result", next.Reason)
	}
	return nil
}

package edge

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

func TestApplyReachesAllEdges(t *testing.T) {
	f := startFleet(t, 3)
	at, other := f.edges[0], f.edges[2]
	cursor := other.eventCursor()
	f.expect("a", notFound)
	p := proposal(f.route("a", "one"))
	if outcome, err := propose(t, at.api, "shop", api.ActionDiff, p); err != nil || len(outcome.Plan.Differences) != 1 || outcome.Progress != nil {
		t.Fatalf("diff: %v, %s", err, toJSON(outcome))
	}
	p.Origin = federation.Origin{Author: "ann", Message: "first", Commit: "abc", CommitTime: time.Now().Add(-20 * time.Minute)}
	if done := at.change("shop", api.ActionApply, p); done.Number != 1 || done.Added != 1 || len(done.Edges) != 3 {
		t.Errorf("got %s", toJSON(done))
	}
	f.expect("a", "one")
	other.awaitEvent(cursor, "the change", func(e api.Event) bool {
		return e.Type == api.EventWorkspaceChanged && e.Workspace == "shop" && e.Generation == 1 && e.Status == "applied" && e.Author == "ann"
	})
	for n := range 20 {
		f.edges[n%3].apply("shop", f.route("a", fmt.Sprint(n)))
		f.expect("a", fmt.Sprint(n))
	}
	if buckets := other.counted("grayfed_config_commit_to_effective_seconds_bucket"); buckets[`le="900"`] != "0" || buckets[`le="3600"`] != "1" {
		t.Errorf("one commit was 20 minutes old, and the buckets are %v", buckets)
	}
	if got := other.counted("grayfed_workspace_generation")[`workspace="shop"`]; got != "21" {
		t.Errorf("the metric has generation %s, want 21", got)
	}
	if outcome, err := propose(t, at.api, "shop", api.ActionApply, proposal(f.route("a", "19"))); err != nil || outcome.Progress != nil {
		t.Errorf("the same documents again: %v, %s", err, toJSON(outcome))
	}
	at.refuses("shop", api.ActionApply, proposal("- { id: a, path: /a, upstream: undeclared }"), api.ProblemDocuments, "undeclared")
	f.expect("a", "19")
	f.expectNoRepair()
}

func TestChangeThatOneEdgeRejectsIsReverted(t *testing.T) {
	f := startFleet(t, 2)
	at, lacking := f.edges[0], f.edges[1]
	at.apply("shop", f.route("a", "one"))
	cursor := lacking.eventCursor()
	at.writeSecretFile("shop/token", "two")
	p := proposal(f.route("a", "${secret:token}"))
	done := at.ends("shop", at.begin("shop", api.ActionApply, p), federation.GenerationReverted, "edge az2-edge rejected it")
	if !strings.Contains(done.Reason, `secret "token", which is not set`) {
		t.Errorf("the reason is %s", done.Reason)
	}
	f.expect("a", "one", lacking)
	f.await("a", "one")
	f.awaitStatus("shop", api.EdgeCurrent, "")
	lacking.awaitEvent(cursor, "the rejection", func(e api.Event) bool { return e.Type == api.EventDocumentsRejected && e.Generation == 2 })
	lacking.refuses("shop", api.ActionApply, p, api.ProblemDocuments, "which is not set")

	lacking.writeSecretFile("shop/token", "two")
	if done := at.change("shop", api.ActionApply, p); done.Number != 3 || done.Previous != 1 {
		t.Errorf("got %s", toJSON(done))
	}
	f.expect("a", "two")
	f.expectNoRepair()
}

func TestEdgeWithoutEtcdRevertsAnApplyButNoRollback(t *testing.T) {
	f := startFleet(t, 2)
	at, cutOff := f.edges[0], f.edges[1]
	at.apply("shop", f.route("a", "one"))
	at.apply("shop", f.route("a", "two"))
	f.cables[1].cut()

	p := proposal(f.route("a", "three"))
	_, err := cutOff.api.Propose(t.Context(), "shop", api.ActionApply, p)
	expectProblem(t, err, api.ProblemUnavailable, "nothing was changed")

	p.Timeout = federation.Duration(time.Second)
	if done := at.ends("shop", at.begin("shop", api.ActionApply, p), federation.GenerationReverted, "az2-edge did not confirm"); done.Number != 3 {
		t.Errorf("got generation %d, so the refused change was written", done.Number)
	}
	f.await("a", "two")
	if done := at.change("shop", api.ActionRollback, api.Proposal{To: 1, Rollout: p.Rollout}); !strings.Contains(toJSON(done.Silent), "az2-edge") {
		t.Errorf("got %s", toJSON(done))
	}
	f.expect("a", "two", cutOff)
	f.reconnect(1)
	f.await("a", "one")
}

func TestOthersFinishTheChangesOfAKilledEdge(t *testing.T) {
	f := startFleet(t, 2, func(_ *fleet, p *config.Bootstrap) {
		p.Gossip.SuspicionMultiplier = config.DefaultBootstrap().Gossip.SuspicionMultiplier
	})
	at, p := f.edges[0], f.nextSettings()
	p.Secrets = config.Secrets{}
	writer := startChild(t, p)
	writer.ready()
	f.awaitMembers(3)

	f.cables[1].cut() // so that no change ends before the kill
	for workspace, p := range map[string]api.Proposal{"a": proposal(f.route("a", "one")), "b": trialOf(f.route("b", "one"), 2*time.Second)} {
		_, err := propose(t, writer.api, workspace, api.ActionApply, p)
		must(t, err)
	}
	writer.kill()
	f.reconnect(1)
	at.ends("a", 1, federation.GenerationApplied, "")
	at.ends("b", 1, federation.GenerationApplied, "zone az1 ran it")
	if done := at.apply("a", f.route("a", "two")); done.Edges[2].Status != api.EdgeDown || done.Silent != nil {
		t.Errorf("got %s", toJSON(done))
	}
	f.edges = append(f.edges, start(t, p))
	f.await("a", "two")
	f.await("b", "one")
}

// race sends a proposal to each of two edges at once. It fails unless exactly one is written, and
// returns its index and the other's error.
func (f *fleet) race(workspaces [2]string, proposals [2]api.Proposal) (winner int, lost error) {
	f.t.Helper()
	var outcomes [2]*api.Outcome
	var errs [2]error
	var racing sync.WaitGroup
	for n := range 2 {
		racing.Go(func() {
			outcomes[n], errs[n] = propose(f.t, f.edges[n].api, workspaces[n], api.ActionApply, proposals[n])
		})
	}
	racing.Wait()
	if (errs[0] == nil) == (errs[1] == nil) {
		f.t.Fatalf("got %v, want one winner", errs)
	} else if errs[0] != nil {
		winner = 1
	}
	f.edges[winner].ends(workspaces[winner], outcomes[winner].Progress.Number, federation.GenerationApplied, "")
	return winner, errs[1-winner]
}

func TestConcurrentApplies(t *testing.T) {
	f := startFleet(t, 2)
	authors := [2]string{"ann", "bob"}
	for round := range int64(10) {
		var same, conflicting [2]api.Proposal
		id := fmt.Sprint("r", round)
		for n, author := range authors {
			same[n] = proposal(f.route("shared", author+id))
			same[n].Author, same[n].IfGeneration = author, &round
			conflicting[n] = proposal(strings.Replace(f.route(id, author), "id: ", "id: "+author, 1)) // two routes for one path
		}
		winner, lost := f.race([2]string{"shop", "shop"}, same)
		expectProblem(t, lost, api.ProblemChanged, fmt.Sprint(authors[winner], " wrote generation ", round+1))
		f.expect("shared", authors[winner]+id)

		winner, lost = f.race(authors, conflicting)
		expectProblem(t, lost, api.ProblemDocuments, authors[winner]+id)
		f.expect(id, authors[winner])
	}
}

// A trial may end either way, so other workspaces can take neither its old nor its new routes.
func TestWorkspaceInATrialKeepsItsClaims(t *testing.T) {
	f := startFleet(t, 2)
	f.edges[0].apply("shop", f.route("old", "shop"))
	p := trialOf(f.route("new", "shop"), time.Hour)
	p.Prune = true
	f.edges[0].begin("shop", api.ActionApply, p)
	for _, r := range f.edges {
		for _, id := range []string{"old", "new"} {
			r.refuses("blog", api.ActionApply, proposal(f.route(id, "blog")), api.ProblemDocuments, id)
			r.refuses("blog", api.ActionApply, proposal(strings.Replace(f.route(id, "blog"), "id: ", "id: blog-", 1)), api.ProblemDocuments, id)
		}
		r.refuses("shop", api.ActionApply, proposal(f.route("more", "shop")), api.ProblemChanged, "wait until that change has ended")
	}
	f.edges[1].apply("blog", f.route("free", "blog"))
	f.expect("free", "blog")
}

func TestPruneStaysInItsWorkspace(t *testing.T) {
	f := startFleet(t, 1)
	at := f.edges[0]
	at.apply("blog", f.route("c", "blog"))
	at.apply("shop", f.route("a", "one")+f.route("b", "one"))
	at.apply("shop", f.route("a", "two"))
	f.expect("b", "one")
	p := proposal(f.route("a", "two"))
	p.Prune = true
	at.change("shop", api.ActionApply, p)
	f.expect("a", "two")
	f.expect("b", notFound)
	f.expect("c", "blog")
}

func TestRollback(t *testing.T) {
	f := startFleet(t, 2)
	at := f.edges[0]
	at.apply("shop", f.route("a", "one"))
	at.refuses("shop", api.ActionRollback, api.Proposal{}, api.ProblemNoGeneration, "no generation before")
	at.apply("shop", f.route("a", "two"))
	at.apply("shop", f.route("a", "three"))
	for _, step := range []struct {
		to           int64
		action, want string
	}{{0, "rollback to 2", "two"}, {0, "rollback to 3", "three"}, {1, "rollback to 1", "one"}} {
		if done := at.change("shop", api.ActionRollback, api.Proposal{To: step.to}); done.Action != step.action {
			t.Errorf("got %s, want %s", done.Action, step.action)
		}
		f.expect("a", step.want)
	}
	at.refuses("shop", api.ActionRollback, api.Proposal{To: 99}, api.ProblemNoGeneration, "no generation 99")

	trial := at.begin("shop", api.ActionApply, trialOf(f.route("a", "tried"), time.Hour))
	at.refuses("shop", api.ActionRollback, api.Proposal{To: 2}, api.ProblemChanged, "wait until")
	if ended := f.edges[1].begin("shop", api.ActionRollback, api.Proposal{Origin: federation.Origin{Author: "bob"}}); ended != trial {
		t.Errorf("the rollback wrote generation %d instead of ending the trial", ended)
	}
	at.ends("shop", trial, federation.GenerationReverted, "rolled back by bob")
	// Somebody else wants to end the same trial, and is a moment late.
	at.refuses("shop", api.ActionRollback, api.Proposal{IfGeneration: &trial}, api.ProblemNothingToDo, "taken back already")
	at.refuses("shop", api.ActionRollback, api.Proposal{To: trial}, api.ProblemNoGeneration, "never active on all edges")
	f.await("a", "one")

	p := proposal(f.route("b", "one"))
	p.Prune = true
	at.change("shop", api.ActionApply, p)
	at.apply("blog", f.route("a", "blog"))
	at.refuses("shop", api.ActionRollback, api.Proposal{}, api.ProblemDocuments, "nothing was changed")
	f.expect("a", "blog")
}

func TestTrialUnderTraffic(t *testing.T) {
	f := startFleet(t, 2)
	tries, other := f.edges[0], f.edges[1]
	other.apply("shop", f.route("a", "one"))
	f.expect("a", "one")
	stopTries, stopOther := tries.sendTraffic("a"), other.sendTraffic("a")

	p := trialOf(f.route("a", "two"), 2*time.Second)
	p.MinRequests = 1
	other.ends("shop", other.begin("shop", api.ActionApply, p), federation.GenerationApplied, "zone az1 ran it for 2s")
	f.expect("a", "two")

	other.ends("shop", other.begin("shop", api.ActionApply, trialOf(f.route("a", "fail"), time.Hour)), federation.GenerationReverted, "were 5xx")
	f.expect("a", "two")
	if seen := stopTries(); seen["fail"] == 0 {
		t.Errorf("the zone of the trial answered %v", seen)
	}
	seen := stopOther()
	if delete(seen, "one"); len(seen) != 1 || seen["two"] == 0 {
		t.Errorf("the other zone answered %v", seen)
	}
	f.expectNoRepair()
}

// A zone that cannot report may be failing, so its last good report does not end the trial.
func TestTrialOfAZoneThatLosesEtcdIsReverted(t *testing.T) {
	f := startFleet(t, 2)
	at, p := f.edges[1], trialOf(f.route("a", "one"), 3*time.Second)
	p.Timeout = federation.Duration(time.Second)
	number := at.begin("shop", api.ActionApply, p)
	eventually(t, "the zone confirms the trial", func() error {
		now, err := at.api.Progress(t.Context(), "shop", number, 0)
		if err == nil && now.Edges[0].Status != api.EdgeCurrent {
			err = fmt.Errorf("got %s", toJSON(now))
		}
		return err
	})
	f.cables[0].cut()
	at.says("change reverted", "az1")
	f.expect("a", notFound, at)
	f.reconnect(0)
	f.await("a", notFound)
}

// No edge can report while etcd is down, so the zone's silence is no reason to revert.
func TestTrialSurvivesAnOutageOfEtcd(t *testing.T) {
	f := startFleet(t, 2)
	at, p := f.edges[0], trialOf(f.route("a", "one"), 2*time.Second)
	p.Timeout = federation.Duration(2 * time.Second)
	number := at.begin("shop", api.ActionApply, p)
	overdue := time.Now().Add(6 * time.Second)
	eventually(t, "the zone runs the trial", func() error {
		if got := at.answer("a"); got != "one" {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
	f.cables[0].cut()
	f.cables[1].cut()
	time.Sleep(time.Until(overdue)) // the outage must outlast the trial and its timeout
	f.reconnect(0)
	f.reconnect(1)
	at.ends("shop", number, federation.GenerationApplied, "zone az1 ran it")
}

// A starting edge has the pointers before it knows the other edges, if the registry is large.
func TestTrialSurvivesARestartInAnotherZone(t *testing.T) {
	f := startFleet(t, 2)
	number := f.edges[1].begin("shop", api.ActionApply, trialOf(f.route("a", "one"), time.Hour))
	for n := range 40 {
		f.put(fmt.Sprint("instances/large/", n), strings.Repeat("x", 512<<10))
	}
	f.restart(1)
	f.awaitMembers(2)
	f.awaitStatus("shop", api.EdgeCurrent, "")
	f.edges[0].begin("shop", api.ActionRollback, api.Proposal{})
	f.edges[0].ends("shop", number, federation.GenerationReverted, "rolled back")
}

func TestBaselineWithoutInstancesIsWarnedOf(t *testing.T) {
	at := startFleet(t, 1).edges[0]
	at.instance("u1", "v1")
	for _, c := range []struct {
		version  string
		warnings int
	}{{"v11", 1}, {"v1", 0}} {
		text := "apiVersion: grayfed/v1\nkind: Service\nmetadata: { name: users }\nspec: { baseline: { version: " + c.version + " } }\n"
		eventually(t, "the warnings for "+c.version, func() error {
			outcome, err := propose(t, at.api, "shop", api.ActionDiff, proposal(text))
			if err == nil && len(outcome.Plan.Warnings) != c.warnings {
				err = fmt.Errorf("got %s", toJSON(outcome))
			}
			return err
		})
	}
}

package api

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Releases is the response to GET /v1/releases.
type Releases struct {
	Revision int64     `json:"revision"`
	Releases []Release `json:"releases"`           // by name
	Previews []Preview `json:"previews,omitempty"` // the oldest first
}

// Release is the response to GET /v1/releases/{name}, and to its commands. Its name is the release tag.
type Release struct {
	Name      string              `json:"name"`
	Workspace string              `json:"workspace,omitempty"`
	Fallback  federation.Fallback `json:"fallback"` // strict or permissive
	// Paused is the document's key. The command pause shows in Status.Phase instead.
	Paused bool `json:"paused"`
	// Services has the release's instances by service name.
	Services map[string]Canaries `json:"services"`
	Steps    []rollout.Step      `json:"steps"`
	Status   ReleaseStatus       `json:"status"`
}

// Canaries are the instances that a release selects in one service.
type Canaries struct {
	federation.Selector
	Instances int `json:"instances"`
	Usable    int `json:"usable"`
	// Zones counts the usable instances in each zone that has any instance.
	Zones map[string]int `json:"zones"`
}

// ReleaseStatus is how far a release has come, as one edge sees it. Its lists are never null.
type ReleaseStatus struct {
	Phase      rollout.Phase `json:"phase"`
	Generation uint64        `json:"generation"`
	// Percent is the share of users who get the release without a tag: 100 if it is complete.
	Percent float64 `json:"percent"`
	// Step counts from 1. It is 0 unless a step is in progress.
	Step int `json:"step"`
	// Summary says in one line what happens next, or how the release has ended.
	Summary string `json:"summary"`
	// Remaining estimates the time until the next step, if that is known.
	Remaining federation.Duration `json:"remaining,omitempty"`
	// Commands are those that fit the phase.
	Commands []rollout.Command `json:"commands"`
	// Confirmed is false while etcd does not have this state, as after an abort during an outage.
	Confirmed bool `json:"confirmed"`
	// StillBaseline says that the release is aborted, and users still get it as a baseline. Warnings say why.
	StillBaseline bool `json:"still_baseline,omitempty"`
	// Edges are the living edges, by id.
	Edges []ReleaseEdge `json:"edges"`
	// Missing says where healthy instances are missing. The release is ready if it is empty.
	Missing []rollout.Shortfall `json:"missing"`
	// Analysis has a verdict for each service. After the release has ended, it shows the last step.
	Analysis []rollout.Verdict `json:"analysis"`
	// Checks are the latest results of PromQL checks and webhooks.
	Checks []rollout.CheckResult `json:"checks"`
	// LostTags names the services that have lately dropped release tags, of any release.
	LostTags []LostTags `json:"lost_tags"`
	Warnings []string   `json:"warnings"`
	// History has the latest changes, the oldest first.
	History []rollout.Change `json:"history"`
}

// ReleaseEdge is an edge, and whether it has the same states of releases as the edge that answers.
type ReleaseEdge struct {
	Edge    string `json:"edge"`
	Zone    string `json:"zone"`
	Current bool   `json:"current"`
}

// LostTags counts the calls of a service that came without the tag that the service had received.
type LostTags struct {
	Service string `json:"service"`
	// Lost counts the calls that left their lane. Restored counts those that stayed in it, because
	// the service passed on the header baggage. Both count since the edges started.
	Lost     uint64    `json:"lost"`
	Restored uint64    `json:"restored"`
	Last     time.Time `json:"last"`
}

// ReleaseCommand is the body of POST /v1/releases/{name}/start, /promote, /pause, /resume and /abort.
type ReleaseCommand struct {
	Author string `json:"author,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Full makes promote skip all remaining steps.
	Full bool `json:"full,omitempty"`
	// Force makes abort take back a complete release even if the old baseline has no healthy instance, or
	// the documents differ between edges or are on trial.
	Force bool `json:"force,omitempty"`
	// IfGeneration, if set, is the generation that the release must still have. An abort ignores it.
	IfGeneration *uint64 `json:"if_generation,omitempty"`
}

// Releases lists the releases.
func (c *Client) Releases(ctx context.Context) (*Releases, error) {
	return get[Releases](ctx, c, "/v1/releases")
}

// Release returns one release. Status 404: no document names it.
func (c *Client) Release(ctx context.Context, name string) (*Release, error) {
	return get[Release](ctx, c, "/v1/releases/"+url.PathEscape(name))
}

// CommandRelease changes the state of a release, and returns the result. Status 409: the command
// does not fit the state. Status 503: it needs etcd, which an abort never does.
func (c *Client) CommandRelease(ctx context.Context, name string, command rollout.Command, body ReleaseCommand) (*Release, error) {
	return call[Release](ctx, c, http.MethodPost, "/v1/releases/"+url.PathEscape(name)+"/"+string(command), body, WriteOptions{})
}

// TagRequest asks for a signed release tag.
type TagRequest struct {
	For federation.Duration `json:"for"`           // 1s to 720h
	URL string              `json:"url,omitempty"` // the page that the link opens
	// Author and Reason go into the edge's log.
	Author string `json:"author,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// SignedTag lets whoever has it use a release until it expires.
type SignedTag struct {
	Release string    `json:"release"`
	Expires time.Time `json:"expires"`
	Header  string    `json:"header"` // the value of x-release-tag
	Query   string    `json:"query"`  // the parameter that makes any URL of an edge a link
	// Link sets the tester's cookie, and LeaveLink removes it. Both are empty without [TagRequest.URL].
	Link      string `json:"link,omitempty"`
	LeaveLink string `json:"leave_link,omitempty"`
	// Restricted is false if the release has no access rule.
	Restricted bool `json:"restricted"`
}

// SignTag returns a signed tag. Status 409: the release accepts no signed tags, or the edge has no key.
func (c *Client) SignTag(ctx context.Context, name string, body TagRequest) (*SignedTag, error) {
	return call[SignedTag](ctx, c, http.MethodPost, "/v1/releases/"+url.PathEscape(name)+"/tag", body, WriteOptions{})
}

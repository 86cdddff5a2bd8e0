package api

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"net/url"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// DefaultWorkspace is the workspace of commands that name none.
	DefaultWorkspace = "default"
	// MaxProposal is the largest body of a [Proposal], in bytes: about 100,000 routes.
	MaxProposal = 32 << 20
	// MaxSecret is the largest value of a secret, in bytes.
	MaxSecret = 32 << 10
	// DefaultRolloutTimeout is how long edges have to confirm a change.
	DefaultRolloutTimeout = 30 * time.Second
	// MaxWait is the longest time that a request waits for a change to end.
	MaxWait = time.Minute
)

// Proposal is the body of POST /v1/workspaces/{workspace}/apply, /rollback, /resolve and /diff.
type Proposal struct {
	// Files hold the documents to add or replace. With Prune, all others are removed.
	Files []File `json:"files,omitempty"`
	Prune bool   `json:"prune,omitempty"`
	// Rollback makes /diff show a rollback. To is the generation to go back to; 0 takes back
	// the newest generation, and is refused if that is reverted already.
	Rollback bool  `json:"rollback,omitempty"`
	To       int64 `json:"to,omitempty"`
	// Use is "edges" or "etcd", for /resolve and /diff: whose documents become the next generation.
	Use string `json:"use,omitempty"`
	// IfGeneration, if set, is the [Plan.Generation] that the workspace must still be at.
	IfGeneration *int64 `json:"if_generation,omitempty"`
	// Accept names the kinds of [Risk] that the caller accepts.
	Accept []RiskKind `json:"accept,omitempty"`
	// Requests are sample requests for [Plan.Reroutes], in addition to those made from the routes.
	Requests []ExplainRequest `json:"requests,omitempty"`
	federation.Origin
	federation.Rollout
}

// form encodes the proposal as a form, which is much faster to write and read than files in JSON.
func (p Proposal) form() (data []byte, contentType string, err error) {
	files, size := p.Files, 0
	for _, f := range files {
		size += len(f.Content) + len(f.Name) + 200
	}
	body := bytes.NewBuffer(make([]byte, 0, size+4096))
	form := multipart.NewWriter(body) // writes to a buffer do not fail
	p.Files = nil
	field, _ := form.CreateFormField("proposal")
	err = json.NewEncoder(field).Encode(p)
	for _, f := range files {
		part, _ := form.CreatePart(textproto.MIMEHeader{
			"Content-Disposition": {mime.FormatMediaType("form-data", map[string]string{"name": "file", "filename": f.Name})},
		})
		_, _ = io.WriteString(part, f.Content)
	}
	_ = form.Close()
	return body.Bytes(), form.FormDataContentType(), err
}

// File is a file with documents.
type File struct {
	Name    string `json:"name"`
	Content string `json:"content"`
}

// Plan is what a [Proposal] changes.
type Plan struct {
	Workspace string `json:"workspace"`
	// Generation is the workspace's newest generation before the change; 0 for a new workspace.
	Generation int64 `json:"generation"`
	// Action is what the history will say, such as "rollback to 3".
	Action string `json:"action"`
	// Differences are sorted by kind and name.
	Differences []Difference `json:"differences"`
	// Kept counts the documents that are not in the files and stay, and KeptExamples names a few.
	Kept         int      `json:"kept"`
	KeptExamples []string `json:"kept_examples,omitempty"`
	// Reroutes are the first of the Rerouted sample requests that would go elsewhere.
	Reroutes []Reroute     `json:"reroutes"`
	Rerouted int           `json:"rerouted"`
	Warnings []FileProblem `json:"warnings"`
	// Risks must be in [Proposal.Accept], or an apply is refused. For a rollback that is so only
	// for an older baseline. A resolve only lists them.
	Risks []Risk `json:"risks,omitempty"`
}

// Risk is a change that is valid, but hurts unless it is meant.
type Risk struct {
	Kind RiskKind `json:"kind"`
	FileProblem
}

// RiskKind is the type of a [Risk].
type RiskKind string

// The kinds of risks.
const (
	// RiskOlderBaseline: a Service document brings back a baseline that a release has replaced.
	RiskOlderBaseline RiskKind = "older-baseline"
	// RiskNoInstances: a release with steps selects none of a service's instances.
	RiskNoInstances RiskKind = "no-instances"
	// RiskSkippedSteps: a Service document names the subset of a release in progress as its baseline.
	RiskSkippedSteps RiskKind = "skipped-steps"
	// RiskMovedUsers: a release in progress identifies users differently, so some change sides.
	RiskMovedUsers RiskKind = "moved-users"
	// RiskUnprotected: requests that needed credentials go to a route without the key auth.
	RiskUnprotected RiskKind = "unprotected"
)

// The types of a [Difference].
const (
	Added   = "added"
	Changed = "changed"
	Removed = "removed"
)

// Difference is a document that is added, changed or removed.
type Difference struct {
	Type     string `json:"type"`
	Document string `json:"document"` // "Route/users"
	// Workspace is set for a route of another workspace that inherits from a changed service.
	Workspace string `json:"workspace,omitempty"`
	File      string `json:"file,omitempty"`
	Line      int    `json:"line,omitempty"`
	// TextOnly says that only comments or layout differ.
	TextOnly bool `json:"text_only,omitempty"`
	// Keys are listed for the first 200 documents.
	Keys []KeyChange `json:"keys,omitempty"`
}

// KeyChange is a key below spec whose effective value changes. An unset value is null.
type KeyChange struct {
	Key  string `json:"key"`
	From any    `json:"from"`
	To   any    `json:"to"`
}

// Reroute is a sample request that would go elsewhere.
type Reroute struct {
	Request string      `json:"request"` // "GET example.com/users x-release-tag:v2"
	Before  Destination `json:"before"`
	After   Destination `json:"after"`
}

// Destination is where a request goes. It is empty if no route matches.
type Destination struct {
	Route   string `json:"route,omitempty"`
	Service string `json:"service,omitempty"`
	Subset  string `json:"subset,omitempty"`
	Path    string `json:"upstream_path,omitempty"` // if it is rewritten
	Auth    string `json:"auth,omitempty"`          // as in [Route]
}

// FileProblem is a mistake in a document. File is WORKSPACE/KIND/NAME for a stored document.
type FileProblem struct {
	File    string `json:"file"`
	Line    int    `json:"line,omitempty"`
	Column  int    `json:"column,omitempty"`
	Field   string `json:"field,omitempty"`
	Found   string `json:"found"`
	Allowed string `json:"allowed"`
}

// Outcome is the response to a [Proposal].
type Outcome struct {
	Plan Plan `json:"plan"`
	// Progress is absent for /diff, and if there is nothing to change.
	Progress *Progress `json:"progress,omitempty"`
}

// Progress is how far a generation has come.
type Progress struct {
	federation.Generation
	// Done says that the generation is applied or reverted, and the edges have followed.
	Done bool `json:"done"`
	// Comparison is the latest result of a trial in progress.
	Comparison string `json:"comparison,omitempty"`
	// Edges is empty once the workspace has a newer generation.
	Edges []EdgeProgress `json:"edges"`
}

// The statuses of an [EdgeProgress].
const (
	EdgeCurrent  = "current"  // it runs what the pointer says
	EdgeWaiting  = "waiting"  // it has not confirmed that
	EdgeRejected = "rejected" // it cannot use the pointer or the bundle, see Error
	EdgeHeld     = "held"     // etcd has gone backwards, and it waits for an operator
	EdgeDown     = "down"     // it catches up when it is back
	EdgeFolder   = "folder"   // it reads its documents from files
)

// EdgeProgress is what one edge runs of a workspace.
type EdgeProgress struct {
	Edge       string `json:"edge"`
	Zone       string `json:"zone"`
	Status     string `json:"status"`
	Generation int64  `json:"generation"`
	Error      string `json:"error,omitempty"`
}

// EdgesThatAre returns the ids of the edges with a status, in a zone or, for "", in all.
func EdgesThatAre(status, zone string, edges []EdgeProgress) (ids []string) {
	for _, e := range edges {
		if e.Status == status && (zone == "" || e.Zone == zone) {
			ids = append(ids, e.Edge)
		}
	}
	return ids
}

// Workspaces is the response to GET /v1/workspaces.
type Workspaces struct {
	Workspaces []Workspace `json:"workspaces"`
}

// Workspace is a workspace as one edge sees it.
type Workspace struct {
	Name string `json:"name"`
	// Generation, Bundle and Documents are what this edge runs.
	Generation int64  `json:"generation"`
	Bundle     string `json:"bundle"`
	Documents  int    `json:"documents"`
	// Newest is the pointer in etcd, with the status of each edge. Its generation is 0 if etcd has
	// no readable pointer.
	Newest Progress `json:"newest"`
}

// History is the response to GET /v1/workspaces/{workspace}/history, the newest first.
type History struct {
	Generations []federation.Generation `json:"generations"`
	More        bool                    `json:"more"`
}

// DocumentTexts is the response to GET /v1/documents.
type DocumentTexts struct {
	Documents []DocumentText `json:"documents"`
}

// DocumentText is a document as it was written.
type DocumentText struct {
	Workspace string `json:"workspace,omitempty"` // absent if the edge reads files
	Kind      string `json:"kind"`
	Name      string `json:"name"`
	Text      string `json:"text"`
}

// Secrets is the response to GET /v1/workspaces/{workspace}/secrets. The API never returns values.
type Secrets struct {
	Secrets []Secret `json:"secrets"`
}

// Secret describes a secret in etcd.
type Secret struct {
	Workspace string    `json:"workspace"`
	Name      string    `json:"name"`
	Time      time.Time `json:"time"`
	Client    string    `json:"client"`
	Key       string    `json:"key"` // identifies the key that encrypts it
	UsedBy    []string  `json:"used_by"`
}

// SecretValue is the body of PUT /v1/workspaces/{workspace}/secrets/{name}.
type SecretValue struct {
	Value string `json:"value"`
}

func workspacePath(workspace string) string { return "/v1/workspaces/" + url.PathEscape(workspace) }

// Workspaces lists the workspaces.
func (c *Client) Workspaces(ctx context.Context) (*Workspaces, error) {
	return get[Workspaces](ctx, c, "/v1/workspaces")
}

// Action is what to do with a [Proposal].
type Action string

// The actions. ActionDiff changes nothing.
const (
	ActionDiff     Action = "diff"
	ActionApply    Action = "apply"
	ActionRollback Action = "rollback"
	ActionResolve  Action = "resolve"
)

// Propose plans a change and, except for ActionDiff, writes it. It returns before the edges run
// it: see [Client.Progress]. The error is [ProblemDocuments] if the documents are invalid, and
// [ProblemChanged] if somebody else was faster.
func (c *Client) Propose(ctx context.Context, workspace string, action Action, p Proposal) (*Outcome, error) {
	return call[Outcome](ctx, c, http.MethodPost, workspacePath(workspace)+"/"+string(action), p, WriteOptions{})
}

// Progress returns the progress of a generation when it is done, or else after wait.
func (c *Client) Progress(ctx context.Context, workspace string, generation int64, wait time.Duration) (*Progress, error) {
	return get[Progress](ctx, c, workspacePath(workspace)+"/history/"+strconv.FormatInt(generation, 10)+"?wait="+wait.String())
}

// History returns a workspace's latest generations. limit is 1 to MaxHistoryLimit.
func (c *Client) History(ctx context.Context, workspace string, limit int) (*History, error) {
	return get[History](ctx, c, workspacePath(workspace)+"/history?limit="+strconv.Itoa(limit))
}

// DocumentTexts returns the active documents of a workspace, or of all for "". A generation other
// than 0 is read from the workspace's history.
func (c *Client) DocumentTexts(ctx context.Context, workspace string, generation int64) (*DocumentTexts, error) {
	return get[DocumentTexts](ctx, c, "/v1/documents?workspace="+url.QueryEscape(workspace)+"&generation="+strconv.FormatInt(generation, 10))
}

// Secrets lists the secrets of a workspace.
func (c *Client) Secrets(ctx context.Context, workspace string) (*Secrets, error) {
	return get[Secrets](ctx, c, workspacePath(workspace)+"/secrets")
}

// SetSecret stores a secret, and returns when all living edges have it.
func (c *Client) SetSecret(ctx context.Context, workspace, name, value string) (*Secret, error) {
	return call[Secret](ctx, c, http.MethodPut, workspacePath(workspace)+"/secrets/"+url.PathEscape(name), SecretValue{value}, WriteOptions{})
}

// DeleteSecret removes a secret that no document names.
func (c *Client) DeleteSecret(ctx context.Context, workspace, name string) error {
	_, err := c.do(ctx, http.MethodDelete, workspacePath(workspace)+"/secrets/"+url.PathEscape(name), nil, WriteOptions{})
	return err
}

// ReencryptSecrets encrypts a workspace's secrets with the first key of the edge's key file, and
// returns those that had another.
func (c *Client) ReencryptSecrets(ctx context.Context, workspace string) (*Secrets, error) {
	return call[Secrets](ctx, c, http.MethodPost, workspacePath(workspace)+"/reencrypt", nil, WriteOptions{})
}

// RiskKinds returns all kinds of risks.
func RiskKinds() []RiskKind {
	return []RiskKind{RiskOlderBaseline, RiskNoInstances, RiskSkippedSteps, RiskMovedUsers, RiskUnprotected}
}

// Blocks reports whether an action is refused unless it accepts the risk.
func (k RiskKind) Blocks(action Action) bool {
	return action == ActionApply || action == ActionRollback && k == RiskOlderBaseline
}

// Package concurrency limits the requests that a route has in flight for each key, on each edge.
package concurrency

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/federation"
)

// MaxLimits is how many limits a route may have.
const MaxLimits = 8

var (
	_ filter.Config     = Limits{}
	_ filter.DoneFilter = limiter{}
)

var replyLimited = &filter.LocalReply{Status: 429, Reason: "concurrency-limited", Detail: "too many requests are in progress (concurrency_limit)"}

// Options describe one limit. Package config reads Key itself, because it has several forms.
type Options struct {
	Name   string   `key:"name" otherwise:"default" doc:"Names the limit in the access log; unique on a route."`
	Max    int      `key:"max" min:"1" max:"10000000" required:"a whole number, 1 to 10000000" doc:"Requests, streams and tunnels that a key may have in progress on each edge."`
	Shared bool     `key:"shared" doc:"Makes all routes of the workspace that share a limit of this name count together."`
	Key    []string `json:",omitempty"`
}

// NameOrDefault returns the limit's name.
func (o Options) NameOrDefault() string { return cmp.Or(o.Name, "default") }

// Validate returns nil or a [federation.FieldErrors].
func (o Options) Validate() error {
	var wrong federation.FieldErrors
	if o.Max < 1 {
		wrong.Add("max", strconv.Itoa(o.Max), "at least 1")
	}
	quota.CheckName(o.Name, o.Shared, &wrong)
	quota.ParseKeyRule(o.Key, &wrong)
	return wrong.Err()
}

// Limits are limits that all apply.
type Limits []Options

type limiter []limit

type limit struct {
	counter quota.Counter
	key     quota.KeyRule
	most    int
	refusal string
}

// Compile implements [filter.Config]. Requests in flight stay counted, also if Max changes.
func (all Limits) Compile(route filter.Route, _ []filter.Filter) (filter.Filter, error) {
	if len(all) > MaxLimits {
		return nil, fmt.Errorf("%d concurrency limits, at most %d are allowed", len(all), MaxLimits)
	}
	var compiled limiter
	for _, o := range all {
		if err := o.Validate(); err != nil {
			return nil, fmt.Errorf("concurrency limit: %w", err)
		}
		name, key, owner := o.NameOrDefault(), quota.ParseKeyRule(o.Key, new(federation.FieldErrors)), route.ID
		if o.Shared {
			owner = ""
		}
		counter := quota.StoreOf(route.Host).Counter(route.Workspace, fmt.Sprintf("%s/%s %s", owner, name, key))
		compiled = append(compiled, limit{counter, key, o.Max, "concurrency_limit " + name})
	}
	return compiled, nil
}

// held lists the slots of a request.
type held struct {
	n     int
	slots [MaxLimits]quota.Slot
}

// Request implements [filter.Filter].
func (all limiter) Request(r *filter.Request) *filter.LocalReply {
	if r.DryRun {
		return nil
	}
	h := filter.State[held](r)
	for _, l := range all {
		var key quota.Key
		ok := l.key.Read(r, &key)
		if !ok {
			quota.Refuse(r, l.refusal, false)
			return quota.ReplyAmbiguous
		}
		if h.slots[h.n], ok = l.counter.Acquire(&key, l.most); !ok {
			all.Done(r) // now, because a client that does not read its reply delays the end
			quota.Refuse(r, l.refusal, true)
			r.ReplyHeader.Set(exchange.FieldRetryAfter, "1") // nobody knows when a request will end
			return replyLimited
		}
		h.n++
	}
	return nil
}

// Done implements [filter.DoneFilter].
func (limiter) Done(r *filter.Request) {
	h := filter.State[held](r)
	for ; h.n > 0; h.n-- {
		h.slots[h.n-1].Release()
	}
}

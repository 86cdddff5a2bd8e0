package ratelimit

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/quota"
)

var (
	_ filter.Config         = Options{}
	_ filter.Config         = Limits{}
	_ filter.ResponseFilter = limiter{}
)

var (
	replyLimited     = &filter.LocalReply{Status: 429, Reason: "rate-limited", Detail: "the rate limit of the route is reached (rate_limit)"}
	replyTooCostly   = &filter.LocalReply{Status: 429, Reason: "cost-above-burst", Detail: "the request costs more than the rate limit of the route ever allows at once"}
	replyInvalidCost = &filter.LocalReply{Status: 400, Reason: "invalid-cost", Detail: "the header with the cost of the request is not one whole number"}
)

// fields are the response's fields without their values. To copy them is faster than to build them.
var fields = [...]exchange.Field{
	{Name: exchange.FieldRateLimitRemaining.String(), ID: exchange.FieldRateLimitRemaining, Valid: true},
	{Name: "RateLimit-Policy", Valid: true},
	{Name: "RateLimit", Valid: true},
}

// Limits are limits that all apply. A route may have two Limits, before and after auth, with
// [MaxLimits] in total.
type Limits []Options

// limiter is the compiled form of [Limits].
type limiter []*limit

type limit struct {
	buckets *quota.Limit
	key     quota.KeyRule
	cost    Cost
	burst   int64
	// Texts for the headers and the access log.
	policy, prefix, refusal string
}

// Compile implements [filter.Config].
func (o Options) Compile(route filter.Route, previous []filter.Filter) (filter.Filter, error) {
	return Limits{o}.Compile(route, previous)
}

// Compile implements [filter.Config]. A limit whose rate, burst, key and scope are unchanged keeps its buckets.
func (all Limits) Compile(route filter.Route, _ []filter.Filter) (filter.Filter, error) {
	if len(all) > MaxLimits {
		return nil, fmt.Errorf("%d rate limits, at most %d are allowed", len(all), MaxLimits)
	}
	var compiled limiter
	for _, o := range all {
		if err := o.Validate(); err != nil {
			return nil, fmt.Errorf("rate limit: %w", err)
		}
		name, rate, key, owner := o.NameOrDefault(), o.Rate(), o.keyRule(), route.ID
		if o.Shared {
			owner = ""
		}
		compiled = append(compiled, &limit{
			buckets: quota.StoreOf(route.Host).Limit(route.Workspace, fmt.Sprintf("%s/%s %s", owner, name, key), rate, o.Scope == ScopeGlobal),
			key:     key, cost: o.Cost, burst: int64(rate.Burst),
			policy: fmt.Sprintf("%q;q=%d;w=%d", name, rate.Tokens, rate.Period/time.Second),
			prefix: fmt.Sprintf("%q;r=", name), refusal: "rate_limit " + name,
		})
	}
	return compiled, nil
}

// account lists the limits that have decided on a request.
type account struct {
	n       int
	entries [MaxLimits]entry
}

type entry struct {
	*limit
	key       quota.Key
	taken     int64 // 0 if the limit refused
	remaining int64
	reset     time.Duration
}

// Request implements [filter.Filter].
func (all limiter) Request(r *filter.Request) *filter.LocalReply {
	if r.DryRun {
		return nil
	}
	a := filter.State[account](r)
	for _, l := range all {
		if reply := l.take(r, a); reply != nil {
			quota.Refuse(r, l.refusal, reply.Status == replyLimited.Status)
			return reply
		}
	}
	return nil
}

func (l *limit) take(r *filter.Request, a *account) *filter.LocalReply {
	e := &a.entries[a.n]
	if !l.key.Read(r, &e.key) {
		return quota.ReplyAmbiguous
	}
	cost, ok := costIn(&r.Request.Header, l.cost.Header)
	if !ok {
		return replyInvalidCost
	}
	if cost = max(cost, int64(l.cost.Tokens), 1); cost > l.burst {
		return replyTooCostly
	}
	d := l.buckets.Take(&e.key, cost)
	var cancelled *filter.LocalReply
	if d.Pending != nil {
		d, cancelled = await(r, d.Pending)
	}
	e.limit, e.remaining, e.reset = l, d.Remaining, d.Reset
	a.n++
	switch {
	case d.Allowed:
		e.taken = cost
	case cancelled == nil:
		r.ReplyHeader.Set(exchange.FieldRetryAfter, number(r, seconds(d.Reset)))
		return replyLimited
	}
	return cancelled
}

// await waits for Redis.
func await(r *filter.Request, w *quota.Waiter) (quota.Decision, *filter.LocalReply) {
	cancelled := r.Wait(w.Timeout(), func(ctx context.Context) { w.Wait(ctx) })
	return w.End(cancelled != nil), cancelled
}

// costIn returns the number in a header, or 0 if there is none.
func costIn(header *exchange.Fields, name string) (cost int64, ok bool) {
	if name == "" {
		return 0, true
	}
	value, ok := quota.OnlyValue(header, name)
	if !ok {
		return 0, false
	}
	return parseCost(value)
}

// Response implements [filter.ResponseFilter]. It settles the account and reports it in the fields
// of draft-ietf-httpapi-ratelimit-headers-10. They are lists, so the upstream's own stay.
func (limiter) Response(r *filter.Request) {
	a := filter.State[account](r)
	entries := a.entries[:a.n]
	if a.n = 0; len(entries) == 0 { // also if the route's other limiter has run
		return
	}
	least, leastText, policy, refund := int64(MaxBurst+1), "", entries[0].policy, quota.IsRefunded(r)
	start := len(r.Text)
	for i := range entries {
		e := &entries[i]
		if refund || e.cost.ResponseHeader != "" {
			e.settle(r, refund)
		}
		if i > 0 {
			r.Text = append(r.Text, ", "...)
		}
		r.Text = append(r.Text, e.prefix...)
		if text := number(r, e.remaining); e.remaining < least {
			least, leastText = e.remaining, text
		}
		r.Text = strconv.AppendInt(append(r.Text, ";t="...), seconds(e.reset), 10)
	}
	state := exchange.View(r.Text[start:])
	if len(entries) > 1 {
		start = len(r.Text)
		for i := range entries {
			r.Text = append(append(r.Text, ", "...), entries[i].policy...)
		}
		policy = exchange.View(r.Text[start+len(", "):])
	}
	header := &r.Response.Header
	header.Del(exchange.FieldRateLimitRemaining)
	for i, value := range [...]string{leastText, policy, state} {
		header.Append(fields[i])
		header.At(header.Len() - 1).Value = value
	}
}

// settle gives the tokens back if another limit has refused the request, or takes the rest of the
// cost that the response names.
func (e *entry) settle(r *filter.Request, refund bool) {
	var more int64
	if refund {
		more = -e.taken
	} else if total, ok := costIn(&r.Response.Header, e.cost.ResponseHeader); ok {
		more = max(total-e.taken, 0)
	}
	if more != 0 {
		e.remaining, e.reset = e.buckets.Charge(&e.key, more)
	}
}

// seconds rounds up, because a client that returns too early is refused again.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

// number appends a number to the request's text, and returns that part.
func number(r *filter.Request, n int64) string {
	start := len(r.Text)
	r.Text = strconv.AppendInt(r.Text, n, 10)
	return exchange.View(r.Text[start:])
}

package ratelimit

import (
	"fmt"
	"math"
	"strconv"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

var (
	_ filter.Config         = Options{}
	_ filter.ResponseFilter = (*Limiter)(nil)
)

var replyLimited = &filter.LocalReply{Status: 429, Reason: "rate-limited", Detail: "the rate limit of the route is reached (rate_limit)"}

// remaining is a request's value of X-RateLimit-Remaining.
type remaining string

// Compile implements [filter.Config]. A route whose limit is unchanged keeps its bucket.
func (o Options) Compile(_ filter.Route, previous []filter.Filter) (filter.Filter, error) {
	if err := o.Validate(); err != nil {
		return nil, fmt.Errorf("rate limit: %w", err)
	}
	l := NewLimiter(o)
	for _, old := range filter.OfType[*Limiter](previous) {
		if old.rpm == l.rpm && old.capacity == l.capacity {
			return old, nil
		}
	}
	return l, nil
}

// Request implements [filter.Filter].
func (l *Limiter) Request(r *filter.Request) *filter.LocalReply {
	if r.DryRun {
		return nil
	}
	left, retryAfter, ok := l.Allow(r.Start)
	start := len(r.Text)
	r.Text = strconv.AppendInt(r.Text, int64(left), 10)
	*filter.State[remaining](r) = remaining(exchange.View(r.Text[start:]))
	if ok {
		return nil
	}
	// Round up: a client that returns too early is rejected again.
	r.ReplyHeader.Set(exchange.FieldRetryAfter, strconv.Itoa(int(math.Ceil(retryAfter.Seconds()))))
	return replyLimited
}

// Response implements [filter.ResponseFilter].
func (*Limiter) Response(r *filter.Request) {
	if left := *filter.State[remaining](r); left != "" {
		r.Response.Header.Set(exchange.FieldRateLimitRemaining, string(left))
	}
}

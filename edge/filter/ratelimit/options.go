// Package ratelimit limits a route's request rate with token buckets, on each edge or across all.
package ratelimit

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/federation"
)

// Bounds of [Options]. A token takes at least 600 ns, so rounding that time to nanoseconds changes
// the rate by less than 0.1%.
const (
	MaxRPM    = 100_000_000
	MaxRPS    = 1_000_000
	MaxBurst  = 10_000_000
	MaxLimits = 8 // of a route
)

// ScopeGlobal is the [Options.Scope] of a limit for all edges together.
const ScopeGlobal = "global"

// Options describe one limit. Package config reads Key and Cost itself, because they have several forms.
type Options struct {
	Name   string   `key:"name" otherwise:"default" doc:"Names the limit in the RateLimit headers and the access log; unique on a route."`
	RPM    int      `key:"rpm" min:"1" max:"100000000" doc:"Tokens per minute; a limit needs either rpm or rps."`
	RPS    int      `key:"rps" min:"1" max:"1000000" doc:"Tokens per second." json:",omitzero"`
	Burst  int      `key:"burst" min:"1" max:"10000000" otherwise:"the tokens of one second" doc:"Tokens that can be used at once after a pause."`
	Scope  string   `key:"scope" words:"local,global" default:"local" doc:"Whether the limit holds for each edge, or for all edges together."`
	Shared bool     `key:"shared" doc:"Makes all routes of the workspace that share a limit of this name use the same buckets."`
	Key    []string `json:",omitempty"`
	Cost   Cost     `json:",omitzero"`
}

// Cost says how many tokens a request takes.
type Cost struct {
	Tokens         int    `key:"tokens" min:"1" max:"10000000" otherwise:"1" doc:"Tokens that each request takes at least."`
	Header         string `key:"header" doc:"Request header with the cost, a whole number."`
	ResponseHeader string `key:"response_header" doc:"Response header with the total cost; what exceeds the request's cost is taken afterwards."`
}

// NameOrDefault returns the limit's name.
func (o Options) NameOrDefault() string { return cmp.Or(o.Name, "default") }

// Rate returns the limit's buckets.
func (o Options) Rate() quota.Rate {
	if o.RPS > 0 {
		return quota.Rate{Tokens: o.RPS, Period: time.Second, Burst: cmp.Or(o.Burst, o.RPS)}
	}
	return quota.Rate{Tokens: o.RPM, Period: time.Minute, Burst: cmp.Or(o.Burst, (o.RPM+59)/60)}
}

// ByClientIP reports whether the client's address is the whole key.
func (o Options) ByClientIP() bool { return o.keyRule().IsClientIP() }

func (o Options) keyRule() quota.KeyRule {
	return quota.ParseKeyRule(o.Key, new(federation.FieldErrors))
}

// Validate returns nil or a [federation.FieldErrors].
func (o Options) Validate() error {
	var wrong federation.FieldErrors
	between := func(field string, value, most int) {
		if value < 0 || value > most {
			wrong.Add(field, strconv.Itoa(value), fmt.Sprintf("a whole number, 1 to %d", most))
		}
	}
	between("rpm", o.RPM, MaxRPM)
	between("rps", o.RPS, MaxRPS)
	between("burst", o.Burst, MaxBurst)
	between("cost.tokens", o.Cost.Tokens, MaxBurst)
	switch burst := o.Rate().Burst; {
	case o.RPM == 0 && o.RPS == 0:
		wrong.Add("rpm", "nothing", "either rpm or rps")
	case o.RPM != 0 && o.RPS != 0:
		wrong.Add("rps", "rps and rpm", "either rpm or rps")
	case o.Cost.Tokens > burst:
		wrong.Add("cost", strconv.Itoa(o.Cost.Tokens), fmt.Sprintf("at most the burst, %d", burst))
	}
	quota.CheckName(o.Name, o.Shared, &wrong)
	for _, h := range [][2]string{{"cost.header", o.Cost.Header}, {"cost.response_header", o.Cost.ResponseHeader}} {
		if h[1] != "" && !quota.IsReadableHeader(h[1]) {
			wrong.Add(h[0], federation.Quote(h[1]), "the name of a header that is forwarded, such as x-cost")
		}
	}
	quota.ParseKeyRule(o.Key, &wrong)
	return wrong.Err()
}

// parseCost returns the number in a header, or false if it is not a whole number. A number that
// does not fit is more than any burst.
func parseCost(value string) (cost int64, ok bool) {
	const tooMuch = 1 << 53
	value = codec.TrimSpace(value)
	for _, c := range []byte(value) {
		if c < '0' || c > '9' {
			return 0, false
		}
		cost = min(cost*10+int64(c-'0'), tooMuch)
	}
	return cost, true
}

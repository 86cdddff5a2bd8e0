package filter

import "slices"

// Chain runs filters in order. It is immutable. A nil Chain has no filters.
type Chain struct {
	filters   []Filter
	decided   []DecisionFilter
	response  []ResponseFilter
	done      []DoneFilter
	preflight bool
	shared    []any // see Sharer
}

// NewChain returns the chain of these filters, or nil if there are none.
func NewChain(filters ...Filter) *Chain {
	if len(filters) == 0 {
		return nil
	}
	c := &Chain{
		filters:   filters,
		decided:   OfType[DecisionFilter](filters),
		response:  OfType[ResponseFilter](filters),
		done:      OfType[DoneFilter](filters),
		preflight: len(OfType[PreflightFilter](filters)) > 0,
	}
	for _, s := range OfType[Sharer](filters) {
		c.shared = append(c.shared, s.Shared()...)
	}
	return c
}

// Compile returns a route's chain. previous is its chain in the last configuration, or nil.
func Compile(configs []Config, route Route, previous *Chain) (_ *Chain, err error) {
	var old []Filter
	if previous != nil {
		old = previous.filters
	}
	filters := make([]Filter, len(configs))
	for i, config := range configs {
		if filters[i], err = config.Compile(route, old); err != nil {
			return nil, err
		}
	}
	return NewChain(filters...), nil
}

// OfType returns the filters that are a T.
func OfType[T any](filters []Filter) (found []T) {
	for _, f := range filters {
		if t, ok := f.(T); ok {
			found = append(found, t)
		}
	}
	return found
}

// IdentityHeaders returns those of the chain's [IdentityFilter].
func (c *Chain) IdentityHeaders() (sets, reads []string) {
	for i := 0; c != nil && i < len(c.filters); i++ {
		if f, ok := c.filters[i].(IdentityFilter); ok {
			return f.IdentityHeaders()
		}
	}
	return nil, nil
}

// AnswersPreflights reports whether the chain has a [PreflightFilter].
func (c *Chain) AnswersPreflights() bool { return c != nil && c.preflight }

// Request runs [Filter.Request] up to the first reply.
func (c *Chain) Request(r *Request) (reply *LocalReply) {
	for i := 0; c != nil && reply == nil && i < len(c.filters); i++ {
		reply = c.filters[i].Request(r)
	}
	return reply
}

// Decided runs [DecisionFilter.Decided] up to the first reply.
func (c *Chain) Decided(r *Request) (reply *LocalReply) {
	for i := 0; c != nil && reply == nil && i < len(c.decided); i++ {
		reply = c.decided[i].Decided(r)
	}
	return reply
}

// Response runs every [ResponseFilter.Response].
func (c *Chain) Response(r *Request) {
	if c != nil {
		for _, f := range slices.Backward(c.response) {
			f.Response(r)
		}
	}
}

// Done runs every [DoneFilter.Done], even if one panics.
func (c *Chain) Done(r *Request) {
	if c != nil && len(c.done) > 0 {
		runDone(c.done, r)
	}
}

// runDone is recursive because a defer in a loop allocates.
func runDone(filters []DoneFilter, r *Request) {
	if len(filters) > 0 {
		defer filters[0].Done(r)
		runDone(filters[1:], r)
	}
}

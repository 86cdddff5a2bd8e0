package rewrite

import (
	"regexp"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// rewriter is a compiled [Rule]. It is immutable.
type rewriter struct {
	route             filter.Route
	host              Host
	request, response []change // removals come first

	strip, with string // a prefix and its replacement
	regex       *regexp.Regexp
	to          template // the replacement for regex
}

var (
	_ filter.DecisionFilter = (*rewriter)(nil)
	_ filter.ResponseFilter = (*rewriter)(nil)
)

var replyMalformed = &filter.LocalReply{Status: 400, Reason: "malformed-rewrite", Detail: "the route's rewrite turns this path into an invalid one"}

// Request rewrites path and host.
func (w *rewriter) Request(r *filter.Request) *filter.LocalReply {
	path, text, err := w.path(r.Text, r.Request.Path)
	if err != nil {
		return replyMalformed
	}
	r.Request.Path, r.Text = path, text
	if w.host == HostUpstream {
		r.AutoHost = true
	} else if w.host != HostKeep {
		r.Request.Authority = string(w.host)
	}
	return nil
}

// Decided changes the request's header, whose values may contain the release.
func (w *rewriter) Decided(r *filter.Request) *filter.LocalReply {
	w.apply(w.request, r, &r.Request.Header, (*exchange.Fields).DelLike)
	if r.Request.Body != nil && len(w.request) > 0 {
		body := filter.State[trailerFilter](r)
		*body = trailerFilter{filter.Body{Body: r.Request.Body}, w.request}
		r.Request.Body = body
	}
	return nil
}

// Response changes the response's header.
func (w *rewriter) Response(r *filter.Request) {
	w.apply(w.response, r, &r.Response.Header, (*exchange.Fields).DelName)
}

// apply makes changes to a header. It omits values that are empty or not safe.
func (w *rewriter) apply(changes []change, r *filter.Request, header *exchange.Fields, remove func(*exchange.Fields, string)) {
	for _, c := range changes {
		if c.replaces {
			remove(header, c.name)
		}
		value, constant := c.value.constant()
		if !constant {
			start := len(r.Text)
			r.Text = c.value.append(r.Text, func(i int) string { return variables[i].value(r, &w.route) })
			value = exchange.View(r.Text[start:])
		}
		if value != "" && (constant || safe(value)) {
			header.Add(c.name, value)
		}
	}
}

// trailerFilter keeps a client from sending removed or replaced fields as trailers.
type trailerFilter struct {
	filter.Body
	changes []change
}

// Trailer implements [exchange.Body].
func (t *trailerFilter) Trailer() *exchange.Fields {
	trailer := t.Body.Trailer()
	for _, c := range t.changes {
		if trailer != nil && c.replaces {
			trailer.DelLike(c.name)
		}
	}
	return trailer
}

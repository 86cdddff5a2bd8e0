package jwt

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/identity"
)

// method is the compiled [Options].
type method struct {
	options  Options
	scheme   string // that the header needs, or ""
	verifier *Verifier
	cache    *auth.Cache[cached] // by token
	misses   prometheus.Counter
}

type cached struct {
	identity *identity.Identity
	key      *key
}

var _ interface {
	auth.ForwardingMethod
	filter.Sharer
} = (*method)(nil)

// Describe implements [auth.Method].
func (m *method) Describe() auth.Description {
	return auth.Description{Scheme: "Bearer", CredentialHeader: m.options.Header}
}

// Shared implements [filter.Sharer].
func (m *method) Shared() []any {
	if m.options.File.Name != "" {
		return nil
	}
	return []any{m.verifier.options.Keys}
}

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	token, outcome := m.token(&r.Request)
	if outcome != auth.Accepted {
		return auth.Result{Outcome: outcome}
	}
	if hit, ok := m.cache.Get(token, r.Start); ok && !hit.key.withdrawn.Load() {
		return auth.Result{Outcome: auth.Accepted, Identity: hit.identity}
	}
	return m.verify(r, token)
}

func (m *method) verify(r *filter.Request, token string) auth.Result {
	if !r.DryRun {
		m.misses.Inc()
	}
	result, fetched, err := m.verifier.verifyOrFetch(token, r.Start)
	if fetched != nil {
		if reply := r.Wait(fetchWait, func(ctx context.Context) { await(ctx, fetched) }); reply != nil {
			return auth.Result{Outcome: auth.Answered, Reply: reply}
		}
		result, _, err = m.verifier.verify(token, r.Start)
	}
	switch {
	case errors.Is(err, ErrNoKeys):
		return auth.Result{Outcome: auth.Unavailable, Reason: err.Error()}
	case err != nil:
		return auth.Result{Outcome: auth.Invalid, Reason: err.Error()}
	case m.options.CacheMiB > 0:
		m.cache.Put(token, cached{result.identity, result.key}, result.identity.Size(), result.expires)
	}
	return auth.Result{Outcome: auth.Accepted, Identity: result.identity}
}

// token returns the request's token. Two different ones are malformed, because the upstream might
// read the one that was not checked.
func (m *method) token(r *exchange.Request) (token string, outcome auth.Outcome) {
	token, outcome = auth.Credentials(&r.Header, m.options.Header, m.scheme)
	if prefix := "Bearer "; m.scheme == "" && len(token) > len(prefix) && exchange.EqualFold(token[:len(prefix)], prefix) {
		token = token[len(prefix):]
	}
	found := func(value string) {
		if outcome == auth.Missing && value != "" {
			token, outcome = value, auth.Accepted
		} else if value != token && value != "" {
			outcome = auth.Malformed
		}
	}
	if m.options.Cookie != "" {
		for _, field := range r.Header.All() {
			if field.ID == exchange.FieldCookie {
				cookies.find(field.Value, m.options.Cookie, found)
			}
		}
	}
	if m.options.Query != "" {
		parameters.find(r.Query, m.options.Query, found)
	}
	return token, outcome
}

// Forward implements [auth.ForwardingMethod]. The upstream gets no token that was not checked.
func (m *method) Forward(r *filter.Request, accepted bool) {
	o, header := &m.options, &r.Request.Header
	if accepted && o.StripToken {
		header.DelLike(o.Header)
	} else if accepted && (o.Cookie != "" || o.Query != "") {
		if _, outcome := auth.Credentials(header, o.Header, m.scheme); outcome != auth.Accepted {
			header.DelLike(o.Header) // the token came from elsewhere, and this may be one in a strange spelling
		}
	}
	if o.Cookie != "" && (!accepted || o.StripToken) {
		for i := range header.Len() {
			if field := header.At(i); field.ID == exchange.FieldCookie {
				field.Value = strings.TrimLeft(cookies.without(r, field.Value, o.Cookie), " ")
			}
		}
		if value, _ := header.Get(exchange.FieldCookie); value == "" && header.Count(exchange.FieldCookie) == 1 {
			header.Del(exchange.FieldCookie)
		}
	}
	if o.Query != "" && r.Request.Query != "" {
		r.Request.Query = parameters.without(r, r.Request.Query, o.Query)
		r.Request.HasQuery = r.Request.Query != ""
	}
}

// pairs is a list of name=value, named by its separator.
type pairs string

const cookies, parameters pairs = ";", "&"

// value returns the value of one pair if it has this name.
func (p pairs) value(pair, name string) (string, bool) {
	key, value, _ := strings.Cut(pair, "=")
	if strings.Contains(key, "%") { // servers decode names
		key, _ = url.QueryUnescape(key)
	}
	return strings.Trim(value, " \t"), strings.Trim(key, " \t") == name
}

func (p pairs) find(list, name string, found func(value string)) {
	for pair := range strings.SplitSeq(list, string(p)) {
		if value, ok := p.value(pair, name); ok {
			found(value)
		}
	}
}

// without returns the list without the pairs of a name, in the request's memory.
func (p pairs) without(r *filter.Request, list, name string) string {
	start := len(r.Text)
	for pair := range strings.SplitSeq(list, string(p)) {
		if _, ok := p.value(pair, name); !ok {
			r.Text = append(append(r.Text, pair...), p...)
		}
	}
	return strings.TrimSuffix(exchange.View(r.Text[start:]), string(p))
}

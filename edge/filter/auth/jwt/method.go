package jwt

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"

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
	return auth.Description{Scheme: "Bearer", CredentialHeader: m.options.Header, CredentialParameter: m.options.Query}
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
	token, outcome := m.token(r)
	if outcome != auth.Accepted {
		return auth.Result{Outcome: outcome}
	}
	if hit, ok := m.cache.Get(token, r.Start); ok && !hit.key.withdrawn.Load() {
		return m.accept(r, token, hit.identity)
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
	return m.accept(r, token, result.identity)
}

func (m *method) accept(r *filter.Request, token string, id *identity.Identity) auth.Result {
	if m.options.Cookie != "" {
		filter.State[checked](r).token = token
	}
	return auth.Result{Outcome: auth.Accepted, Identity: id}
}

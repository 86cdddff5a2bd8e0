package lane

import (
	"slices"
	"strconv"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// cohort is the users of one release.
type cohort struct {
	rollout.Cohort
	*rollout.Users
	release    *federation.Release
	name       string
	attributes string // of Set-Cookie
}

func newCohort(r Release) cohort {
	users := r.Spec.Users
	if users.CookieMaxAge > 0 {
		users.StickyBy = append(slices.Clip(users.StickyBy), rollout.UserKey{Cookie: rollout.VisitorCookie})
	}
	return cohort{
		Cohort: rollout.NewCohort(r.Spec.Name, r.Percent), Users: &users, release: r.Spec.Release, name: r.Spec.Name,
		attributes: "; Path=/; HttpOnly; SameSite=Lax; Max-Age=" + strconv.Itoa(int(users.CookieMaxAge.Seconds())),
	}
}

// side is what a request gets of one release.
type side uint8

const (
	excluded side = iota // the baseline, but not by chance, so the analysis leaves it out
	baseline
	canary
)

func valueOf(r *filter.Request, key rollout.UserKey) string {
	k := policy.HashKey(key)
	return k.Value(&r.Request, r.Client, r.Identity)
}

func matches(r *filter.Request, m rollout.Match, believesClaims bool) bool {
	for i := range m {
		claim := m[i].Key.Claim
		if claim == "" && valueOf(r, m[i].Key) == m[i].Equal || claim != "" && believesClaims && r.Identity.Has(claim, m[i].Equal) {
			return true
		}
	}
	return false
}

// user returns the hash of the first key that a request has, or 0. A service's address stands for no user.
func (c *cohort) user(r *filter.Request, inner bool) uint64 {
	for _, key := range c.StickyBy {
		if value := valueOf(r, key); value != "" && (!inner || !key.ClientIP) {
			return rollout.HashUser(value)
		}
	}
	return 0
}

// side returns a request's side and its user.
func (c *cohort) side(r *filter.Request, s *Request) (side, uint64) {
	user := c.user(r, s.inner)
	switch {
	case matches(r, c.Never, true):
		return excluded, user
	case matches(r, c.Always, vouches(c.release, s.Workspace)):
		return canary, user
	case user == 0 && (c.CookieMaxAge == 0 || s.inner):
		return excluded, 0
	case user == 0:
		user = rollout.HashUser(s.giveCookie(c))
	}
	if c.Contains(user) {
		return canary, user
	}
	return baseline, user
}

// giveCookie notes that the response sets the visitor's cookie, and returns its value.
func (s *Request) giveCookie(c *cohort) string {
	if s.visitor == "" {
		s.visitor, s.cookieAttributes = newVisitor(&s.visitorBuffer), c.attributes
	}
	return s.visitor
}

// SetCookie adds the cookie of a new visitor to the response.
func (s *Request) SetCookie(r *filter.Request) {
	if s.visitor == "" {
		return
	}
	start := len(r.Text)
	r.Text = append(append(append(r.Text, rollout.VisitorCookie+"="...), s.visitor...), s.cookieAttributes...)
	if r.Request.Scheme == "https" {
		r.Text = append(r.Text, "; Secure"...)
	}
	r.Response.Header.Add("Set-Cookie", exchange.View(r.Text[start:]))
}

package config

import (
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// Limits of a Release document.
const (
	maxSteps    = 100
	maxUserKeys = 8
	maxChecks   = 16
)

// decodeRollout reads the keys of a Release that make it gradual.
func (doc *draft) decodeRollout(s *rollout.Spec) {
	o := doc.spec
	o.optional("ready", "Healthy instances that each service needs before tags reach the release, and before each step.", intoNew(&s.Ready, decodeReady)).
		otherwise("tags route at once, and a step needs one instance")
	steps := decodeSteps(&s.Steps, o)
	if steps.node != nil && len(s.Services) > rollout.MaxServices {
		steps.reject(fmt.Sprintf("steps for %d services", len(s.Services)), fmt.Sprintf("at most %d services in a release with steps", rollout.MaxServices))
	}
	users := o.section("users", "Who gets the release without a tag.", func(o *object) { decodeUsers(&s.Users, o) })
	analysis := o.section("analysis", "When the release is aborted, and when a step has passed.", func(o *object) { doc.decodeAnalysis(&s.Analysis, o) })
	webhooks := mappings(o, "webhooks", &s.Webhooks, maxChecks, doc.decodeWebhook).doc("URLs that must answer with 2xx before the release continues.")
	rejectRepeatedNames(slices.Concat(analysis.child("checks").items, webhooks.items))
	for _, k := range []*key{users, analysis, webhooks} {
		if steps.node == nil && k.node != nil {
			k.reject(k.name+" without steps", "steps too, such as [{ percent: 5 }]")
		}
	}
}

func decodeReady(r *rollout.Ready, o *object) {
	e := o.entries["zones"]
	isList := e != nil && resolve(e.value).Kind == yaml.SequenceNode
	if isList || o.d.describing {
		isZone := func(name string) bool { return federation.ValidName(name) && name != "all" && name != "any" }
		o.texts("zones", &r.Zones, maxList).notEmpty("an empty list", "all, any, or zones").check(isZone, "a zone's name; all and any need no list")
	}
	if !isList {
		var zones string
		read(o, "zones", &zones, form{is: aWord, words: []string{"all", "any"}}, func(k *key, f form) (string, bool) {
			return k.node.Value, k.expect(slices.Contains(f.words, k.node.Value), "all, any, or a list of zones")
		}).or("all").doc("Where: in each cluster of each zone in which the baseline is healthy (all), in all zones together (any), or in each zone of a list.")
		r.AllZones = zones == "all"
	}
	o.integer("min_instances", &r.MinInstances, 1, 10_000).or(1).doc("How many in each of these places.")
}

func decodeSteps(steps *[]rollout.Step, o *object) *key {
	k := mappings(o, "steps", steps, maxSteps, func(s *rollout.Step, o *object) {
		percent := o.number("percent", &s.Percent, 0.01, 100).required("a number, 0.01 to 100").doc("Share of the users; 100 completes the release.")
		length := o.duration("for", (*time.Duration)(&s.For), time.Second, 30*24*time.Hour).
			otherwise("until grayfed release promote").doc("How long the step lasts at least.")
		if n := len(*steps); n > 0 && percent.accepted() && s.Percent <= (*steps)[n-1].Percent {
			percent.reject(fmt.Sprintf("%g after %g", s.Percent, (*steps)[n-1].Percent), "a higher percentage than in the step before, and no step after 100")
		}
		if s.Percent == 100 && length.node != nil {
			length.reject("a time at 100 percent, where no baseline is left to compare with", "no time in the last step, or a lower percentage")
		} else if s.Percent == 100 && len(*steps) == 0 {
			percent.reject("100 in the first step, which leaves no baseline to compare with", "a lower step before it; to switch at once, change the service's baseline")
		}
	})
	return k.notEmpty("an empty list", "at least one step").otherwise("only tags reach the release").
		doc("Growing shares of users, from grayfed release start on; after the last step the release is the baseline.")
}

func decodeUsers(u *rollout.Users, o *object) {
	keys := mappings(o, "sticky_by", &u.StickyBy, maxUserKeys, decodeUserKey).notEmpty("an empty list", "at least one key").
		otherwise("client_ip, or only the cookie of set_cookie").doc("What identifies a user; the first key that a request has is used, and a request without any gets the baseline.")
	cookie := o.optional("set_cookie", "Gives visitors without any of the keys the cookie "+rollout.VisitorCookie+", which identifies them.", func(o *object) {
		o.duration("max_age", &u.CookieMaxAge, time.Minute, 400*24*time.Hour).or(30 * 24 * time.Hour).doc("How long browsers keep it.")
	})
	byAddress := slices.IndexFunc(u.StickyBy, func(k rollout.UserKey) bool { return k.ClientIP })
	switch {
	case keys.node == nil && cookie.node == nil:
		u.StickyBy = []rollout.UserKey{{ClientIP: true}}
	case byAddress >= 0 && byAddress < len(keys.items)-1:
		keys.items[byAddress+1].reject("a key after client_ip, which every request has", "client_ip as the last key")
	case byAddress >= 0 && cookie.node != nil:
		cookie.reject("set_cookie with client_ip, which every request has", "only one of them")
	}
	o.optional("always", "Requests with any of these values get the release from the first step on.", func(o *object) { decodeUserMatch(&u.Always, o) })
	o.optional("never", "Requests with any of these values get the baseline until the release is complete, even if always matches.", func(o *object) { decodeUserMatch(&u.Never, o) })
}

func validKeyName(name string) bool {
	return name != "" && printableASCII(name, 128) && !strings.ContainsAny(name, `=;&:,"`)
}

const keyNameRule = `1 to 128 printable ASCII bytes, without = ; & : , "`

// validClaimName also accepts URLs, which some providers use as names.
func validClaimName(name string) bool { return name != "" && printableASCII(name, 128) }

const claimNameRule = "1 to 128 printable ASCII bytes, such as sub or realm_access.roles"

func decodeUserKey(k *rollout.UserKey, o *object) {
	o.text("header", &k.Header).check(validKeyName, keyNameRule).doc("Name of a header.")
	o.text("cookie", &k.Cookie).check(validKeyName, keyNameRule).doc("Name of a cookie.")
	o.text("query", &k.Query).check(validKeyName, keyNameRule).doc("Name of a query parameter.")
	o.flag("client_ip", &k.ClientIP).doc("The client's IP address; behind a load balancer it needs trusted_proxies.")
	o.text("claim", &k.Claim).check(validClaimName, claimNameRule).doc("Name of a claim, such as sub; only routes with auth have claims.")
	if len(o.order) != 1 || *k == (rollout.UserKey{}) {
		o.reject(fmt.Sprint(len(o.order), " keys"), "one of header, cookie, query, claim (with a name) and client_ip (true)")
	}
}

func decodeUserMatch(m *rollout.Match, o *object) {
	for _, part := range []struct {
		name, what string
		key        func(string) rollout.UserKey
	}{
		{"header", "header", func(name string) rollout.UserKey { return rollout.UserKey{Header: name} }},
		{"cookie", "cookie", func(name string) rollout.UserKey { return rollout.UserKey{Cookie: name} }},
		{"query", "query parameter", func(name string) rollout.UserKey { return rollout.UserKey{Query: name} }},
		{"claim", "claim, which may also be a list with that value", func(name string) rollout.UserKey { return rollout.UserKey{Claim: name} }},
	} {
		o.optional(part.name, "Values by the name of a "+part.what+".", func(o *object) {
			for _, name := range o.names("NAME") {
				v := rollout.Value{Key: part.key(name)}
				o.text(name, &v.Equal).required("text").notEmpty("an empty text", "a value").doc("The exact value.")
				if *m = append(*m, v); part.name != "claim" && !validKeyName(name) {
					o.rejectName(name, "name "+federation.Quote(name), keyNameRule)
				} else if !validClaimName(name) {
					o.rejectName(name, "name "+federation.Quote(name), claimNameRule)
				}
			}
		})
	}
	if o.node != nil && (len(o.order) == 0 || len(*m) > maxUserKeys) {
		o.reject(fmt.Sprint(len(*m), " values"), "1 to 8 values under header, cookie, query and claim")
	}
}

func (doc *draft) decodeAnalysis(a *rollout.Analysis, o *object) {
	*a = rollout.DefaultAnalysis()
	o.section("errors", "Answers with 5xx or a gRPC status that stands for one, also if a retry hid them.", func(o *object) {
		o.number("tolerate", &a.TolerateErrors, 1, 100).or(a.TolerateErrors).doc("How many times the baseline's rate the canaries may have.")
	})
	o.section("slow", "Answers that begin late.", func(o *object) {
		o.duration("over", &a.SlowOver, time.Millisecond, time.Hour).or(a.SlowOver).doc("Time until the response header from which an answer is slow.")
		o.number("tolerate", &a.TolerateSlow, 1, 100).or(a.TolerateSlow).doc("How many times the baseline's rate the canaries may have.")
	})
	o.integer("min_requests", &a.MinRequests, 0, math.MaxInt32).or(a.MinRequests).
		doc("Requests without an error that canaries and baseline of each service must answer in a step; with fewer, the step lasts longer.")
	mappings(o, "checks", &a.Checks, maxChecks, doc.decodeCheck).doc("PromQL queries that must pass before a step ends.")
}

func (doc *draft) decodeCheck(c *rollout.Check, o *object) {
	o.identifier("name", &c.Name).doc("Names the check in the status.")
	decodeURL(&c.URL, o).doc("Base URL of Prometheus, or of a server with its API.")
	o.text("query", &c.Query).required("a PromQL expression").notEmpty("an empty text", "a PromQL expression").doc("An instant query, whose values must all be within the bounds.")
	bound := func(name, meaning string) *float64 {
		var value float64
		if o.number(name, &value, -1e12, 1e12).otherwise("no bound").doc(meaning).accepted() {
			return &value
		}
		return nil
	}
	c.Min, c.Max = bound("min", "The lowest value that passes."), bound("max", "The highest value that passes.")
	if o.entries["min"] == nil && o.entries["max"] == nil || c.Min != nil && c.Max != nil && *c.Min > *c.Max {
		o.reject("no bounds, or min above max", "min, max, or both in this order")
	}
	o.duration("interval", &c.Interval, time.Second, time.Hour).or(15 * time.Second).doc("Time between two queries.")
	o.duration("timeout", &c.Timeout, 100*time.Millisecond, time.Minute).or(5 * time.Second).doc("How long a query may take; an error or a timeout holds the step, and never aborts.")
	o.integer("failures", &c.Failures, 1, 100).or(2).doc("Consecutive failed results that abort the release.")
	o.choice("on_empty", (*string)(&c.OnEmpty), string(rollout.CheckHold), string(rollout.CheckPass), string(rollout.CheckFail)).
		or(string(rollout.CheckHold)).doc("What an answer without a value, or with NaN, counts as.")
	doc.useSecret(o.text("token_secret", &c.TokenSecret).check(federation.ValidName, nameRule).doc("Name of the secret with a bearer token."), c.TokenSecret)
}

func (doc *draft) decodeWebhook(w *rollout.Webhook, o *object) {
	o.identifier("name", &w.Name).doc("Names the webhook in the status.")
	decodeURL(&w.URL, o).doc("Gets a POST with JSON, signed as Standard Webhooks describes, again and again until it answers with 2xx.")
	events := []string{string(rollout.BeforeStep), string(rollout.AfterStep)}
	var when []string
	read(o, "when", &when, form{is: aWord, words: events, list: len(events)}, listOf(parseWord)).or(events).
		notEmpty("an empty list", oneOf(events)).doc("When it is called: before a step begins, and after a step has passed.")
	for _, event := range when {
		w.When = append(w.When, rollout.WebhookEvent(event))
	}
	o.duration("timeout", &w.Timeout, 100*time.Millisecond, 10*time.Minute).or(10 * time.Second).doc("How long a call may take.")
	doc.useSecret(o.identifier("secret", &w.Secret).doc("Name of the secret that signs the requests."), w.Secret)
}

func decodeURL(into *string, o *object) *key {
	const allowed = "a URL with http or https, without a password"
	return o.text("url", into).required(allowed).check(func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && len(text) <= 2000 && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && u.User == nil
	}, allowed)
}

func (doc *draft) useSecret(k *key, name string) {
	if k.accepted() && name != "" {
		doc.secrets = append(doc.secrets, secretUse{name, k.place()})
	}
}

func rejectRepeatedNames(items []*key) {
	seen := make(map[any]bool)
	for _, item := range items {
		if name := item.child("name"); name.node != nil && seen[name.value] {
			name.reject(describe(name.node)+" again", "a different name for each check and webhook")
		} else {
			seen[name.value] = true
		}
	}
}

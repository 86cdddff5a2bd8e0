package config

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/filter/concurrency"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/federation"
)

// sharedLimit is a route's definition of a limit that other routes may have too.
type sharedLimit struct {
	name       string // with the route's key: "rate_limit plan"
	definition string // what all routes must agree on
	at         place
}

// readRateLimits reads the key rate_limit. Limits by the client's address run before auth, so that
// they stop guessing and floods of signatures. Others run after it, so that strangers cannot drain them.
func (*setBuilder) readRateLimits(doc *draft) {
	const meaning = "Limits the route's request rate, with one limit or a list of them; excess requests get 429."
	r := doc.route
	auth := r.authIndex()
	var early, late ratelimit.Limits
	readLimits(doc.spec, "rate_limit", ratelimit.MaxLimits, meaning, func(o *object) string {
		limit := readTagged[ratelimit.Options](doc, o)
		limit.Key = r.readLimitKey(o)
		readCost(doc, o, &limit.Cost)
		if o.d.rejected[o.path("rps")] {
			o.d.rejected[o.path("rpm")] = true // it is not missing
		}
		o.validate(limit.Validate())
		if rate := limit.Rate(); limit.Shared {
			r.shareLimit(o, "rate_limit "+limit.Name, fmt.Sprintf("%d in %s, burst %d, scope %s, key %v", rate.Tokens, formatDuration(rate.Period), rate.Burst, limit.Scope, limit.Key))
		}
		if auth >= 0 && limit.ByClientIP() {
			early = append(early, limit)
		} else {
			late = append(late, limit)
		}
		return limit.NameOrDefault()
	})
	if early != nil {
		r.Filters = slices.Insert(r.Filters, auth, Filter{"rate_limit", early})
	}
	if late != nil {
		r.Filters = append(r.Filters, Filter{"rate_limit", late})
	}
}

func (*setBuilder) readConcurrencyLimits(doc *draft) {
	const meaning = "Limits the route's requests in progress, with one limit or a list of them; excess requests get 429."
	r := doc.route
	var limits concurrency.Limits
	readLimits(doc.spec, "concurrency_limit", concurrency.MaxLimits, meaning, func(o *object) string {
		limit := readTagged[concurrency.Options](doc, o)
		limit.Key = r.readLimitKey(o)
		o.validate(limit.Validate())
		if limit.Shared {
			r.shareLimit(o, "concurrency_limit "+limit.Name, fmt.Sprintf("max %d, key %v", limit.Max, limit.Key))
		}
		limits = append(limits, limit)
		return limit.NameOrDefault()
	})
	if limits != nil {
		r.Filters = append(r.Filters, Filter{"concurrency_limit", limits})
	}
}

// authIndex returns the position of auth among the route's filters, or -1.
func (r *Route) authIndex() int {
	return slices.IndexFunc(r.Filters, func(f Filter) bool { return f.Key == "auth" })
}

// readLimits reads one mapping or a list of them. read returns the limit's name.
func readLimits(o *object, name string, most int, meaning string, read func(*object) string) {
	if o.hasForm(name, true) {
		o.optional(name, meaning, func(o *object) { read(o) })
	}
	if o.hasForm(name, false) {
		var names []string
		mappings(o, name, &names, most, func(name *string, o *object) {
			if *name = read(o); slices.Contains(names, *name) {
				o.rejectField("name", "limit "+federation.Quote(*name)+" again", "a different name for each limit")
			}
		}).doc(meaning)
	}
}

// readLimitKey reads one part of a key, or a list of them.
func (r *Route) readLimitKey(o *object) (parts []string) {
	e := o.entries["key"]
	isText := e != nil && resolve(e.value).Kind == yaml.ScalarNode
	if isText || o.d.describing {
		if text := ""; o.text("key", &text).accepted() {
			parts = []string{text}
			o.d.nodes[itemField(o.path("key"), 0)] = o.d.nodes[o.path("key")] // where Validate reports it
		}
	}
	if !isText {
		o.texts("key", &parts, quota.MaxKeyParts)
	}
	k := o.child("key").otherwise("all requests together").
		doc(`What is limited separately: client_ip, api_key, path, "header NAME" or "claim NAME", or a list of them.`)
	if quota.ParseKeyRule(parts, new(federation.FieldErrors)).NeedsIdentity() && r.authIndex() < 0 {
		k.reject("a claim or API key on a route without auth", "client_ip, path or a header, or auth on the route")
	}
	for _, part := range parts {
		if header, ok := strings.CutPrefix(part, "header "); ok {
			r.rejectClaimHeader(k, header)
		}
	}
	return parts
}

// readCost reads a mapping, a number or "header NAME".
func readCost(doc *draft, o *object, cost *ratelimit.Cost) {
	if o.hasForm("cost", true) {
		o.optional("cost", `Tokens that a request takes: a number, "header NAME", or a mapping.`, func(o *object) { *cost = readTagged[ratelimit.Cost](doc, o) })
	}
	if o.hasForm("cost", false) {
		var text string
		if k := o.text("cost", &text).otherwise("1"); k.accepted() {
			if name, ok := strings.CutPrefix(text, "header "); ok && name != "" {
				cost.Header = name
			} else if n, err := strconv.Atoi(text); k.expect(err == nil && n > 0, `a whole number from 1, "header NAME", or a mapping`) {
				cost.Tokens = n
			}
		}
	}
}

func (r *Route) shareLimit(o *object, name, definition string) {
	r.sharedLimits = append(r.sharedLimits, sharedLimit{name, definition, o.child("name").place()})
}

// checkSharedLimits rejects routes that define a shared limit differently. They would get
// buckets of their own, and a client could use the quota twice.
func checkSharedLimits(routes []*Route) error {
	var problems Problems
	first := make(map[[2]string]sharedLimit)
	for _, r := range routes {
		for _, limit := range r.sharedLimits {
			id := [2]string{r.Workspace, limit.name}
			if other, ok := first[id]; !ok {
				first[id] = limit
			} else if other.definition != limit.definition {
				problems.add(limit.at.problem("shared "+limit.name+" with "+limit.definition, other.definition+", as at "+other.at.location()))
			}
		}
	}
	return problems.sorted()
}

// Quotas configures the memory of rate limits.
type Quotas struct{ MaxKeys int }

// Redis configures the store of global rate limits.
type Redis struct {
	Addresses              []string
	Cluster                bool
	Sentinel               *Sentinel
	Database               int
	Username, PasswordFile string
	TLS                    *TLSFiles
	KeyFile, Prefix        string
	Timeout, DialTimeout   time.Duration
}

// Sentinel says how to find the master of Redis.
type Sentinel struct{ Master, Username, PasswordFile string }

func (b *Bootstrap) decodeQuotas(o *object) {
	o.section("quotas", "The memory of rate limits.", func(o *object) {
		o.integer("max_keys", &b.Quotas.MaxKeys, 1000, 100_000_000).or(quota.DefaultMaxKeys).
			doc("Token buckets that the edge keeps for all routes together; when they run short, new keys share buckets by network.")
	})
	o.optional("redis", "Redis or Valkey for rate limits with scope: global; without it, each edge holds its share of them.", intoNew(&b.Redis, (*Redis).decode))
}

func (c *Redis) decode(o *object) {
	o.texts("addresses", &c.Addresses, maxList).required("a list of host:port").notEmpty("no address", "at least one").check(validHostPort, "host:port").
		doc("The server, the Sentinels, or some nodes of the cluster, as host:port.")
	o.flag("cluster", &c.Cluster).doc("Says that the addresses belong to a Redis Cluster.")
	o.optional("sentinel", "Says that the addresses are Sentinels.", intoNew(&c.Sentinel, func(s *Sentinel, o *object) {
		o.text("master", &s.Master).required("a name").notEmpty("nothing", "a name").doc("Name under which the Sentinels monitor the master.")
		o.text("username", &s.Username).doc("User to log in to the Sentinels as.")
		o.file("password_file", &s.PasswordFile).doc("File whose first line is the password for the Sentinels.")
	}))
	o.integer("database", &c.Database, 0, 1000).doc("Number of the database; a cluster has only 0.")
	o.text("username", &c.Username).doc("User to log in as; requires password_file.")
	o.file("password_file", &c.PasswordFile).doc("File whose first line is the password; read again for each connection.")
	o.optional("tls", "Turns on TLS, also as {}.", intoNew(&c.TLS, (*TLSFiles).decode))
	if o.entries["tls"] != nil && c.TLS == nil { // "tls:" without a value must not mean cleartext
		c.TLS = new(TLSFiles)
	}
	o.file("key_file", &c.KeyFile).
		doc("File whose first line is a secret of at least 16 characters for hashing keys, the same on all edges; required unless all addresses are on loopback.")
	o.text("prefix", &c.Prefix).or("grayfed:").doc("Prefix of all keys in Redis.")
	o.duration("timeout", &c.Timeout, ms, 10*time.Second).or(100 * ms).
		doc("How long a request waits for Redis; after that, the edge holds its share until Redis answers within this time again.")
	o.duration("dial_timeout", &c.DialTimeout, 10*ms, time.Minute).or(time.Second).doc("Additional time for a new connection, for which no request waits.")
}

func (c *Redis) validate(e *federation.FieldErrors) {
	if c == nil {
		return
	}
	switch {
	case c.Cluster && c.Sentinel != nil:
		e.Add("redis.cluster", "cluster and sentinel", "one of them")
	case c.Cluster && c.Database != 0:
		e.Add("redis.database", strconv.Itoa(c.Database), "0 in a cluster")
	case !c.Cluster && c.Sentinel == nil && len(c.Addresses) > 1:
		e.Add("redis.addresses", "several addresses", "one, or several with cluster or sentinel")
	}
	if c.Username != "" && c.PasswordFile == "" {
		e.Add("redis.username", "username without password_file", "both, or only password_file")
	}
	cmp.Or(c.TLS, new(TLSFiles)).validate(e, "redis.tls")
	isRemote := func(address string) bool {
		host, _, _ := net.SplitHostPort(address)
		return host != "localhost" && !onLoopback(address)
	}
	if i := slices.IndexFunc(c.Addresses, isRemote); i >= 0 && c.KeyFile == "" {
		e.Add("redis.addresses", federation.Quote(c.Addresses[i])+" without redis.key_file", "loopback addresses, or redis.key_file")
	}
}

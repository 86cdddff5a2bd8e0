package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/federation"
)

// SecretReader returns the value of a secret. Its error completes "secret NAME, which ...".
type SecretReader func(workspace, name string) (string, error)

// ErrNoSecret is the error of a [SecretReader] for a secret that does not exist.
var ErrNoSecret = errors.New("is not set")

// ReadFile is the [SecretReader] for the files in Folder.
func (s *Secrets) ReadFile(workspace, name string) (string, error) {
	path := filepath.Join(s.Folder, workspace, name)
	if workspace == "default" && !exists(path) { // where it was while the documents were files
		path = filepath.Join(s.Folder, name)
	}
	if s.Folder == "" || !exists(path) {
		return "", ErrNoSecret
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // a pipe could block
		return "", fmt.Errorf("is at %s, but not a regular file", path)
	}
	data, problems := readFile(path)
	if problems != nil {
		return "", fmt.Errorf("is at %s, but cannot be read (%s)", path, problems[0].Found)
	}
	return string(data), nil
}

// secretUse is a secret that a document names.
type secretUse struct {
	name string
	at   place
}

// secretUser identifies a document with its content.
type secretUser struct {
	workspace string
	digest    federation.Fingerprint
}

type secretName struct{ workspace, name string }

// secretValue is the result of a [SecretReader].
type secretValue struct {
	text string
	err  error
}

// resolved is what a document gets from its secrets.
type resolved struct {
	values        map[string]string // by name
	filters       []filter.Config   // of a route
	authenticator *auth.Authenticator
	keyPair       *tls.Certificate // of a certificate
	unusable      bool             // see WithUsableSecrets
}

// WithSecrets returns the set with the values of the secrets that it names. If a secret cannot
// be used, a document that previous has too keeps its previous values, and is listed in
// StaleSecrets. For any other document that is a problem. No problem shows a value.
// previous may be nil. The error is a [Problems].
func (d *Documents) WithSecrets(read SecretReader, previous *Documents) (*Documents, error) {
	return d.withSecrets(read, previous, false)
}

// WithUsableSecrets is WithSecrets for the last good set of an edge that starts, which has no previous
// values. A route that lacks a secret, or whose authenticator does, answers 503 and is listed in
// StaleSecrets. So one broken file does not take all other routes down.
func (d *Documents) WithUsableSecrets(read SecretReader) (*Documents, error) {
	return d.withSecrets(read, nil, true)
}

func (d *Documents) withSecrets(read SecretReader, previous *Documents, starting bool) (*Documents, error) {
	next := *d
	next.resolved, next.StaleSecrets = make(map[secretUser]*resolved, len(d.secretUsers)), nil
	next.secrets = make(map[secretName]secretValue)
	// Many routes may name one large list of addresses. It is read, kept and parsed once.
	host := filter.NewHost(filter.HostOptions{})
	readOnce := func(workspace, name string) (string, error) {
		id := secretName{workspace, name}
		value, ok := next.secrets[id]
		if !ok {
			if value.text, value.err = read(workspace, name); previous != nil && previous.secrets[id].text == value.text {
				value.text = previous.secrets[id].text // frees the new copy
			}
			next.secrets[id] = value
		}
		return value.text, value.err
	}
	var problems Problems
	for _, doc := range d.secretUsers {
		user := secretUser{doc.workspace, doc.digest}
		var before *resolved
		if previous != nil {
			before = previous.resolved[user]
		}
		now, problem := doc.resolve(readOnce, before, host)
		if problem != nil && starting && (doc.route != nil || doc.authenticator != nil) {
			before = &resolved{unusable: true}
		}
		if problem != nil && before != nil && before.unusable {
			problem.Allowed += "; until then, the routes that need it answer 503"
		}
		switch {
		case problem != nil && before == nil:
			problems.add(*problem)
		case problem != nil:
			now = before
			next.StaleSecrets.add(*problem)
		}
		next.resolved[user] = now
	}
	if err := problems.sorted(); err != nil {
		return nil, err
	}
	return &next, nil
}

// resolve reads the document's secrets. It returns before if they have not changed.
func (doc *decoded) resolve(read SecretReader, before *resolved, host *filter.Host) (*resolved, *Problem) {
	r := &resolved{values: make(map[string]string)}
	for _, use := range doc.secrets {
		var err error
		if r.values[use.name], err = read(doc.workspace, use.name); err != nil {
			allowed := "a secret from grayfed secret set, or the file " + doc.workspace + "/" + use.name + " in secrets.folder of edge.yaml"
			if doc.workspace == "" {
				allowed = "a file in secrets.folder of edge.yaml"
			}
			return nil, new(use.at.problem(fmt.Sprintf("secret %s, which %s", federation.Quote(use.name), err), allowed))
		}
	}
	if before != nil && maps.Equal(r.values, before.values) {
		return before, nil
	}
	var err error
	if c := doc.certificate; c != nil {
		r.keyPair, err = c.keyPair(r.values[c.Secret])
	} else if doc.release != nil {
		for _, value := range r.values {
			if value = strings.TrimRight(value, "\r\n"); value == "" || !printableASCII(value, len(value)) {
				err = errors.New("one line of printable ASCII without spaces")
			}
		}
	} else if doc.authenticator != nil {
		r.authenticator, err = doc.authenticator.withSecrets(r.values)
	} else {
		r.filters, err = doc.route.filtersWithSecrets(r.values, host)
	}
	if wrong, ok := errors.AsType[federation.FieldErrors](err); ok {
		at := doc.secrets[max(0, slices.IndexFunc(doc.secrets, func(use secretUse) bool { return strings.HasSuffix(use.at.field, "."+wrong[0].Field) }))].at
		return nil, new(at.problem(wrong[0].Found, wrong[0].Allowed))
	} else if err != nil {
		return nil, new(doc.secrets[0].at.problem("the value of secret "+oneOf(slices.Sorted(maps.Keys(r.values))), err.Error()))
	}
	return r, nil
}

// filtersWithSecrets returns the settings of the route's filters with the values of their secrets.
func (r *Route) filtersWithSecrets(values map[string]string, host *filter.Host) ([]filter.Config, error) {
	configs := slices.Clone(r.filterConfigs)
	for i, config := range configs {
		switch config := config.(type) {
		case auth.Options: // its authenticators have secrets of their own
		case rewrite.Rule:
			config.Request = withSecrets(config.Request, func(name string) string { return strings.TrimRight(values[name], "\r\n") })
			if configs[i] = config; (rewrite.Rule{Request: config.Request}).Validate() != nil { // its error would quote the value
				return nil, fmt.Errorf("a header's value: 1 to %d bytes of printable ASCII, no space at either end", rewrite.MaxValueLength)
			}
		default:
			configs[i] = loadSecrets(config, values)
			if err := r.checkFilter(configs[i], host); err != nil {
				return nil, err
			}
		}
	}
	return configs, nil
}

var secretReference = regexp.MustCompile(`\$\$|\$\{secret:[^}]*\}`)

// withSecrets returns a copy of the changes in which each ${secret:NAME} is replaced.
func withSecrets(h rewrite.Headers, value func(name string) string) rewrite.Headers {
	h.Set, h.Add = slices.Clone(h.Set), slices.Clone(h.Add)
	for _, headers := range [][]rewrite.Header{h.Set, h.Add} {
		for i := range headers {
			headers[i].Value = secretReference.ReplaceAllStringFunc(headers[i].Value, func(reference string) string {
				if name, ok := strings.CutPrefix(reference, "${secret:"); ok {
					return strings.ReplaceAll(value(strings.TrimSuffix(name, "}")), "$", "$$")
				}
				return reference
			})
		}
	}
	return h
}

// SameSecrets reports whether two sets from WithSecrets use the same values in the same way.
func (d *Documents) SameSecrets(other *Documents) bool { return maps.Equal(d.resolved, other.resolved) }

// SecretUsers returns the documents that name a secret.
func (d *Documents) SecretUsers(workspace, name string) (users []Ref) {
	for _, doc := range d.secretUsers {
		if doc.workspace == workspace && slices.ContainsFunc(doc.secrets, func(use secretUse) bool { return use.name == name }) {
			users = append(users, doc.Ref)
		}
	}
	return users
}

func (d *Documents) resolvedOf(ref Ref) *resolved {
	if len(d.resolved) == 0 {
		return nil
	}
	doc := d.byRef[ref]
	return d.resolved[secretUser{doc.workspace, doc.digest}]
}

// ReleaseSecret returns the value of a secret that a release names, in a set from WithSecrets.
func (d *Documents) ReleaseSecret(release, name string) string {
	if r := d.resolvedOf(Ref{KindRelease, release}); r != nil {
		return strings.TrimRight(r.values[name], "\r\n")
	}
	return ""
}

// KeyPair returns a certificate of a set from WithSecrets.
func (d *Documents) KeyPair(c *Certificate) *tls.Certificate {
	return d.resolvedOf(Ref{KindCertificate, c.Name}).keyPair
}

// Filters returns the settings of [Route.FilterChain], with the values of secrets if the set is
// from WithSecrets. The caller must not modify them: a route without authenticators has the same
// slice in every set, as long as its secrets stay the same.
func (d *Documents) Filters(r *Route) []filter.Config {
	configs := r.filterConfigs
	if configs == nil {
		return nil
	}
	if slices.ContainsFunc(r.authenticators, func(a *decoded) bool { return d.resolvedOf(a.Ref).isUnusable() }) || d.resolvedOf(Ref{KindRoute, r.ID}).isUnusable() {
		// The filter auth stays, because it names the headers that other routes must remove.
		configs = slices.DeleteFunc(slices.Clone(configs), func(c filter.Config) bool { _, isAuth := c.(auth.Options); return !isAuth })
		configs = slices.Insert(configs, 0, filter.Config(lacksSecret{}))
	} else if secrets := d.resolvedOf(Ref{KindRoute, r.ID}); secrets != nil {
		configs = secrets.filters
	}
	for i, config := range configs {
		if options, ok := config.(auth.Options); ok {
			options.Authenticators, configs = d.authenticatorsOf(r), slices.Clone(configs)
			configs[i] = options
		}
	}
	return configs
}

func (r *resolved) isUnusable() bool { return r != nil && r.unusable }

// lacksSecret is the filter of a route that cannot work without a secret.
type lacksSecret struct{}

var replyLacksSecret = &filter.LocalReply{Status: 503, Reason: "secret-unusable", Detail: "a file or secret that the route needs cannot be used on this edge"}

// Compile implements [filter.Config].
func (f lacksSecret) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return f, nil }

// Request implements [filter.Filter].
func (lacksSecret) Request(*filter.Request) *filter.LocalReply { return replyLacksSecret }

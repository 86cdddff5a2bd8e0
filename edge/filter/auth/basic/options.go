package basic

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/crypto/bcrypt"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// Options are the settings of basic.
type Options struct {
	Users           []string      `key:"users" max:"1000" doc:"Users as NAME:HASH, which htpasswd -nB -C 10 NAME prints."`
	File            filter.Secret `key:"file" doc:"Secret with more users, in the format of htpasswd."`
	ForwardPassword bool          `key:"forward_password" doc:"Leaves Authorization, and so the password, in the request that the upstream gets."`
}

var _ auth.MethodConfig = Options{}

// The lowest cost is htpasswd's default. Each step doubles the time for which a check blocks others.
const minCost, maxCost = 5, 14

var bcryptHash = regexp.MustCompile(`^\$2[aby]\$\d\d\$[./A-Za-z0-9]{53}$`)

// Build implements [auth.MethodConfig].
func (o Options) Build(env auth.Env) (auth.Method, error) {
	m := &method{verifier: filter.Singleton(env.Host, newVerifier), hashes: make(map[string]string), forward: o.ForwardPassword}
	var wrong federation.FieldErrors
	if len(o.Users) == 0 && o.File.Name == "" {
		wrong.Add("users", "no users", "users, file or both")
	}
	for i, user := range o.Users {
		if found, allowed := m.add(user); found != "" {
			wrong.Add(fmt.Sprintf("users[%d]", i), found, allowed)
		}
	}
	number := 0
	for line := range strings.Lines(o.File.Value) {
		if number, line = number+1, strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if found, allowed := m.add(line); found != "" {
			wrong.Add("file", fmt.Sprintf("%s in line %d", found, number), allowed)
			break
		}
	}
	return m, wrong.Err()
}

// add adds a user, or returns what is wrong with the entry. That quotes nothing: it might be a password.
func (m *method) add(entry string) (found, allowed string) {
	name, hash, _ := strings.Cut(entry, ":")
	hash, _, _ = strings.Cut(hash, ":") // nginx allows a comment
	switch cost, _ := bcrypt.Cost([]byte(hash)); {
	case name == "" || len(name) > maxName || !utf8.ValidString(name) || strings.ContainsFunc(name, isControl):
		return "an invalid name", fmt.Sprintf("1 to %d bytes of UTF-8 without control characters", maxName)
	case !bcryptHash.MatchString(hash):
		return "no bcrypt hash", "NAME:HASH from htpasswd -nB -C 10 NAME; MD5, SHA, crypt and plain text are too weak"
	case cost < minCost || cost > maxCost:
		return "a bcrypt cost of " + hash[4:6], fmt.Sprintf("%d to %d", minCost, maxCost)
	case m.hashes[name] != "":
		return "the name of an earlier user", "each user once"
	}
	m.hashes[name], m.decoys = hash, append(m.decoys, hash)
	return "", ""
}

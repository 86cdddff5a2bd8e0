package admin

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/grayfed/grayfed/federation"
)

// Limits of a tokens file. 16 characters can hold 96 random bits.
const (
	minToken      = 16
	maxToken      = 512
	maxTokens     = 1000
	maxTokensFile = 1 << 20
)

// tokens are the bearer tokens that may call the API.
type tokens struct {
	path    string
	log     *slog.Logger
	current atomic.Pointer[[]token]
	read    []byte // the last content, nil if unreadable; guarded by Server.reloading
}

// token is kept as its hash, so that comparing takes as long for any guess.
type token struct {
	hash [sha256.Size]byte
	role
	line string // hash of the token with its role
}

// role is what a caller may do. The zero value may read everything.
type role struct {
	write bool
	// services limits the caller to the instances of these services; nil: no limit.
	services []string
	// workspaces are those that a caller without write may change or, with diffOnly, plan changes of.
	workspaces []string
	diffOnly   bool
	// previews limits the caller to previews of these services; nil: it has another role.
	previews []string
}

// redact removes the hash of the token from an author, unless the caller may do everything. With
// the hash, a lesser role could guess a weak token offline.
func (r role) redact(author *string) {
	if !r.write || r.services != nil {
		*author, _, _ = strings.Cut(*author, " token ")
	}
}

func openTokens(path string, log *slog.Logger) (*tokens, error) {
	t := &tokens{path: path, log: log}
	_, err := t.load()
	return t, err
}

// reload applies a changed file. If it is missing or invalid, the previous tokens stay, so that
// operators are not locked out.
func (t *tokens) reload() {
	switch changed, err := t.load(); {
	case changed && err != nil:
		t.log.Error("tokens file rejected, keeping the previous tokens", "file", t.path, "error", err)
	case changed:
		t.log.Info("tokens reloaded", "file", t.path, "tokens", len(*t.current.Load()))
	}
}

// load reads the file, and reports whether it differs from the last time.
func (t *tokens) load() (changed bool, err error) {
	data, err := t.readFile()
	changed = !bytes.Equal(data, t.read) || (data == nil) != (t.read == nil)
	if t.read = data; err != nil || !changed {
		return changed, err
	}
	list, err := parseTokens(data)
	if err != nil {
		return true, fmt.Errorf("tokens file %s: %w", t.path, err)
	}
	t.current.Store(&list)
	return true, nil
}

func (t *tokens) readFile() ([]byte, error) {
	info, err := os.Stat(t.path)
	if err != nil {
		return nil, fmt.Errorf("tokens file: %w", err)
	}
	if info.Size() > maxTokensFile {
		return nil, fmt.Errorf("tokens file %s has %d bytes, allowed %d", t.path, info.Size(), maxTokensFile)
	}
	data, err := os.ReadFile(t.path)
	if err != nil {
		return nil, fmt.Errorf("tokens file: %w", err)
	}
	// Only a warning, because mounted secrets are often world-readable. In deploy/systemd, root
	// owns the file and the edge reads it through its group.
	if mode := info.Mode().Perm(); mode&0o007 != 0 && t.read == nil {
		t.log.Warn("tokens file can be read by others", "file", t.path, "mode", mode.String(), "recommended_mode", "0640, with the edge's group")
	}
	return data, nil
}

// parseTokens parses a tokens file. Its errors are logged, so they never contain a token.
func parseTokens(data []byte) ([]token, error) {
	var list []token
	seen := make(map[[sha256.Size]byte]int)
	for n, line := range strings.Split(string(data), "\n") {
		number := n + 1
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		role, err := parseRole(words[:len(words)-1])
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		text := words[len(words)-1]
		if len(text) < minToken || len(text) > maxToken || !isVisible(text) {
			return nil, fmt.Errorf("line %d: token of %d bytes, allowed %d to %d printable ASCII characters", number, len(text), minToken, maxToken)
		}
		whole := sha256.Sum256([]byte(strings.Join(words, " ")))
		one := token{hash: sha256.Sum256([]byte(text)), role: role, line: string(whole[:])}
		if first, twice := seen[one.hash]; twice {
			return nil, fmt.Errorf("line %d: the token of line %d again", number, first)
		}
		seen[one.hash] = number
		list = append(list, one)
	}
	if len(list) == 0 || len(list) > maxTokens {
		return nil, fmt.Errorf("%d tokens, allowed 1 to %d", len(list), maxTokens)
	}
	return list, nil
}

var errRole = errors.New(`allowed "read TOKEN", "write TOKEN", register or preview with "SERVICE[,SERVICE...] TOKEN", or write or diff with "WORKSPACE[,WORKSPACE...] TOKEN"`)

// parseRole reads the words before a token.
func parseRole(words []string) (role, error) {
	switch {
	case len(words) == 1 && words[0] == "read":
		return role{}, nil
	case len(words) == 1 && words[0] == "write":
		return role{write: true}, nil
	case len(words) != 2 || !slices.Contains([]string{"register", "preview", "write", "diff"}, words[0]):
		return role{}, errRole
	}
	names := strings.Split(words[1], ",")
	for n, name := range names {
		if !federation.ValidName(name) {
			return role{}, fmt.Errorf("name %d in the list is not valid; %w", n+1, errRole)
		}
	}
	if words[0] == "register" {
		return role{write: true, services: names}, nil
	}
	if words[0] == "preview" {
		return role{previews: names}, nil
	}
	return role{workspaces: names, diffOnly: words[0] == "diff"}, nil
}

// find looks a token up in constant time, by comparing all hashes.
func (t *tokens) find(text string) (found token, ok bool) {
	hash := sha256.Sum256([]byte(text))
	for _, one := range *t.current.Load() {
		if subtle.ConstantTimeCompare(hash[:], one.hash[:]) == 1 {
			found, ok = one, true
		}
	}
	return found, ok
}

// has reports whether a token still exists with the same role. line is its field of that name.
func (t *tokens) has(line string) bool {
	return slices.ContainsFunc(*t.current.Load(), func(one token) bool { return one.line == line })
}

// name returns a short hash that identifies the token in logs without revealing it.
func (t token) name() string { return "token " + hex.EncodeToString(t.hash[:4]) }

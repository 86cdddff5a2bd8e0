package consul

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
)

// token is the ACL token. Its file is read for each request, so that rotation needs no restart.
type token struct {
	path string // empty without a token
	log  *slog.Logger

	mu      sync.Mutex
	value   string // guarded by mu: the last that could be read
	failure string // guarded by mu: the last read's error, to log each one once
}

// newToken reads the file for the first time.
func newToken(path string, log *slog.Logger) (t *token, err error) {
	t = &token{path: path, log: log}
	if path != "" {
		t.value, err = readToken(path)
	}
	return t, err
}

// current returns the token in the file, or the previous one if the file is invalid.
func (t *token) current() string {
	if t.path == "" {
		return ""
	}
	value, err := readToken(t.path)
	failure := fmt.Sprint(err)
	t.mu.Lock()
	changed := failure != t.failure
	t.failure = failure
	if err == nil {
		t.value = value
	}
	value = t.value
	t.mu.Unlock()
	if changed && err != nil {
		t.log.Warn("Consul token cannot be read, keeping the previous one", "error", err)
	}
	return value
}

// readToken reads the first line of a file.
func readToken(path string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read token: %w", err)
	}
	line, _, _ := strings.Cut(string(data), "\n")
	line = strings.TrimSuffix(line, "\r")
	switch {
	case line == "":
		return "", fmt.Errorf("read token of %s: its first line is empty", path)
	case strings.ContainsFunc(line, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", fmt.Errorf("read token of %s: it has characters that are not allowed in a header", path)
	}
	return line, nil
}

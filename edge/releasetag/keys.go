package releasetag

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// ErrNoKey means that the edge can neither sign nor verify.
var ErrNoKey = errors.New("the edge has no key to sign release tags: give all edges the same release_tags.key_file, as from openssl rand -base64 32")

const (
	// DefaultDecisionTTL is far longer than a request with all its calls, and than the usual skew of clocks.
	DefaultDecisionTTL = 5 * time.Minute
	// maxKeys bounds the work for a forged signature, which is tried with each key.
	maxKeys = 16
)

// Options configure [Keys]. All are optional.
type Options struct {
	// File has one key of at least 16 bytes in base64 on each line. The first signs, and all verify. It may
	// also serve another purpose, because the keys that sign are derived from these with HKDF.
	File string
	// Federation separates the signatures of federations that share the file.
	Federation string
	// DecisionTTL is how long the result of [Signer.Decision] is valid at least. Defaults to [DefaultDecisionTTL].
	DecisionTTL time.Duration
	Log         *slog.Logger
}

// Keys are the keys of an edge. They are safe for concurrent use. The zero value has no key.
type Keys struct {
	opts Options
	ring atomic.Pointer[keyring] // nil without a file

	mu      sync.Mutex // orders calls of Reload
	problem string     // mu; the last one that was logged
}

// keyring is the content of the file. It is immutable.
type keyring struct {
	source []byte
	keys   []*sync.Pool // of *macState
}

type macState struct {
	hash.Hash
	buffer []byte
}

// NewKeys reads the file. No error contains a key.
func NewKeys(o Options) (*Keys, error) {
	o.DecisionTTL, o.Log = cmp.Or(o.DecisionTTL, DefaultDecisionTTL), cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	k := &Keys{opts: o}
	_, err := k.read()
	return k, err
}

// HasKey reports whether the edge can sign and verify.
func (k *Keys) HasKey() bool { return k.ring.Load() != nil }

// Run reads the file each second, until ctx ends.
func (k *Keys) Run(ctx context.Context) error {
	for wait.Sleep(ctx, time.Second) {
		k.Reload()
	}
	return nil
}

// Reload reads the file again. After an error the previous keys stay.
func (k *Keys) Reload() {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch changed, err := k.read(); {
	case err == nil:
		if k.problem = ""; changed {
			k.opts.Log.Info("keys for release tags reloaded", "file", k.opts.File, "keys", len(k.ring.Load().keys))
		}
	case err.Error() != k.problem:
		k.problem = err.Error()
		k.opts.Log.Warn("keys for release tags are invalid, keeping the previous ones", "problem", err)
	}
}

func (k *Keys) read() (changed bool, err error) {
	if k.opts.File == "" {
		return false, nil
	}
	data, err := os.ReadFile(k.opts.File)
	if err != nil {
		return false, fmt.Errorf("read the keys for release tags: %w", err)
	}
	if old := k.ring.Load(); old != nil && bytes.Equal(old.source, data) {
		return false, nil
	}
	ring := &keyring{source: data}
	for n, line := range strings.Split(string(data), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		secret, ok := federation.DecodeKey(line, func(key []byte) bool { return len(key) >= 16 })
		if !ok {
			return false, fmt.Errorf("%s:%d: found no key, allowed at least 16 bytes in base64, as from openssl rand -base64 32", k.opts.File, n+1)
		}
		key, err := hkdf.Key(sha256.New, secret, nil, "grayfed release tags v1 "+k.opts.Federation, sha256.Size)
		if err != nil {
			return false, fmt.Errorf("derive a key for release tags: %w", err)
		}
		ring.keys = append(ring.keys, &sync.Pool{New: func() any { return &macState{Hash: hmac.New(sha256.New, key)} }})
	}
	if len(ring.keys) == 0 || len(ring.keys) > maxKeys {
		return false, fmt.Errorf("%s: found %d keys, allowed 1 to %d", k.opts.File, len(ring.keys), maxKeys)
	}
	k.ring.Store(ring)
	return true, nil
}

// mac returns the end of a signature. head is its kind and expiry.
func mac(key *sync.Pool, subject, head string) (digits [macDigits]byte) {
	m := key.Get().(*macState)
	defer key.Put(m)
	m.Reset()
	m.buffer = append(append(m.buffer[:0], subject...), head...)
	m.Write(m.buffer)
	m.buffer = m.Sum(m.buffer[:0])
	hex.Encode(digits[:], m.buffer[:macDigits/2])
	return digits
}

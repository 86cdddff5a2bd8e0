package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// ErrKeyRequired is wrapped by the error of [New] when gossip would leave the
// machine unencrypted.
var ErrKeyRequired = errors.New("a key is required for addresses other than loopback")

// ReadKeys reads a key file; see [ParseKeys].
func ReadKeys(path string) ([][]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read gossip keys: %w", err)
	}
	keys, err := ParseKeys(data)
	if err != nil {
		return nil, fmt.Errorf("gossip keys in %s: %w", path, err)
	}
	return keys, nil
}

// SetKeys replaces Options.Keys and reports whether they changed. It cannot turn encryption on
// or off.
func (g *Gossip) SetKeys(keys [][]byte) (changed bool, err error) {
	if g.keys == nil || len(keys) == 0 {
		return false, errors.New("turning gossip encryption on or off requires a restart")
	}
	has := func(list [][]byte, key []byte) bool {
		return slices.ContainsFunc(list, func(k []byte) bool { return bytes.Equal(k, key) })
	}
	before := g.keys.GetKeys()
	for _, key := range keys {
		if !has(before, key) {
			changed = true
			err = errors.Join(err, g.keys.AddKey(key))
		}
	}
	if !bytes.Equal(before[0], keys[0]) {
		changed = true
		err = errors.Join(err, g.keys.UseKey(keys[0]))
	}
	for _, key := range before {
		if !has(keys, key) {
			changed = true
			err = errors.Join(err, g.keys.RemoveKey(key))
		}
	}
	return changed, err
}

// ParseKeys reads one key per line, in base64 or hexadecimal, of 16, 24 or 32
// bytes (AES-128, -192, -256). Empty lines and those that begin with # are
// skipped. The first key encrypts, all decrypt: to rotate, append the new key
// everywhere, then move it to the front everywhere, then remove the old one.
// Errors name the line, never its content.
func ParseKeys(text []byte) ([][]byte, error) {
	var keys [][]byte
	n := 0
	for line := range bytes.Lines(text) {
		n++
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		key, ok := federation.DecodeKey(string(line), validKeySize)
		if !ok {
			return nil, fmt.Errorf("line %d: allowed 16, 24 or 32 bytes in base64 or hexadecimal", n)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("no key found")
	}
	return keys, nil
}

func validKeySize(key []byte) bool { return len(key) == 16 || len(key) == 24 || len(key) == 32 }

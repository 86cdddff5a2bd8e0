package bundle

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/grayfed/grayfed/federation"
)

// Secret is an encrypted value. A removed secret stays as a tombstone, so that edges can tell it
// from one that etcd has lost.
type Secret struct {
	// Time only grows, and orders the values of one secret.
	Time    time.Time `json:"time"`
	Client  string    `json:"client"`
	Deleted bool      `json:"deleted,omitempty"`
	Key     string    `json:"key,omitempty"`  // identifies the key
	Data    []byte    `json:"data,omitempty"` // AES-256-GCM, after a random nonce

	Revision    int64 `json:"-"`
	Err         error `json:"-"` // why the stored value cannot be decoded
	fingerprint federation.Fingerprint
}

func decodeSecret(kv *mvccpb.KeyValue, fingerprint federation.Fingerprint) (s Secret) {
	if err := decode(kv.Value, &s); err != nil {
		s = Secret{Err: err}
	} else if !ValidTime(s.Time) {
		s = Secret{Err: errors.New("it has an impossible time")}
	}
	s.Revision, s.fingerprint = kv.ModRevision, fingerprint
	return s
}

// Keys encrypt and decrypt secrets. The first encrypts, and all decrypt.
type Keys []key

type key struct {
	id   string
	aead cipher.AEAD
}

// ReadKeys reads a file with one key of 32 bytes in base64 on each line. Lines that begin with #
// are comments. The error never contains a key.
func ReadKeys(path string) (keys Keys, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read secrets.key_file: %w", err)
	}
	for n, line := range strings.Split(string(data), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		raw, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(raw) != 32 {
			return nil, fmt.Errorf("%s:%d: found no key, allowed 32 bytes in base64, as from openssl rand -base64 32", path, n+1)
		}
		block, _ := aes.NewCipher(raw) // the length is right
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key{hashOf("grayfed secrets " + string(raw))[:8], aead})
	}
	if keys == nil {
		return nil, fmt.Errorf("%s: found no key, allowed one or more", path)
	}
	return keys, nil
}

// IDs returns the ids of the keys, as in [Secret.Key].
func (k Keys) IDs() (ids []string) {
	for _, key := range k {
		ids = append(ids, key.id)
	}
	return ids
}

// Only returns the key with an id.
func (k Keys) Only(id string) Keys {
	return slices.DeleteFunc(slices.Clone(k), func(key key) bool { return key.id != id })
}

// label binds a value to its name and time, so that it cannot be copied to another secret or
// passed off as newer.
func label(workspace, name string, s *Secret) []byte {
	return fmt.Appendf(nil, "%s/%s %d", workspace, name, s.Time.UnixNano())
}

// Seal encrypts a value into s, whose Time must not change afterwards. k must not be empty.
func (k Keys) Seal(workspace, name string, s *Secret, value string) {
	s.Key, s.Data = k[0].id, k[0].aead.Seal(nil, nil, []byte(value), label(workspace, name, s))
}

// Open decrypts a secret. Its error completes "secret NAME, which ...".
func (k Keys) Open(workspace, name string, s Secret) (string, error) {
	if s.Err != nil {
		return "", fmt.Errorf("cannot be read: %w", s.Err)
	}
	for _, key := range k {
		if key.id != s.Key {
			continue
		}
		value, err := key.aead.Open(nil, nil, s.Data, label(workspace, name, &s))
		if err != nil {
			return "", errors.New("was altered in etcd and cannot be decrypted")
		}
		return string(value), nil
	}
	return "", fmt.Errorf("is encrypted with key %.16q, and secrets.key_file does not have that key", s.Key)
}

package oidc

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"golang.org/x/crypto/chacha20poly1305"
)

const (
	minSecret  = 32 // characters of a line of cookie_secret
	maxSecrets = 4  // a forged cookie costs one decryption for each
)

// sealer encrypts and authenticates what the edge leaves with a browser. The first key seals, and
// all keys open. XChaCha20-Poly1305 has nonces that are long enough to be random however many
// logins strangers start; those of AES-GCM are not.
type sealer []cipher.AEAD

// newSealer derives a key from each line of a secret. Keys of different owners are unrelated,
// even if the secret is the same.
func newSealer(secret, owner string) (s sealer, err error) {
	for line := range strings.Lines(secret) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		if len(line) < minSecret {
			return nil, fmt.Errorf("a line of %d characters", len(line))
		}
		key, err := hkdf.Key(sha256.New, []byte(line), nil, "grayfed oidc 1\n"+owner, chacha20poly1305.KeySize)
		if err != nil {
			return nil, err
		}
		aead, err := chacha20poly1305.NewX(key)
		if err != nil {
			return nil, err
		}
		s = append(s, aead)
	}
	if len(s) == 0 || len(s) > maxSecrets {
		return nil, fmt.Errorf("%d lines", len(s))
	}
	return s, nil
}

// seal returns a struct of strings, numbers and times as text for a cookie or a URL.
func (s sealer) seal(purpose string, value any) string {
	plain, _ := json.Marshal(value) // cannot fail for these types
	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	_, _ = rand.Read(nonce) // never fails
	return base64.RawURLEncoding.EncodeToString(s[0].Seal(nonce, nonce, plain, []byte(purpose)))
}

// open reverses seal. It reports false if the text was changed or sealed for another purpose.
func (s sealer) open(purpose, text string, value any) bool {
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(sealed) < chacha20poly1305.NonceSizeX {
		return false
	}
	nonce, sealed := sealed[:chacha20poly1305.NonceSizeX], sealed[chacha20poly1305.NonceSizeX:]
	for _, aead := range s {
		if plain, err := aead.Open(nil, nonce, sealed, []byte(purpose)); err == nil {
			return json.Unmarshal(plain, value) == nil
		}
	}
	return false
}

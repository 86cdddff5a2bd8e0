package auth

import (
	"crypto/sha256"
	"unsafe"
)

// Digest stands for credentials in tables and caches, so that these do not hold the credentials.
type Digest [sha256.Size]byte

// DigestOf returns the SHA-256 of a text. It does not allocate.
func DigestOf(text string) Digest {
	return sha256.Sum256(unsafe.Slice(unsafe.StringData(text), len(text)))
}

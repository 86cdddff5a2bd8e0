package federation

import (
	"encoding/base64"
	"encoding/hex"
)

// DecodeKey decodes a line of a key file, in hexadecimal or any form of base64. It reports false
// unless validSize accepts the key.
//
// It tries hexadecimal first: 32 hexadecimal digits are also the base64 of 24 bytes, but no random
// key looks like that by chance.
func DecodeKey(line string, validSize func(key []byte) bool) ([]byte, bool) {
	if key, err := hex.DecodeString(line); err == nil && validSize(key) {
		return key, true
	}
	for _, encoding := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
		if key, err := encoding.DecodeString(line); err == nil && validSize(key) {
			return key, true
		}
	}
	return nil, false
}

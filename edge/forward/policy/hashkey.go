package policy

import (
	"errors"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/identity"
)

// HashKey names the part of a request that is hashed. Exactly one field is set.
type HashKey struct {
	Header   string `json:"header,omitempty"`
	Cookie   string `json:"cookie,omitempty"`
	Query    string `json:"query,omitempty"`
	ClientIP bool   `json:"client_ip,omitempty"`
	Claim    string `json:"claim,omitempty"`
}

// Value returns the key's first value in a request, or "" if there is none. who may be nil.
func (k *HashKey) Value(r *exchange.Request, clientIP string, who *identity.Identity) string {
	switch {
	case k.Claim != "":
		return who.Claim(k.Claim)
	case k.Header != "":
		value, _ := r.Header.GetName(k.Header)
		return value
	case k.Cookie != "":
		return cookie(&r.Header, k.Cookie)
	case k.Query != "":
		return parameter(r.Query, k.Query)
	}
	return clientIP
}

func validateKeys(keys []HashKey) error {
	if slices.Contains(keys, HashKey{}) {
		return errors.New("a hash key is empty")
	}
	return nil
}

// cookie returns the value of the first cookie of that name.
func cookie(header *exchange.Fields, name string) string {
	for pair := range header.Cookies {
		if after, ok := strings.CutPrefix(pair, name); ok {
			if value, ok := strings.CutPrefix(codec.TrimSpace(after), "="); ok {
				return value
			}
		}
	}
	return ""
}

// parameter returns the value of the first parameter of that name, not decoded.
func parameter(query, name string) string {
	for pair := range strings.SplitSeq(query, "&") {
		if found, value, ok := strings.Cut(pair, "="); ok && found == name {
			return value
		}
	}
	return ""
}

package exchange

import (
	"strings"
	"unsafe"
)

// View returns a string that shares b's memory. It is valid until b is modified.
func View(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// SplitAuthority splits host[:port]. An IPv6 address keeps its brackets.
func SplitAuthority(authority string) (host, port string) {
	colon := strings.LastIndexByte(authority, ':')
	if colon < 0 || strings.IndexByte(authority[colon:], ']') >= 0 {
		return authority, ""
	}
	return authority[:colon], authority[colon+1:]
}

// HasMediaType reports whether contentType is name, followed by nothing or by a separator.
func HasMediaType(contentType, name, separators string) bool {
	n := len(name)
	return len(contentType) >= n && EqualFold(contentType[:n], name) &&
		(len(contentType) == n || strings.IndexByte(separators, contentType[n]) >= 0)
}

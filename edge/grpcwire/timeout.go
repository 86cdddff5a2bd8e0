package grpcwire

import (
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

const (
	timeoutField = "grpc-timeout"
	// maxTimeout caps the timeouts that clients send.
	maxTimeout = 365 * 24 * time.Hour
)

// Timeout returns the client's timeout, or 0 if it has none. ok is false if the field is
// repeated or malformed.
func Timeout(header *exchange.Fields) (timeout time.Duration, ok bool) {
	for _, field := range header.All() {
		if exchange.EqualFold(field.Name, timeoutField) {
			repeated := timeout != 0
			if timeout, ok = parseTimeout(field.Value); !ok || repeated {
				return 0, false
			}
		}
	}
	return timeout, true
}

// parseTimeout parses 1 to 8 digits and a unit, as "gRPC over HTTP2" specifies. A timeout
// of 0 becomes 1 ns, because 0 means none.
func parseTimeout(text string) (time.Duration, bool) {
	if len(text) < 2 || len(text) > 9 {
		return 0, false
	}
	value, err := strconv.ParseUint(text[:len(text)-1], 10, 32)
	i := strings.IndexByte("HMSmun", text[len(text)-1])
	if err != nil || i < 0 {
		return 0, false
	}
	unit := [...]time.Duration{time.Hour, time.Minute, time.Second, time.Millisecond, time.Microsecond, time.Nanosecond}[i]
	return max(1, min(time.Duration(value), maxTimeout/unit)*unit), true
}

// formatTimeout rounds a timeout down to a unit in which it has at most 8 digits.
func formatTimeout(d time.Duration) string {
	if n := d / time.Microsecond; n < 100_000_000 {
		return strconv.FormatInt(int64(max(1, n)), 10) + "u"
	}
	if n := d / time.Millisecond; n < 100_000_000 {
		return strconv.FormatInt(int64(n), 10) + "m"
	}
	return strconv.FormatInt(int64(d/time.Second), 10) + "S"
}

// ReplaceTimeout changes the value of grpc-timeout.
func ReplaceTimeout(header *exchange.Fields, timeout time.Duration) {
	for i := range header.All() {
		if field := header.At(i); exchange.EqualFold(field.Name, timeoutField) {
			field.Value, field.Valid = formatTimeout(timeout), false
		}
	}
}

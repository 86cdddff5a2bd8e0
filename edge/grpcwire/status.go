// Package grpcwire reads and writes the header fields of gRPC over HTTP/2.
package grpcwire

import (
	"fmt"
	"strconv"

	"github.com/grayfed/grayfed/edge/exchange"
)

const contentType = "application/grpc"

// Values of grpc-status.
const (
	Cancelled         = "1"
	Unknown           = "2"
	DeadlineExceeded  = "4"
	PermissionDenied  = "7"
	ResourceExhausted = "8"
	Unimplemented     = "12"
	Internal          = "13"
	Unavailable       = "14"
	Unauthenticated   = "16"
)

// IsGRPC reports whether a Content-Type is gRPC with any message format. gRPC-Web is plain
// HTTP and does not count.
func IsGRPC(value string) bool { return exchange.HasMediaType(value, contentType, "+; ") }

// Status returns the grpc-status of a response that has ended, or "" if it has none.
func Status(r *exchange.Response) string {
	status, ok := r.Header.GetName("grpc-status")
	if !ok && r.Body != nil {
		if trailer := r.Body.Trailer(); trailer != nil {
			status, _ = trailer.GetName("grpc-status")
		}
	}
	return status
}

// Respond fills an empty response with a status and no messages ("Trailers-Only").
func Respond(r *exchange.Response, status, message string) {
	r.Status = 200
	r.Header.Add("Content-Type", contentType)
	r.Header.Add("grpc-status", status)
	r.Header.Add("grpc-message", encodeMessage(message))
}

// encodeMessage percent-encodes the value of grpc-message.
func encodeMessage(text string) string {
	var b []byte
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '%' {
			b = fmt.Appendf(b, "%%%02X", c)
		} else {
			b = append(b, c)
		}
	}
	return string(b)
}

// FromHTTP returns the gRPC status for an HTTP status, by the gRPC project's "HTTP to gRPC
// Status Code Mapping".
func FromHTTP(status int) string {
	switch status {
	case 400:
		return Internal
	case 401:
		return Unauthenticated
	case 403:
		return PermissionDenied
	case 404:
		return Unimplemented
	case 429, 502, 503, 504:
		return Unavailable
	case 499:
		return Cancelled
	default:
		return Unknown
	}
}

// ToHTTP returns the HTTP status for a gRPC status, by google.rpc.Code. It returns 200 if
// status is not a number.
func ToHTTP(status string) int {
	statuses := [...]int{200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401}
	switch n, err := strconv.ParseUint(status, 10, 8); {
	case err != nil:
		return 200
	case n < uint64(len(statuses)):
		return statuses[n]
	}
	return 500
}

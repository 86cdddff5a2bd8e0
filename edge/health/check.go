package health

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"strconv"

	"github.com/grayfed/grayfed/federation"
)

// CheckKind is the protocol of a probe.
type CheckKind uint8

// The kinds of checks.
const (
	// CheckHTTP sends GET for a path.
	CheckHTTP CheckKind = iota
	// CheckGRPC calls Check of grpc.health.v1.Health for the server as a whole.
	CheckGRPC
	// CheckTCP only connects.
	CheckTCP
)

// Check is how the instances of a service are probed.
type Check struct {
	Kind CheckKind
	Path string // for CheckHTTP; defaults to "/healthz"
	// Optional accepts a server without the gRPC health service: any response is a success,
	// unless it says that the server is not serving.
	Optional bool
}

// check returns how an instance is probed. The instance's own health path wins, then its
// service's document. Otherwise HTTP/2 instances get a gRPC check, because most of them are
// gRPC servers without a path for GET.
func (m *Monitor) check(i *federation.Instance) Check {
	check := Check{Path: i.HealthPath}
	if check.Path == "" {
		var configured bool
		check, configured = (*m.checks.Load())[i.Service]
		if !configured && isHTTP2(i.Protocol) {
			return Check{Kind: CheckGRPC, Optional: true}
		}
	}
	check.Path = cmp.Or(check.Path, defaultPath)
	return check
}

// grpcCheckPath and the frames are the health checking protocol of gRPC
// (https://github.com/grpc/grpc/blob/master/doc/health-checking.md): a message
// is a byte that says whether it is compressed, four of length, and the message.
const grpcCheckPath = "/grpc.health.v1.Health/Check"

var (
	grpcCheckRequest = []byte{0, 0, 0, 0, 0}       // HealthCheckRequest{}
	grpcServing      = []byte{0, 0, 0, 0, 2, 8, 1} // HealthCheckResponse{status: SERVING}
	grpcNotServing   = []byte{0, 0, 0, 0, 2, 8, 2}
)

func makeGRPCCheck(request *http.Request) {
	request.Method = http.MethodPost
	request.Header.Set("Content-Type", "application/grpc")
	request.Header.Set("Te", "trailers")
	request.Body = io.NopCloser(bytes.NewReader(grpcCheckRequest))
	request.ContentLength = int64(len(grpcCheckRequest))
}

// grpcProblem returns "" if the response to a gRPC check shows a healthy server, and otherwise
// what is wrong with it.
func grpcProblem(response *http.Response, body []byte, optional bool) string {
	const unavailable = "14" // what proxies in front of a server say when it is down
	status := cmp.Or(response.Trailer.Get("Grpc-Status"), response.Header.Get("Grpc-Status"))
	// gRPC clients treat these as UNAVAILABLE.
	down := response.StatusCode >= http.StatusBadGateway && response.StatusCode <= http.StatusGatewayTimeout
	switch {
	case optional && status != "0" && status != unavailable && !down:
		return ""
	case response.StatusCode != http.StatusOK:
		return strconv.Itoa(response.StatusCode)
	case status == "":
		return "no gRPC response"
	case status == "12":
		return "gRPC status UNIMPLEMENTED"
	case status == unavailable:
		return "gRPC status UNAVAILABLE"
	case status != "0":
		return "gRPC status " + federation.Quote(status)
	case bytes.Equal(body, grpcServing):
		return ""
	case bytes.Equal(body, grpcNotServing):
		return "NOT_SERVING"
	}
	return "neither SERVING nor NOT_SERVING"
}

package filter_test

import (
	"bytes"
	"os"
	"regexp"
	"testing"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

type RequireHeader struct {
	Name string `key:"name" required:"a header name" doc:"Header that every request must have."`
}

var replyMissing = &filter.LocalReply{Status: 400, Reason: "missing-header", Detail: "a required header is missing"}

func (h RequireHeader) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return h, nil }

func (h RequireHeader) Request(r *filter.Request) *filter.LocalReply {
	if _, ok := r.Request.Header.GetName(h.Name); !ok {
		return replyMissing
	}
	return nil
}

// TestReadmeExample runs the filter above, and checks that README.md shows the same code.
func TestReadmeExample(t *testing.T) {
	r := newRig(t, gatewaytest.Answering("ok"), RequireHeader{Name: "X-Team"})
	r.Ask("GET", "/").Expect(t, 400, "missing-header")
	r.Ask("GET", "/", "X-Team: a").Expect(t, 200, "ok")

	readme, _ := os.ReadFile("README.md")
	source, _ := os.ReadFile("example_test.go")
	if shown := regexp.MustCompile("(?s)```go\n(.*?)```").FindSubmatch(readme); shown == nil || !bytes.Contains(source, shown[1]) {
		t.Error("the first Go example in README.md differs from this file")
	}
}

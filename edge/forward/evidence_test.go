package forward

import (
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
)

func TestOutcomes(t *testing.T) {
	failure := func(phase exchange.Phase, change func(*exchange.Error)) *exchange.Error {
		f := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Wrote: phase > exchange.PhaseConnect}
		if change != nil {
			change(f)
		}
		return f
	}
	timeout := func(f *exchange.Error) { f.Timeout = true }
	client := func(f *exchange.Error) { f.Fault = exchange.FaultClient }
	for _, c := range []struct {
		name string
		outcome
		want evidence
	}{
		{"a response", outcome{responded: true}, evidenceWorks},
		{"a header", outcome{responded: true, pending: true}, evidenceResponding},
		{"a stream's header", outcome{responded: true, pending: true, longLived: true}, evidenceStreaming},
		{"a reset behind a peer", outcome{relayed: true, failure: failure(exchange.PhaseAwait, nil)}, evidenceBadResponse},
		{"a peer that names no result", outcome{relayed: true, failure: failure(exchange.PhaseAwait, func(f *exchange.Error) { f.Err = errNoHopResult })}, evidenceNone},
		{"a gateway's error", outcome{responded: true, bad: true}, evidenceBadResponse},
		{"no connection", outcome{failure: failure(exchange.PhaseConnect, nil)}, evidenceUnreachable},
		{"no connection in time", outcome{failure: failure(exchange.PhaseConnect, timeout)}, evidenceUnreachable},
		{"no connection in the little time left", outcome{failure: failure(exchange.PhaseConnect, timeout), hurried: true}, evidenceNone},
		{"no response in time", outcome{failure: failure(exchange.PhaseAwait, timeout)}, evidenceBroken},
		{"no response in the little time left", outcome{failure: failure(exchange.PhaseAwait, timeout), hurried: true}, evidenceNone},
		{"reset", outcome{failure: failure(exchange.PhaseAwait, nil)}, evidenceBroken},
		{"reset of a connection that was idle", outcome{failure: failure(exchange.PhaseAwait, func(f *exchange.Error) { f.Reused = true })}, evidenceIdleClosed},
		{"reset, counted with another request", outcome{failure: failure(exchange.PhaseAwait, func(f *exchange.Error) { f.Shared = true })}, evidenceNone},
		{"the client left before the response", outcome{failure: failure(exchange.PhaseAwait, client)}, evidenceNone},
		{"the client left within the response", outcome{responded: true, failure: failure(exchange.PhaseRespond, client)}, evidenceWorks},
		{"half a response", outcome{responded: true, failure: failure(exchange.PhaseReceive, nil)}, evidenceBroken},
		{"silence within a response of known length", outcome{responded: true, failure: failure(exchange.PhaseReceive, timeout)}, evidenceBroken},
		{"silence within a stream", outcome{responded: true, endless: true, failure: failure(exchange.PhaseReceive, timeout)}, evidenceNone},
		{"half a stream", outcome{responded: true, endless: true, failure: failure(exchange.PhaseReceive, nil)}, evidenceBroken},
	} {
		if got := c.evidence(); got != c.want {
			t.Errorf("%s: evidence %d, want %d", c.name, got, c.want)
		}
	}
}

// TestWholeUploadIsNoStall: a wait for the client was stopped, and the transport has put
// the whole upload back. If the next endpoint is late, that is not the client's fault.
// Nor is it if the next endpoint cannot be connected to.
func TestWholeUploadIsNoStall(t *testing.T) {
	for fault, whole := range map[exchange.Fault]bool{exchange.FaultUpstream: true, exchange.FaultClient: false} {
		c := &Request{x: new(exchange.Exchange)}
		c.upload.Body = new(exchange.BytesBody)
		c.upload.stalled.Store(true)
		body := new(exchange.BytesBody)
		body.Set([]byte("hello"))
		if c.x.Request.Body = body; !whole {
			_, _ = body.Next()
		}
		if got := c.noteFailure(&exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Timeout: true}); got.Fault != fault {
			t.Errorf("whole %v: %v", whole, got)
		}
		if got := c.noteFailure(&exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Timeout: true}); got.Fault != exchange.FaultUpstream {
			t.Errorf("whole %v: %v", whole, got)
		}
	}
}

func TestIsStream(t *testing.T) {
	for _, test := range []struct {
		method      string
		status      int
		contentType string
		length      int64
		body        exchange.Body
		want        bool
	}{
		{"GET", 200, "text/event-stream", -1, &exchange.BytesBody{}, true},
		{"GET", 404, "application/grpc", -1, &exchange.BytesBody{}, true},
		{"GET", 200, "text/event-stream", 5, &exchange.BytesBody{}, false},
		{"GET", 200, "text/event-stream", -1, nil, false},
		{"HEAD", 200, "text/event-stream", -1, &exchange.BytesBody{}, false}, // not ended yet
		{"GET", 304, "text/event-stream", -1, &exchange.BytesBody{}, false},
		{"GET", 200, "text/html", -1, &exchange.BytesBody{}, false},
		{"GET", 503, "text/event-stream", -1, &exchange.BytesBody{}, false},
	} {
		resp := &exchange.Response{Status: test.status, ContentLength: test.length, Body: test.body}
		resp.Header.Add("content-type", test.contentType)
		if got := isStream(test.method, resp); got != test.want {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

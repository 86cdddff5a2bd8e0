package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	// openLoopConnections limits the requests in flight. Further requests wait.
	openLoopConnections = 256
	// instanceDelay ensures that requests are in flight when an instance is killed.
	instanceDelay = 5 * time.Millisecond
)

// instance is a server that answers with its own description.
type instance struct{ Address, Version, Zone string }

func (i *instance) serve() error { return http.ListenAndServe(i.Address, i) }

func (i *instance) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.HasPrefix(r.URL.Path, pathPrefix) { // not a health probe
		_, _ = io.Copy(io.Discard, r.Body)
		time.Sleep(instanceDelay)
	}
	_ = json.NewEncoder(w).Encode(i) // the client counts failures
}

// outcome is the result of one tagged request.
type outcome struct {
	Method   string
	Intended time.Time // when it was due
	Queued   time.Time // when the generator queued it
	Sent     time.Time // when a connection took it
	Done     time.Time
	From     instance // that answered
	Failure  string   // empty if an instance answered
}

// latency counts from the time when the request was due, so a stall also counts for the
// requests that it kept from being sent.
func (o *outcome) latency() time.Duration { return o.Done.Sub(o.Intended) }

// openLoop sends count requests at a fixed rate per second, however long the responses take.
// It uses the methods in turn.
func openLoop(ctx context.Context, address string, count, rate int, methods []string) []outcome {
	outcomes := make([]outcome, count)
	queue := make(chan *outcome, count)
	var running sync.WaitGroup
	for range openLoopConnections {
		running.Go(func() {
			c := newClient(address)
			defer c.close()
			for o := range queue {
				o.send(ctx, c)
			}
		})
	}
	pace(ctx, count, rate, func(n int, due time.Time) {
		outcomes[n] = outcome{Method: methods[n%len(methods)], Intended: due, Queued: time.Now()}
		queue <- &outcomes[n]
	})
	close(queue)
	running.Wait()
	return outcomes
}

func (o *outcome) send(ctx context.Context, c *client) {
	o.Sent = time.Now()
	r, err := c.do(ctx, o.Method, pathPrefix+"42", canaryRelease)
	o.Done = time.Now()
	var problem struct{ Detail, Reason string } // the fields that equal failures share
	switch {
	case err != nil:
		o.Failure = "no response: " + err.Error()
	case r.status == http.StatusOK && json.Unmarshal(r.body, &o.From) == nil && o.From.Zone != "":
	case json.Unmarshal(r.body, &problem) == nil && problem.Detail != "":
		o.Failure = fmt.Sprintf("%d %.300s (%s)", r.status, problem.Detail, problem.Reason)
	default:
		o.Failure = fmt.Sprintf("%d with the unexpected body %.100q", r.status, r.body)
	}
}

package lab

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

const (
	// BadTag is the name and the version of the release that fails, with [Options.Gradual].
	BadTag = "v3-bad"
	// BadPercent is the share of its requests that it answers with status 500.
	BadPercent = 20
	// UserRate is how many requests per second the simulated users send in all.
	UserRate = 300

	simulatedUsers  = 100_000
	connectionsEach = 4 // per edge
	releasePoll     = 250 * time.Millisecond
)

// simulateUsers sends requests of random users to all edges while a release is in progress, because
// a step needs evidence. It returns when ctx has ended.
func (l *Lab) simulateUsers(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	var active atomic.Bool
	var edges []*api.Client
	interval := time.Second * time.Duration(connectionsEach*len(l.opts.Zones)) / UserRate
	for _, z := range l.opts.Zones {
		if edge, err := l.Client(z.Name); err == nil { // it has worked during the start
			defer edge.Close()
			edges = append(edges, edge)
		}
		for range connectionsEach {
			all.Go(func() {
				client := &http.Client{Transport: new(http.Transport), Timeout: callTimeout}
				defer client.CloseIdleConnections()
				for next := time.Duration(0); pause(ctx, next); {
					if next = releasePoll; active.Load() {
						began := time.Now()
						visit(ctx, client, l.Edge(z.Name).Data)
						next = rand.N(2*interval) - time.Since(began)
					}
				}
			})
		}
	}
	for pause(ctx, releasePoll) {
		// An edge may have been killed, so the first that answers decides.
		for _, edge := range edges {
			list, err := edge.Releases(ctx)
			if err != nil {
				continue
			}
			wanted := slices.ContainsFunc(list.Releases, func(r api.Release) bool { return r.Status.Phase.InProgress() })
			if was := active.Swap(wanted); wanted && !was {
				l.out.print("users", fmt.Sprintf("a release is in progress: simulated users send about %d requests per second", UserRate))
			} else if was && !wanted {
				l.out.print("users", "no release is in progress: the simulated users stop")
			}
			break
		}
	}
}

// pause waits, and reports whether ctx is still active.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// visit sends one request as a random user. The edges count the result.
func visit(ctx context.Context, client *http.Client, edge string) {
	user := strconv.Itoa(rand.IntN(simulatedUsers))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, edge+"/api/v1/users/"+user, nil)
	if err != nil {
		return
	}
	request.Header.Set("x-user", user)
	if response, err := client.Do(request); err == nil {
		_, _ = io.Copy(io.Discard, response.Body) // so that the connection is used again
		_ = response.Body.Close()
	}
}

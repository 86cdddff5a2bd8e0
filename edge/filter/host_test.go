package filter_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
)

// task is a filter and a shared value, which may use another one.
type task struct {
	uses         *task
	starts, ends atomic.Int64
}

func (t *task) Request(*filter.Request) *filter.LocalReply { return nil }
func (t *task) Run(ctx context.Context)                    { t.starts.Add(1); <-ctx.Done(); t.ends.Add(1) }
func (t *task) Shared() []any {
	if t.uses == nil {
		return nil
	}
	return []any{t.uses}
}

func TestSharedValuesRunWhileTheyAreUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := filter.NewHost(filter.HostOptions{})
		share := func(key string, uses *task) *task {
			value, _ := filter.Share(h, key, func() (*task, error) { return &task{uses: uses}, nil })
			return value
		}
		activate := func(uses *task) { h.Activate(slices.Values([]*filter.Chain{nil, filter.NewChain(&task{uses: uses})})) }
		expect := func(name string, value *task, starts, ends int64) {
			t.Helper()
			if synctest.Wait(); value.starts.Load() != starts || value.ends.Load() != ends {
				t.Fatalf("%s has started %d and ended %d times", name, value.starts.Load(), value.ends.Load())
			}
		}
		single := filter.Singleton(h, func() *task { return new(task) })
		inner := share("inner", nil)
		outer, rejected := share("outer", inner), share("rejected", nil)
		activate(outer)
		expect("before Run, outer", outer, 0, 0)
		ctx, stop := context.WithCancel(t.Context())
		go func() { _ = h.Run(ctx) }()
		expect("inner", inner, 1, 0)
		expect("the value of a rejected configuration", rejected, 0, 0)

		activate(share("changed", share("inner", nil)))
		expect("before the delay, outer", outer, 1, 0)
		time.Sleep(filter.StopDelay)
		expect("outer", outer, 1, 1)
		expect("inner", inner, 1, 0)
		if share("outer", nil) == outer {
			t.Error("a stopped value is used again")
		}
		stop()
		expect("inner", inner, 1, 1)
		expect("the singleton", single, 1, 1)
	})
}

func TestOutboundRequestsObeyTheAddressPolicy(t *testing.T) {
	denied := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request has reached the denied address") }))
	defer denied.Close()
	allowed := httptest.NewServer(http.RedirectHandler(denied.URL, http.StatusFound))
	defer allowed.Close()
	client, _ := filter.NewHost(filter.HostOptions{DenyAddress: func(address string) string {
		return map[string]string{denied.Listener.Addr().String(): "etcd"}[address]
	}}).HTTPClient(filter.Secret{})
	defer client.CloseIdleConnections()
	for url, want := range map[string]string{allowed.URL: "302", denied.URL: "denied: etcd"} {
		var got string
		if response, err := client.Get(url); err != nil {
			got = err.Error()
		} else {
			got, _ = response.Status, response.Body.Close()
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

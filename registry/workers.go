package registry

import (
	"context"
	"sync"
)

// maxWorkers limits how many instances a background loop probes or writes at a time.
const maxWorkers = 32

// forEach calls do concurrently for the items and waits for the calls. It starts none after ctx has ended.
func forEach[T any](ctx context.Context, items []T, do func(T)) {
	slots := make(chan struct{}, maxWorkers)
	var running sync.WaitGroup
	for _, item := range items {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		running.Go(func() { do(item); <-slots })
	}
	running.Wait()
}

package admission

import "sync/atomic"

// Within a window of BudgetTicks seconds, BudgetPercent of a service's requests may be
// retries, and at least BudgetFloor. Envoy's retry_budget has the same 20 and 3, but counts
// concurrent requests.
const (
	BudgetPercent = 20
	BudgetFloor   = 3
	BudgetTicks   = 10
)

// RetryBudget limits the retries of one service, so that a failing service does not get more
// requests. The counters are never reset, so a request costs one addition. The zero value
// is ready for use.
type RetryBudget struct {
	requests, retries         atomic.Int64
	oldRequests, oldRetries   atomic.Int64 // the counters at the start of the window
	pastRequests, pastRetries [BudgetTicks]int64
	ticks                     int
}

// Request counts one request.
func (b *RetryBudget) Request() { b.requests.Add(1) }

// Take counts one retry, and reports false if the budget has none left.
func (b *RetryBudget) Take() bool {
	allowed := max(BudgetFloor, (b.requests.Load()-b.oldRequests.Load())*BudgetPercent/100)
	for {
		retries := b.retries.Load()
		if retries-b.oldRetries.Load() >= allowed {
			return false
		}
		if b.retries.CompareAndSwap(retries, retries+1) {
			return true
		}
	}
}

// Refund returns a retry that was not made.
func (b *RetryBudget) Refund() { b.retries.Add(-1) }

// Tick moves the window; one goroutine calls it once a second.
func (b *RetryBudget) Tick() {
	n := b.ticks % BudgetTicks
	if b.ticks >= BudgetTicks {
		b.oldRequests.Store(b.pastRequests[n])
		b.oldRetries.Store(b.pastRetries[n])
	}
	b.pastRequests[n], b.pastRetries[n] = b.requests.Load(), b.retries.Load()
	b.ticks++
}

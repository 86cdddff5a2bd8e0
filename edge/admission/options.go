// Package admission limits extra work: a queue for requests without a slot, and a budget for retries.
package admission

import (
	"fmt"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Bounds of [Options].
const (
	MaxSize = 100_000
	MinWait = time.Millisecond
	MaxWait = time.Minute
)

// Options describe a queue.
type Options struct {
	// Size is how many requests may wait, 0 to MaxSize; 0: none.
	Size int
	// Wait is the longest wait, MinWait to MaxWait. It is ignored if Size is 0.
	Wait time.Duration
}

// Validate returns nil or a [federation.FieldErrors].
func (o Options) Validate() error {
	var wrong federation.FieldErrors
	if o.Size < 0 || o.Size > MaxSize {
		wrong.Add("size", strconv.Itoa(o.Size), fmt.Sprintf("0 to %d requests", MaxSize))
	}
	if o.Size != 0 && (o.Wait < MinWait || o.Wait > MaxWait) {
		wrong.Add("wait", o.Wait.String(), fmt.Sprintf("%v to %v", MinWait, MaxWait))
	}
	return wrong.Err()
}

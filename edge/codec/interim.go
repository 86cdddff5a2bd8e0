package codec

import "time"

// interimRate is how many bytes of interim responses an endpoint may send per
// second while a request waits for its final response. Progress reports (102)
// and hints (103) need a small part of that. Their number is not limited, as in
// HAProxy and Go's reverse proxy.
const interimRate = 256 << 10

// InterimBudget stops endpoints that send interim responses without end. The
// zero value is ready for one request.
type InterimBudget struct {
	bytes int64
	since int64 // arrival of the first interim response
}

// Spend counts an interim response of n bytes that came at now, in nanoseconds of any
// clock. It returns false if there were too many.
func (b *InterimBudget) Spend(n int, now int64) bool {
	if b.bytes == 0 {
		b.since = now
	}
	b.bytes += int64(n)
	return b.bytes <= interimRate*(1+(now-b.since)/int64(time.Second))
}

package report

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// maxColumns limits the points of a chart. More could not be told apart.
	maxColumns = 480
	// maxRows bounds the table behind the charts.
	maxRows = 60
	// maxZones limits the zones shown by name. The rest are summed up.
	maxZones = 6
	other    = "other zones"
)

// column merges buckets: the sums of their counts and the highest of their latencies.
type column struct {
	start         time.Duration
	requests      int
	errors, wrong int
	p50, p95, p99 time.Duration
	max           time.Duration
	zones         []int // by timeline.zones
	answered      int   // the sum of zones
}

// timeline is a run in columns of one width, without holes.
type timeline struct {
	end   time.Duration
	width time.Duration // a multiple of BucketWidth
	zones []string      // see Run.zones
	all   []column
}

// end returns the time of the run's last event, at least one BucketWidth.
func (r *Run) end() time.Duration {
	end := max(r.Load.Duration, BucketWidth)
	for n := range r.Buckets {
		end = max(end, r.Buckets[n].Start+BucketWidth)
	}
	for n := range r.Faults {
		end = max(end, r.Faults[n].Begun, r.Faults[n].Injected)
	}
	return end
}

// timeline merges the buckets into at most the given number of columns.
func (r *Run) timeline(columns int) *timeline {
	t := &timeline{end: r.end(), zones: r.zones()}
	buckets := int((t.end + BucketWidth - 1) / BucketWidth)
	t.width = time.Duration((buckets+columns-1)/columns) * BucketWidth
	t.all = make([]column, int((t.end+t.width-1)/t.width))
	for n := range t.all {
		t.all[n].start = time.Duration(n) * t.width
		t.all[n].zones = make([]int, len(t.zones))
	}
	for n := range r.Buckets {
		b := &r.Buckets[n]
		c := &t.all[min(int(b.Start/t.width), len(t.all)-1)]
		c.requests += b.Requests
		c.errors += b.Errors
		c.wrong += b.Wrong
		c.p50, c.p95, c.p99 = max(c.p50, b.P50), max(c.p95, b.P95), max(c.p99, b.P99)
		c.max = max(c.max, b.Max)
		for zone, answers := range b.Zones {
			at := slices.Index(t.zones, zone)
			if at < 0 {
				at = len(t.zones) - 1
			}
			c.zones[at] += answers
			c.answered += answers
		}
	}
	return t
}

// zones returns the zones that answered, sorted by name. If there are too many, it
// returns those with the most answers, followed by other.
func (r *Run) zones() []string {
	answers := make(map[string]int)
	for n := range r.Buckets {
		for zone, count := range r.Buckets[n].Zones {
			answers[zone] += count
		}
	}
	names := mostFrequent(answers)
	slices.Sort(names[:min(len(names), maxZones)])
	if len(names) > maxZones {
		return append(names[:maxZones], other)
	}
	return names
}

// mostFrequent returns the keys by descending count, then by name.
func mostFrequent(counts map[string]int) []string {
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b)) })
}

// perSecond converts a column's count to a rate. The last column may be shorter.
func (t *timeline) perSecond(c *column, count int) float64 {
	return float64(count) / max(BucketWidth, min(t.width, t.end-c.start)).Seconds()
}

package consistency

import (
	"maps"
	"slices"
	"testing"
)

func TestReplyHasOnlyTheBucketsThatDiffer(t *testing.T) {
	theirs := manyRanges(100_000)
	own := maps.Clone(theirs)
	delete(own, "service-1")
	own["service-2"], own["extra"] = digest("altered"), digest("extra")
	reply := answer(Request{Sums: bucketSums(own)}, theirs, 0)
	if len(reply.Buckets) != 3 || len(reply.Ranges) > 1500 || reply.Partial {
		t.Errorf("%d buckets and %d ranges, partial: %t", len(reply.Buckets), len(reply.Ranges), reply.Partial)
	}
	if got := differing(own, reply); !slices.Equal(got, []string{"extra", "service-1", "service-2"}) {
		t.Errorf("differing: %v", got)
	}
	if reply = answer(Request{}, theirs, 0); len(reply.Ranges) > MaxReplyRanges || !reply.Partial {
		t.Errorf("to an empty view: %d ranges, partial: %t", len(reply.Ranges), reply.Partial)
	}
}

// Edges of different versions compare their buckets.
func TestBucketsDoNotChange(t *testing.T) {
	if got := bucketOf("123456789"); got != 0x26 {
		t.Errorf("bucket %#x, want the last byte of CRC-32", got)
	}
}

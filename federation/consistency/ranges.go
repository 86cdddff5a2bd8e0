package consistency

import (
	"hash/crc32"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

const (
	// Buckets is the number of groups into which ranges are hashed. With 10,000 ranges, a request has
	// 4 KB, and a reply has about 40 names for each range that differs.
	Buckets = 256
	// MaxReplyRanges is the most ranges in one reply: 1.2 MB with the longest names.
	MaxReplyRanges = 8192
	// maxReread is the most ranges that one check reads from etcd. Later checks read the rest.
	maxReread = 1024
)

// Request asks a sibling for its ranges in the buckets that differ.
type Request struct {
	View string
	ID   uint64 // random; the reply repeats it
	Sums [Buckets]federation.Fingerprint
}

// Reply answers a [Request].
type Reply struct {
	View string
	ID   uint64
	// Buckets are the buckets whose sums differ. Ranges has all ranges of the sibling in them.
	Buckets []uint8
	Ranges  []Range
	// Partial says that more buckets differ than fit into the reply.
	Partial bool
}

// Range is the digest of one range.
type Range struct {
	Name   string
	Digest federation.Fingerprint
}

// bucketOf returns the bucket of a range. Edges of all versions must agree on it.
func bucketOf(name string) uint8 { return uint8(crc32.ChecksumIEEE([]byte(name)) % Buckets) }

func bucketSums(ranges map[string]federation.Fingerprint) (sums [Buckets]federation.Fingerprint) {
	for name, digest := range ranges {
		b := bucketOf(name)
		sums[b] = sums[b].Add(digest)
	}
	return sums
}

// answer returns the reply of an edge that has the given ranges. It begins with the bucket first, so
// that partial replies can cover different buckets.
func answer(request Request, ranges map[string]federation.Fingerprint, first int) Reply {
	sums := bucketSums(ranges)
	var members [Buckets][]Range
	for name, digest := range ranges {
		if b := bucketOf(name); sums[b] != request.Sums[b] {
			members[b] = append(members[b], Range{Name: name, Digest: digest})
		}
	}
	reply := Reply{View: request.View, ID: request.ID}
	for n := range Buckets {
		switch b := (first + n) % Buckets; {
		case sums[b] == request.Sums[b]:
		case len(reply.Ranges)+len(members[b]) > MaxReplyRanges:
			reply.Partial = true
		default:
			reply.Buckets = append(reply.Buckets, uint8(b))
			reply.Ranges = append(reply.Ranges, members[b]...)
		}
	}
	return reply
}

// differing returns the sorted names of the ranges in a reply's buckets that only one of the two
// edges has, or that have different digests.
func differing(own map[string]federation.Fingerprint, reply Reply) []string {
	var listed [Buckets]bool
	for _, b := range reply.Buckets {
		listed[b] = true
	}
	names := make(map[string]bool)
	for name := range own {
		if listed[bucketOf(name)] {
			names[name] = true
		}
	}
	for _, theirs := range reply.Ranges {
		if own[theirs.Name] == theirs.Digest {
			delete(names, theirs.Name)
		} else {
			names[theirs.Name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

package rollout

import "github.com/cespare/xxhash/v2"

// Cohort is the users who get a release without a tag.
type Cohort struct {
	seed  uint64
	below uint64 // positions, of 2^32
}

// NewCohort returns a percentage of all users. It contains every smaller cohort of the same
// release, and is independent of the cohorts of other releases.
func NewCohort(release string, percent float64) Cohort {
	return Cohort{seed: xxhash.Sum64String(release), below: uint64(percent / 100 * (1 << 32))}
}

// HashUser returns the number that stands for a user's key.
func HashUser(key string) uint64 { return xxhash.Sum64String(key) }

// Contains reports whether a user from [HashUser] is in the cohort. Edges of all versions must
// agree, so the formula never changes.
func (c Cohort) Contains(user uint64) bool { return mix(user^c.seed)>>32 < c.below }

// mix is the finalizer of SplitMix64.
func mix(h uint64) uint64 {
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

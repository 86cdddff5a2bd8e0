package balance

// HashKey hashes a session key. The result is the same on every edge and after restarts, and
// differs for ("ab", "c") and ("a", "bc"). It is FNV-1a (Fowler, Noll, Vo), followed by the
// output function of SplitMix64 to mix the high bits. Clients can choose colliding keys; an
// endpoint's request limit protects against that.
func HashKey(parts ...string) uint64 {
	const offset, prime = 0xcbf29ce484222325, 0x100000001b3
	h := uint64(offset)
	for _, part := range parts {
		for i := range len(part) {
			h = (h ^ uint64(part[i])) * prime
		}
		h = (h ^ uint64(len(part))) * prime
	}
	return next(h)
}

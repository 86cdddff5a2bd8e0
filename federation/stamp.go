// Package federation defines the vocabulary of all other packages: instances, releases,
// health, the order of writes, and the immutable snapshot that requests are routed by. It
// imports only the standard library. Its only I/O is [ReplaceFile] and the clock's high-water
// mark.
package federation

import (
	"cmp"
	"fmt"
)

// Stamp orders the writes of one key: by Lamport time, ties broken by the edge
// that wrote. Only edges mint stamps (see [Clock]). The order says nothing
// across keys. (Lamport, "Time, Clocks, and the Ordering of Events in a
// Distributed System", 1978.)
type Stamp struct {
	Lamport uint64 `json:"lamport"`
	Origin  string `json:"origin"` // id of the edge that minted it
}

// Compare returns -1 if s was written before o, 1 if after, and 0 if they are equal.
func (s Stamp) Compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Lamport, o.Lamport), cmp.Compare(s.Origin, o.Origin))
}

// IsZero reports whether s was never minted.
func (s Stamp) IsZero() bool { return s.Lamport == 0 && s.Origin == "" }

// String returns "lamport@origin".
func (s Stamp) String() string { return fmt.Sprintf("%d@%s", s.Lamport, s.Origin) }

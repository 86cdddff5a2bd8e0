package http2

// closedRing remembers how the last streams were closed, because the meaning of a late
// frame depends on it.
//
// Frames on a stream that we have reset may arrive until the peer has seen the reset.
// They are not an error, however many streams are closed meanwhile.
type closedRing struct {
	ids [64]uint32
	how [64]closeKind
	n   int
	// resets is the highest ID of the streams that we have reset and that are
	// no longer in ids. Any stream up to it may be one of them.
	resets uint32
}

// closeKind is how a stream was closed.
type closeKind uint8

const (
	closedUnknown closeKind = iota // too long ago to tell, or never open
	closedBoth                     // both sides have ended it
	closedByPeer                   // the peer has reset it
	closedByUs                     // this side has reset it: frames may still be in flight
)

func (r *closedRing) add(id uint32, how closeKind) {
	i := r.n % len(r.ids)
	if r.how[i] == closedByUs {
		r.resets = max(r.resets, r.ids[i])
	}
	r.ids[i], r.how[i] = id, how
	r.n++
}

func (r *closedRing) find(id uint32) closeKind {
	for i, known := range r.ids {
		if known == id {
			return r.how[i]
		}
	}
	if id <= r.resets {
		return closedByUs
	}
	return closedUnknown
}

package rollout

import (
	"cmp"
	"sync/atomic"
	"time"
)

// burstFilter counts bad requests, and each burst of them once. The test assumes that bad requests
// are independent, but a user retries, and a paused instance ends many requests together.
type burstFilter struct {
	// By side: bad requests that count, and all requests of users who cannot count at the moment.
	counted, ignored [2]atomic.Uint64
	// events counts those of the canaries again, but only one of all that end together.
	events   atomic.Uint64
	eventEnd atomic.Int64
	hit      atomic.Uint32 // see Evidence.users
	users    [burstSlots]atomic.Uint64

	recent [2]float64 // requests that were not ignored; belongs to take
}

const (
	burstSlots = 1024
	// Bad requests of the canaries within these times are one event at an edge.
	errorsTogether, slowTogether = 10 * time.Millisecond, 100 * time.Millisecond
	// momentLength is the time that one bit of Evidence.moments stands for.
	momentLength = 500 * time.Millisecond
	// userPause is how long after a counted request a user is ignored.
	userPause = 2 * time.Second
	// streakPause applies instead if the user has another bad request in that time, or too few good ones.
	// It grows eightfold with each repetition, so a broken account counts four times in half an hour.
	recovered   = 3 // good requests
	streakPause = 15 * time.Second
	maxStreak   = 3
	// The canaries' share is estimated from about the last shareMemory requests. Before those, it
	// assumes sharePrior requests with the release's percentage.
	shareMemory, sharePrior = 5000, 20
	// The share is at least this part of the percentage. With all of it, a cohort that is a little
	// small by chance would hide harm.
	shareFloor = 0.8
)

// userSlot is a user's last counted request, packed into 64 bits.
type userSlot struct {
	user   uint64 // 20 bits of the hash
	since  uint64 // good requests up to recovered, plus sawBad
	streak uint64 // how often streakPause has passed in a row
	at     time.Duration
}

const sawBad = 4

func (s userSlot) pack() uint64 {
	return s.user<<44 | s.since<<41 | s.streak<<39 | uint64(s.at.Milliseconds())
}

func unpackSlot(bits uint64) userSlot {
	return userSlot{user: bits >> 44, since: bits >> 41 & 7, streak: bits >> 39 & 3, at: time.Duration(bits&(1<<39-1)) * time.Millisecond}
}

func (f *burstFilter) observe(side int, user uint64, bad bool, now, together time.Duration) {
	if user != 0 && f.ignores(mix(user+uint64(side)), bad, now) {
		f.ignored[side].Add(1)
		return
	}
	if !bad {
		return
	}
	f.counted[side].Add(1)
	if side == 0 {
		return
	}
	f.hit.Or(1 << (mix(cmp.Or(user, uint64(now))) >> 59)) // unknown users count as different ones
	if end := f.eventEnd.Load(); int64(now) >= end && f.eventEnd.CompareAndSwap(end, int64(now+together)) {
		f.events.Add(1)
	}
}

// ignores notes a user's request, and reports whether the user is ignored. That depends only on
// earlier requests, so the others are a fair sample.
func (f *burstFilter) ignores(hash uint64, bad bool, now time.Duration) bool {
	slot, next := &f.users[hash%burstSlots], userSlot{user: hash>>44 | 1, at: now}
	bits := slot.Load()
	if bits>>44 != next.user {
		return bad && !slot.CompareAndSwap(bits, next.pack())
	}
	s, pause := unpackSlot(bits), userPause
	if s.since != recovered {
		pause, next.streak = streakPause<<(3*s.streak), min(s.streak+1, maxStreak)
	}
	ignored := now-s.at < pause
	switch {
	case bad && !ignored:
		return !slot.CompareAndSwap(bits, next.pack())
	case bad:
		s.since |= sawBad
	case s.since < recovered:
		s.since++
	}
	if s.pack() != bits {
		slot.CompareAndSwap(bits, s.pack())
	}
	return ignored
}

// take returns the evidence since the last call. requests are those of that time, by side.
func (f *burstFilter) take(requests [2]uint64, percent float64) Evidence {
	var fresh [2]float64
	for side := range fresh {
		fresh[side] = max(0, float64(requests[side])-float64(f.ignored[side].Swap(0)))
	}
	keep := shareMemory / (shareMemory + fresh[0] + fresh[1])
	f.recent = [2]float64{keep*f.recent[0] + fresh[0], keep*f.recent[1] + fresh[1]}
	// Bad requests follow the share of requests, but bursts follow the share of users. The floor keeps
	// a busy user of the baseline from making the canaries' bursts look like harm.
	share := max(shareFloor*percent/100, (f.recent[1]+sharePrior*percent/100)/(f.recent[0]+f.recent[1]+sharePrior))

	// The baseline is not counted in events: its instances are busier, so one of its events would stand
	// for more requests. It shrinks by the same factor as the canaries.
	events, canary, baseline := f.events.Swap(0), f.counted[1].Swap(0), f.counted[0].Swap(0)
	if canary > events {
		baseline = (baseline*events + canary - 1) / canary
	}
	e := NewEvidence(events, baseline, share)
	e.users = f.hit.Swap(0)
	return e
}

package controller

import (
	"testing"
	"time"
)

// TestStarved has waits for a processor as edges showed them on a machine with two.
func TestStarved(t *testing.T) {
	const heartbeat = 500 * time.Millisecond
	tests := []struct {
		name  string
		waits uint64
		mean  time.Duration
		want  bool
	}{
		{"idle", 10, 30 * time.Microsecond, false},
		{"no wait", 0, 0, false},
		{"at its limit", 115, 9 * time.Millisecond, false},
		{"at twice what it can carry", 200, 80 * time.Millisecond, true},
		{"fast, with many connections", 20_000, 3 * time.Millisecond, false},
		{"little traffic while others use the processors", 8, 50 * time.Millisecond, false},
	}
	for _, tt := range tests {
		if got := isStarved(tt.waits, tt.mean*time.Duration(tt.waits), heartbeat, 2); got != tt.want {
			t.Errorf("%s: %t, want %t", tt.name, got, tt.want)
		}
	}
}

// TestFullListener: connections that are refused count as load, until there is room again.
func TestFullListener(t *testing.T) {
	refused := uint64(5)
	s := newOverloadSensor(func() uint64 { return refused })
	for n, want := range []bool{false, true, true, false} {
		if want {
			refused++
		}
		if got := s.measure(time.Now()); got != want {
			t.Errorf("look %d: %t, want %t", n, got, want)
		}
	}
}

package codec_test

import (
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
)

func TestPace(t *testing.T) {
	const idle, rate = 30 * time.Second, 240
	for _, test := range []struct {
		name  string
		pace  codec.Pace
		each  time.Duration // between two pieces
		bytes int           // of a piece
		lasts time.Duration // 0: for ever
	}{
		{"at the rate", codec.Pace{Idle: idle, Rate: rate}, time.Second, rate, 0},
		{"in large pieces", codec.Pace{Idle: idle, Rate: rate}, 29 * time.Second, 29 * rate, 0},
		{"at half the rate", codec.Pace{Idle: idle, Rate: rate}, time.Second, rate / 2, 60 * time.Second},
		{"by single bytes", codec.Pace{Idle: idle, Rate: rate}, 10 * time.Second, 1, 30 * time.Second},
		{"silent", codec.Pace{Idle: idle, Rate: rate}, time.Hour, 1 << 20, 30 * time.Second},
		{"without a rate", codec.Pace{Idle: idle}, 29 * time.Second, 1, 0},
		{"without a bound", codec.Pace{Rate: rate}, 24 * time.Hour, 1, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			lasted := time.Duration(0)
			for range 1000 {
				if left := test.pace.Left(); left != 0 && left < test.each {
					lasted += left
					if off := (lasted - test.lasts).Abs(); test.lasts == 0 || off > time.Second {
						t.Errorf("ended after %v, want %v", lasted, test.lasts)
					}
					return
				}
				test.pace.Received(test.bytes, test.each)
				lasted += test.each
			}
			if test.lasts != 0 {
				t.Errorf("lasts for ever, want %v", test.lasts)
			}
		})
	}
	// What was sent quickly is no credit for silence later.
	pace := codec.Pace{Idle: idle, Rate: rate}
	pace.Received(1<<30, 0)
	if left := pace.Left(); left != idle {
		t.Errorf("%v left after a quick beginning", left)
	}
}

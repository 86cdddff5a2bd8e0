package codec

import (
	"testing"
	"time"
)

// TestGradualClose: at each moment of the period, the share of connections that are due is
// that of the period that has passed, also among the few that a server has.
func TestGradualClose(t *testing.T) {
	const conns, start = 20, 1000
	var g GradualClose
	if g.Due(1, start) {
		t.Error("due before the start")
	}
	g.Start(start, 10*time.Second)
	for passed := range int64(11) {
		due := int64(0)
		for conn := range uint64(conns) {
			if g.Due(1_000_000+conn, start+passed*int64(time.Second)) {
				due++
			}
		}
		if want := conns * passed / 10; due < want-1 || due > want+1 {
			t.Errorf("%d of %d are due after %d s, want about %d", due, conns, passed, want)
		}
	}
	g.Start(start+1, 0)
	for conn := range uint64(conns) {
		if !g.Due(conn, start+1) {
			t.Errorf("connection %d is not due without a period", conn)
		}
	}
}

package gateway

import "testing"

func TestNewIDKeepsEveryBit(t *testing.T) {
	if got := newID(new([32]byte), 0xf7e6d5c4b3a29180, 0x08192a3b4c5d6e7f); got != "0123456789abcdeffedcba9876543210" {
		t.Errorf("got %s", got)
	}
}
